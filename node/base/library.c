// SPDX-License-Identifier: Apache-2.0
#include "node/base/library.h"
#include <dlfcn.h>

static void *open_first(const char *const *files, const char **opened, struct buf *error)
{
    struct buf reasons = {0};
    void *library = NULL;
    for (size_t i = 0; files[i] && !library; i++) {
        *opened = files[i];
        library = dlopen(files[i], RTLD_NOW | RTLD_LOCAL);
        if (!library) {
            buf_printf(&reasons, "%s%s", i > 0 ? "; " : "", dlerror());
        }
    }
    if (!library) {
        buf_printf(error, "cannot load the library %s: ", files[0]);
        buf_bytes(error, reasons.ptr, reasons.len);
    }
    buf_deinit(&reasons);
    return library;
}

bool library_load(const char *const *files, const char *const *names, void *table, struct buf *error)
{
    const char *file = NULL;
    void *library = open_first(files, &file, error);
    if (!library) {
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
