// SPDX-License-Identifier: Apache-2.0
// The file is written in place and never synced, because an older time is still a lower bound.
#include "node/cluster/saved_time.h"
#include "node/base/crc32c.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include <stdlib.h>

#define TIME_FILE "time"
enum { TIME_FILE_VERSION = 1, SAVE_EVERY_MS = 60000 };

struct time_disk {
    int64_t time_ms;
    uint32_t version;
    uint32_t crc;  // Of the fields before it.
};

static uint32_t crc_of(const struct time_disk *t)
{
    return crc32c(0, t, offsetof(struct time_disk, crc));
}

int64_t saved_time_read(struct disk *disk)
{
    struct time_disk t = {0};
    uint8_t *bytes = NULL;
    size_t len = 0;
    if (disk_read_all(disk, TIME_FILE, sizeof(t), &bytes, &len) == RC_OK && len == sizeof(t)) {
        memcpy(&t, bytes, len);
    }
    free(bytes);
    return t.version == TIME_FILE_VERSION && t.crc == crc_of(&t) ? t.time_ms : 0;
}

static void write_file(struct job *job)
{
    struct saved_time *s = container_of(job, struct saved_time, job);
    struct time_disk t = {.time_ms = s->time_ms, .version = TIME_FILE_VERSION};
    t.crc = crc_of(&t);
    struct disk_file *file;
    s->rc = s->disk->open(s->disk, TIME_FILE, DISK_WRITE | DISK_CREATE, &file);
    if (s->rc == RC_OK) {
        s->rc = s->disk->writev(file, &(struct iovec){.iov_base = &t, .iov_len = sizeof(t)}, 1, 0);
        s->disk->close(file);
    }
}

static void end_write(struct job *job)
{
    container_of(job, struct saved_time, job)->is_writing = false;
}

void saved_time_update(struct saved_time *s, int64_t time_ms)
{
    const int64_t pause_ms = (int64_t)(retry_longest_ns(RETRY_RARELY) / NS_PER_MS);
    if (s->is_writing || llabs(time_ms - s->time_ms) < (s->rc == RC_OK ? SAVE_EVERY_MS : pause_ms)) {
        return;
    }
    s->is_writing = true;
    s->time_ms = time_ms;
    s->job = (struct job){.run = write_file, .done = end_write};
    exec_submit(s->thread, &s->job);
}
