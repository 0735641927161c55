// SPDX-License-Identifier: Apache-2.0
// An unmounted folder stays on the disk. The first character of its paths is one that no node asks for.
#include "tests/sim/sim_disk_volume.h"
#include "node/base/crc32c.h"
#include "tests/sim/sim_disk_parts.h"
#include <assert.h>
#include <stdlib.h>

enum { HIDDEN = '~', FLIP_TRIES = 200 };

bool sim_disk_status(const struct sim_disk *s, const char *path, struct sim_disk_status *out)
{
    const struct sim_entry *e = entry_find(s, path);
    if (!e) {
        *out = (struct sim_disk_status){.is_dir = true, .names = 1};
        return dir_exists(s, path);
    }
    *out = (struct sim_disk_status){.bytes = e->inode->size};
    for (uint32_t i = 0; i < s->count; i++) {
        out->names += s->entries[i].inode == e->inode;
    }
    return true;
}

uint64_t sim_disk_digest(const struct sim_disk *s)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < s->dirs_count; i++) {
        sum += crc32c(0, s->dirs[i], strlen(s->dirs[i]));
    }
    for (const struct sim_entry *e = s->entries; e < s->entries + s->count; e++) {
        uint32_t crc = crc32c((uint32_t)e->inode->size, e->path, strlen(e->path));
        for (uint32_t page = 0; page < e->inode->pages_cap; page++) {
            if (e->inode->pages[page]) {
                crc = crc32c(crc + page, e->inode->pages[page], PAGE);
            }
        }
        sum += crc;
    }
    return sum;
}

void sim_disk_sync_all(struct sim_disk *s)
{
    while (!list_is_empty(&s->dir_changes)) {
        dir_change_free(list_entry(s->dir_changes.next, struct dir_change, link));
    }
    for (uint32_t i = 0; i < s->count; i++) {
        inode_sync(s->entries[i].inode);
    }
}

// ---- mounting ----

static bool is_within(const char *path, const char *folder)
{
    const size_t len = strlen(folder);
    return strncmp(path, folder, len) == 0 && (path[len] == '/' || path[len] == '\0');
}

// Counts the files first, and then the directories.
static char *path_at(const struct sim_disk *s, uint32_t index)
{
    return index < s->count ? s->entries[index].path : s->dirs[index - s->count];
}

void sim_disk_unmount(struct sim_disk *s, const char *folder, bool leaves_mount_point)
{
    sim_disk_sync_all(s);
    for (uint32_t i = 0; i < s->count + s->dirs_count; i++) {
        assert(path_at(s, i)[0] != HIDDEN);
        if (is_within(path_at(s, i), folder)) {
            path_at(s, i)[0] = HIDDEN;
        }
    }
    if (leaves_mount_point) {
        const enum rc rc = s->base.make_dir(&s->base, folder);
        assert(rc == RC_OK);
    }
}

void sim_disk_mount(struct sim_disk *s, const char *folder)
{
    sim_disk_sync_all(s);
    for (uint32_t i = s->count; i-- > 0;) {
        if (is_within(s->entries[i].path, folder)) {
            entry_remove(s, &s->entries[i]);
        }
    }
    for (uint32_t i = s->dirs_count; i-- > 0;) {
        if (is_within(s->dirs[i], folder)) {
            free(s->dirs[i]);
            s->dirs[i] = s->dirs[--s->dirs_count];
        }
    }
    for (uint32_t i = 0; i < s->count + s->dirs_count; i++) {
        if (path_at(s, i)[0] == HIDDEN) {
            path_at(s, i)[0] = folder[0];
        }
    }
}

// ---- damage ----

const char *sim_disk_flip_any(struct sim_disk *s, const char *prefix, struct rng *rng, uint64_t *offset)
{
    for (uint32_t tries = 0; tries < FLIP_TRIES * s->count; tries++) {
        const struct sim_entry *e = &s->entries[rng_below(rng, s->count)];
        if (strncmp(e->path, prefix, strlen(prefix)) != 0 || e->inode->size == 0) {
            continue;
        }
        uint8_t byte;
        *offset = rng_below(rng, e->inode->size);
        inode_read(e->inode, *offset, &byte, 1);
        if (byte != 0) {
            sim_disk_flip_bit(s, e->path, *offset, (unsigned)rng_below(rng, 8));
            return e->path;
        }
    }
    return NULL;
}
