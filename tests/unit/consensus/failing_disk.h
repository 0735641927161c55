// SPDX-License-Identifier: Apache-2.0
// Lets one call on a simulated disk fail with a temporary error.
#pragma once
#include "consensus/wal/disk.h"
#include <assert.h>

static struct {
    struct disk real;
    int64_t calls_left;  // Below 0 once the call has failed.
} failing;

static bool fails_now(void)
{
    return failing.calls_left-- == 0;
}

static enum rc failing_open(struct disk *d, const char *path, int flags, struct disk_file **out)
{
    return fails_now() ? RC_INACCESSIBLE : failing.real.open(d, path, flags, out);
}

static enum rc failing_read(struct disk_file *f, uint64_t offset, void *to, size_t len, size_t *got)
{
    return fails_now() ? RC_INACCESSIBLE : failing.real.read(f, offset, to, len, got);
}

static enum rc failing_writev(struct disk_file *f, const struct iovec *iov, int count, uint64_t offset)
{
    return fails_now() ? RC_NO_SPACE : failing.real.writev(f, iov, count, offset);
}

static enum rc failing_rename(struct disk *d, const char *from, const char *to)
{
    return fails_now() ? RC_INACCESSIBLE : failing.real.rename(d, from, to);
}

static enum rc failing_unlink(struct disk *d, const char *path)
{
    return fails_now() ? RC_INACCESSIBLE : failing.real.unlink(d, path);
}

static enum rc failing_sync_dir(struct disk *d, const char *path)
{
    return fails_now() ? RC_INACCESSIBLE : failing.real.sync_dir(d, path);
}

static void failing_begin(struct disk *d, uint64_t after_calls)
{
    failing.real = *d;
    failing.calls_left = (int64_t)after_calls;
    d->open = failing_open;
    d->read = failing_read;
    d->writev = failing_writev;
    d->rename = failing_rename;
    d->unlink = failing_unlink;
    d->sync_dir = failing_sync_dir;
}

// Returns whether the call was reached.
static bool failing_end(struct disk *d)
{
    assert(!d->failed);
    *d = failing.real;
    return failing.calls_left < 0;
}
