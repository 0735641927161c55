// SPDX-License-Identifier: Apache-2.0
// Only the ids for the file system change. The process keeps root's privileges, because it may have been
// started as root for the sake of a low port or a private key.
//
// The change makes the kernel turn core dumps off, and they must stay off: the file would belong to the
// directory's owner, who could read root's keys in it. With fs.suid_dumpable = 2 the kernel writes dumps that
// only root can read.
#include "node/config/data_owner.h"
#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <linux/capability.h>
#include <stdio.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

bool data_owner_stat_nearest(const char *dir, struct stat *out)
{
    char copy[PATH_MAX];
    snprintf(copy, sizeof(copy), "%s", dir);
    for (char *path = copy; stat(path, out) != 0; path = dirname(path)) {
        if (errno != ENOENT || strcmp(path, ".") == 0 || strcmp(path, "/") == 0) {
            return false;
        }
    }
    return true;
}

int data_owner_adopt(const char *dir)
{
    struct stat owner;
    if (geteuid() != 0 || !data_owner_stat_nearest(dir, &owner) || owner.st_uid == 0) {
        return 0;
    }
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct held[_LINUX_CAPABILITY_U32S_3] = {0};
    if (syscall(SYS_capget, &header, held) != 0 || syscall(SYS_capset, &header, held) != 0) {
        return errno;
    }
    if (!(held[0].effective & CAP_TO_MASK(CAP_DAC_OVERRIDE))) {
        return EPERM;  // It would lose the files that it has made as root.
    }
    setfsuid(owner.st_uid);
    if ((uid_t)setfsuid((uid_t)-1) != owner.st_uid) {  // Only the next call shows a failure.
        return EPERM;
    }
    setfsgid(owner.st_gid);
    return syscall(SYS_capset, &header, held) == 0 ? 0 : errno;  // The kernel has just lowered them.
}
