// SPDX-License-Identifier: Apache-2.0
// The notification is one datagram, which is not worth a dependency on libsystemd.
#include "node/server/supervisor.h"
#include "node/base/log.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

void supervisor_notify(const char *state, const char *status)
{
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    if (!path || (path[0] != '/' && path[0] != '@') || strlen(path) >= sizeof(to.sun_path)) {
        return;
    }
    memcpy(to.sun_path, path, strlen(path));
    if (path[0] == '@') {
        to.sun_path[0] = '\0';  // An abstract address.
    }
    char text[512];
    snprintf(text, sizeof(text), "%s%sSTATUS=%.*s", state, state[0] ? "\n" : "", (int)strcspn(status, "\n"),
             status);
    const socklen_t to_len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path));
    const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0 || sendto(fd, text, strlen(text), MSG_NOSIGNAL, (const struct sockaddr *)&to, to_len) < 0) {
        log_warning("cannot notify the service manager at %s: %s", path, strerror(errno));
    }
    if (fd >= 0) {
        close(fd);
    }
}
