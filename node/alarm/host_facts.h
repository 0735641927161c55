// SPDX-License-Identifier: Apache-2.0
// What the host allows this process, found by trying it. A driver: these functions wait for the kernel and
// for disks, so no worker calls them.
#pragma once
#include <stdint.h>

enum { HOST_SLOW_SYNC_US = 100000 };

enum volume_kind { VOLUME_LOCAL, VOLUME_IN_MEMORY, VOLUME_ON_NETWORK };

struct volume_facts {
    const char *path;  // Borrowed.
    const char *type;  // Such as "xfs".
    enum volume_kind kind;
    uint64_t free_bytes;
    uint64_t free_inodes;     // UINT64_MAX if their number is not fixed.
    const char *failed_step;  // NULL, or what it cannot do: "lock a file".
    int error;                // The errno of that step.
    uint32_t syncs;           // How many were timed.
    uint64_t fastest_sync_us, median_sync_us, slowest_sync_us;
};

enum volume_trial {
    TRIAL_BRIEF,     // It ends with the first sync that is not slow.
    TRIAL_THOROUGH,  // It times many syncs, and also tries what only a start needs.
};

// Tries the file system of a directory with a file that has no name. It begins no sync after a second.
struct volume_facts host_try_volume(const char *path, enum volume_trial trial);
enum volume_kind host_volume_kind(const char *path);
bool host_is_out_of_inodes(const char *path);
// Returns how many further threads can run at once, up to `wanted`. Only a trial covers all that limits them:
// the user's other processes, control groups and the kernel's settings.
uint32_t host_try_threads(uint32_t wanted);
// True if fs.epoll.max_user_watches does not allow so many further entries in epoll sets.
bool host_lacks_watches(uint32_t wanted);
// The limit on a file's size, or UINT64_MAX. It never waits.
uint64_t host_file_bytes_max(void);
