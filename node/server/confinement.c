// SPDX-License-Identifier: Apache-2.0
// systemd confines a service by mounts, so the one that holds a folder shows which setting applies to it
// (proc_pid_mountinfo(5)).
#include "node/server/confinement.h"
#include "node/base/decimal.h"
#include "node/base/mem.h"
#include "node/config/restart_check.h"
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define EDIT_UNIT "Run `systemctl edit warren` and add, under [Service]: "

enum confinement { FREE, TEMPORARY, HIDDEN, READ_ONLY };

// Whatever a service starts inherits its variables, as the jobs of a CI runner do. Since version 248, systemd
// also names the service's own process. A check that the node has started stands for it.
static bool is_service(void)
{
    const char *named = getenv("SYSTEMD_EXEC_PID");
    uint64_t pid;
    if (named && decimal_parse(span_str(named), UINT32_MAX, &pid) &&
        pid != (uint64_t)(restart_check_is_asked() ? getppid() : getpid())) {
        return false;
    }
    return getenv("INVOCATION_ID") != NULL;
}

// A folder that does not exist yet will be on the mount of the nearest one above it.
static bool resolve(const char *folder, char out[PATH_MAX])
{
    char *copy = mem_strndup(folder, strlen(folder)), *path = copy;
    bool is_found;
    while (!(is_found = realpath(path, out) != NULL) && strcmp(path, ".") != 0 && strcmp(path, "/") != 0) {
        path = dirname(path);
    }
    free(copy);
    return is_found;
}

// The table writes blanks and backslashes as three octal digits.
static void unescape(char *text)
{
    char *to = text;
    for (const char *from = text; *from != '\0'; to++) {
        if (from[0] == '\\' && strspn(from + 1, "01234567") >= 3) {
            *to = (char)((from[1] - '0') << 6 | (from[2] - '0') << 3 | (from[3] - '0'));
            from += 4;
        } else {
            *to = *from++;
        }
    }
    *to = '\0';
}

static bool is_within(const char *path, const char *folder)
{
    const size_t len = strlen(folder);
    return len == 1 || (strncmp(path, folder, len) == 0 && (path[len] == '/' || path[len] == '\0'));
}

static bool is_read_only(const char *options)
{
    return strncmp(options, "ro", 2) == 0 && (options[2] == ',' || options[2] == '\0');
}

// A file system that is read-only itself, as after a disk's error, is no matter of the unit.
static enum confinement judge_mount(const char *root, const char *options, const char *file_system_options)
{
    if (strstr(root, "/systemd-private-")) {
        return TEMPORARY;
    }
    if (strstr(root, "/systemd/inaccessible")) {
        return HIDDEN;
    }
    return is_read_only(options) && !is_read_only(file_system_options) ? READ_ONLY : FREE;
}

// Of two mounts in one place, the later line is on top.
static enum confinement confinement_of(const char *path)
{
    FILE *mounts = fopen("/proc/self/mountinfo", "re");
    enum confinement found = FREE;
    size_t found_len = 0;
    char line[3 * PATH_MAX];
    while (mounts && fgets(line, sizeof(line), mounts)) {
        char *fields[6], *rest = line;
        for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
            fields[i] = strsep(&rest, " ");
        }
        char *root = fields[3], *place = fields[4], *options = fields[5];
        if (!rest || !strrchr(rest, ' ')) {
            continue;
        }
        rest[strcspn(rest, "\n")] = '\0';
        unescape(place);
        if (is_within(path, place) && strlen(place) >= found_len) {
            found = judge_mount(root, options, strrchr(rest, ' ') + 1);
            found_len = strlen(place);
        }
    }
    if (mounts) {
        fclose(mounts);
    }
    return found;
}

bool confinement_forbids_folder(const char *folder, struct buf *why)
{
    char path[PATH_MAX];
    if (!is_service() || !resolve(folder, path)) {
        return false;
    }
    switch (confinement_of(path)) {
    case TEMPORARY:
        buf_printf(why,
                   "the unit's PrivateTmp=yes deletes %s whenever the service stops. Choose a folder outside "
                   "/tmp and /var/tmp",
                   folder);
        return true;
    case HIDDEN:
        buf_printf(why,
                   "the unit's ProtectHome=yes hides %s. " EDIT_UNIT
                   "ProtectHome=read-only and ReadWritePaths=%s",
                   folder, folder);
        return true;
    case READ_ONLY:
        buf_printf(why,
                   "the unit's ProtectSystem=strict makes %s read-only. Create that folder for the service's "
                   "user. " EDIT_UNIT "ReadWritePaths=%s",
                   folder, folder);
        return true;
    case FREE:
        break;
    }
    return false;
}

bool confinement_forbids_low_ports(struct buf *why)
{
    if (is_service()) {
        buf_printf(why,
                   "a port below 1024 needs a capability. " EDIT_UNIT
                   "AmbientCapabilities=CAP_NET_BIND_SERVICE and CapabilityBoundingSet=CAP_NET_BIND_SERVICE");
    }
    return is_service();
}
