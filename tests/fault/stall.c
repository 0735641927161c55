// SPDX-License-Identifier: Apache-2.0
// What a stop must not wait for: an LD_PRELOAD library under which host names that end in ".slow" are looked
// up for an hour, and under which no sync of a file returns while the file STALL_FILE is there. A sync that
// stalls says so by making that file one byte long.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *restrict name, const char *restrict service, const struct addrinfo *restrict hints,
                struct addrinfo **restrict out)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
        (int (*)(const char *, const char *, const struct addrinfo *, struct addrinfo **))dlsym(RTLD_NEXT, "getaddrinfo");
    const char *end = name ? strrchr(name, '.') : NULL;
    if (end && strcmp(end, ".slow") == 0) {
        sleep(3600);
        return EAI_AGAIN;
    }
    return real(name, service, hints, out);
}

static int stalled(const char *function, int fd)
{
    const char *path = getenv("STALL_FILE");
    while (path && truncate(path, 1) == 0) {
        usleep(10000);
    }
    return ((int (*)(int))dlsym(RTLD_NEXT, function))(fd);
}

int fsync(int fd)
{
    return stalled("fsync", fd);
}

int fdatasync(int fd)
{
    return stalled("fdatasync", fd);
}
