// SPDX-License-Identifier: Apache-2.0
// An LD_PRELOAD library under which the host twin.test has the addresses 127.0.0.2 and 127.0.0.1, in this
// order.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>

typedef int lookup_fn(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *restrict name, const char *restrict service,
                const struct addrinfo *restrict hints, struct addrinfo **restrict out)
{
    lookup_fn *real = (lookup_fn *)dlsym(RTLD_NEXT, "getaddrinfo");
    if (!name || strcmp(name, "twin.test") != 0) {
        return real(name, service, hints, out);
    }
    const struct addrinfo one = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
    const int rc = real("127.0.0.2", service, &one, out);
    return rc != 0 ? rc : real("127.0.0.1", service, &one, &(*out)->ai_next);
}
