// SPDX-License-Identifier: Apache-2.0
#include "node/base/library.h"
#include <dlfcn.h>

bool library_load(const char *file, const char *const *names, void *table, struct buf *error)
{
    void *library = dlopen(file, RTLD_NOW | RTLD_LOCAL);
    if (!library) {
        buf_printf(error, "cannot load the library %s: %s", file, dlerror());
        return false;
    }
    for (size_t i = 0; names[i]; i++) {
        void *function = dlsym(library, names[i]);
        if (!function) {
            buf_printf(error, "the library %s lacks the function %s", file, names[i]);
            return false;
        }
        memcpy((char *)table + i * sizeof(function), (const void *)&function, sizeof(function));
    }
    return true;
}
