// SPDX-License-Identifier: Apache-2.0
#include "metastore/kv_lmdb_folders.h"
#include <assert.h>
#include <dirent.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

uint64_t generations_each(const char *dir, void (*each)(const char *dir, uint64_t generation, uint64_t keep),
                          uint64_t keep)
{
    uint64_t highest = 0;
    DIR *d = opendir(dir);
    if (!d) {
        return 0;
    }
    for (struct dirent *e = readdir(d); e; e = readdir(d)) {
        char *end;
        if (strncmp(e->d_name, "gen-", 4) != 0 || e->d_name[4] < '1' || e->d_name[4] > '9') {
            continue;
        }
        const uint64_t generation = strtoull(e->d_name + 4, &end, 10);
        if (*end != '\0') {
            continue;
        }
        highest = generation > highest ? generation : highest;
        if (each) {
            each(dir, generation, keep);
        }
    }
    closedir(d);
    return highest;
}

static void path_in(char out[PATH_MAX], const char *dir, uint64_t generation, const char *name)
{
    const int n = snprintf(out, PATH_MAX, "%s/gen-%llu%s", dir, (unsigned long long)generation, name);
    assert(n > 0 && n < PATH_MAX);
}

void generation_remove(const char *dir, uint64_t generation)
{
    char path[PATH_MAX];
    path_in(path, dir, generation, "/data.mdb");
    unlink(path);
    path_in(path, dir, generation, "/lock.mdb");
    unlink(path);
    path_in(path, dir, generation, "");
    rmdir(path);
}
