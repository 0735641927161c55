// SPDX-License-Identifier: Apache-2.0
// The file systems that hold a node's data. Any subdirectory of the data directory may be a mount point or a
// link to another file system. These functions wait for the kernel.
#pragma once
#include <stdint.h>

struct volume {
    char *path;  // The first directory of the node that was found on it.
    uint64_t device;
};

struct volumes {
    struct volume *items;  // The data directory comes first.
    uint32_t count;
};

// Looks at the data directory, its subdirectories and those of `streams/`.
void volumes_find(const char *data_dir, struct volumes *out);
void volumes_deinit(struct volumes *v);
// Returns the volume with the least free space, or the first that cannot be asked, with UINT64_MAX bytes.
const struct volume *volumes_fullest(const struct volumes *v, uint64_t *free_bytes);
// The path of the first volume that has no free inode, or NULL.
const char *volumes_out_of_inodes(const struct volumes *v);
// The file system of a subdirectory. One that does not exist yet counts as its parent.
uint64_t volumes_device_of(const char *data_dir, const char *name);
// Returns the path itself, or the nearest directory above it that exists. It may shorten `path` for that.
const char *volumes_nearest_existing(char *path);
// The size of the file system of a subdirectory, or of the nearest directory above it that exists. UINT64_MAX
// if the file system does not say.
uint64_t volumes_size_of(const char *data_dir, const char *name);
// True if two subdirectories are on one file system.
bool volumes_are_shared(const char *data_dir, const char *first, const char *second);
