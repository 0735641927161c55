// SPDX-License-Identifier: Apache-2.0
// The file system of a simulated node, apart from its data directory: the configuration file and nothing
// else.
#include "tests/sim/node/kernel.h"
#include "tests/sim/node/volume.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#pragma GCC diagnostic ignored "-Wunused-parameter"
// NOLINTBEGIN(misc-unused-parameters)

static int absent(void)
{
    errno = ENOENT;
    return -1;
}

FILE *fopen(const char *path, const char *mode)
{
    if (strcmp(path, KERNEL_CONFIG_PATH) == 0) {
        return fmemopen((void *)kernel_config_text(), strlen(kernel_config_text()), "r");
    }
    absent();
    return NULL;
}

int stat(const char *path, struct stat *out)
{
    const char *data = KERNEL_DATA_PATH "/";
    if (span_starts_with(span_str(path), data) && kernel_is_on_volume(path + strlen(data))) {
        *out = (struct stat){.st_mode = S_IFDIR | 0750, .st_dev = 1};
        return 0;
    }
    *out = (struct stat){.st_mode = S_IFREG | 0600};
    return strcmp(path, KERNEL_CONFIG_PATH) == 0 ? 0 : absent();
}

int lstat(const char *path, struct stat *out)
{
    return stat(path, out);
}

int access(const char *path, int mode)
{
    return absent();
}

int faccessat(int dir, const char *path, int mode, int flags)
{
    return absent();
}

int mkostemp(char *pattern, int flags)
{
    return absent();
}

int mkdir(const char *path, mode_t mode)
{
    errno = strcmp(path, KERNEL_DATA_PATH) == 0 ? EEXIST : ENOENT;
    return -1;
}

int unlink(const char *path)
{
    return absent();
}

int rename(const char *from, const char *to)
{
    return absent();
}

int chmod(const char *path, mode_t mode)
{
    return 0;  // For the command socket.
}

DIR *opendir(const char *path)
{
    absent();
    return NULL;
}

int scandir(const char *path, struct dirent ***entries, int (*filter)(const struct dirent *),
            int (*compare)(const struct dirent **, const struct dirent **))
{
    return absent();
}

// NOLINTEND(misc-unused-parameters)
