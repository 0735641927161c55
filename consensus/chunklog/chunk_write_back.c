// SPDX-License-Identifier: Apache-2.0
// Starts the write-back of all but the newest bytes that a store has written.
//
// Left alone, the kernel keeps a busy stream's pages dirty until the next checkpoint or until memory runs
// out. In a container, every thread that needs a page then waits for the disk. Clean pages are freed at once.
//
// This makes nothing durable, so a step that fails or is skipped is not repeated. It runs on the background
// executor, so that no append waits for it.
#include "consensus/chunklog/chunklog_parts.h"

enum {
    STEP_BYTES = 1 << 20,  // A quiet stream thus causes no small writes.
    RUNNING_MAX = 4,       // The background executor has other users.
    WAITING_MAX = 4096,    // Beyond this, the oldest ranges are left to the kernel.
};

// It may outlive its file, and so does not refer to a log.
struct dirty_range {
    struct chunklog_id id;
    uint64_t first_index;  // Of the segment.
    uint64_t from, to;
};

struct write_back_job {
    struct chunk_job head;
    struct dirty_range range;
};

static enum rc write_back(struct chunk_job *job)
{
    const struct dirty_range *r = &((struct write_back_job *)job)->range;
    const struct chunk_path path = chunk_file_path(r->id, r->first_index, CHUNK_FILE_SEGMENT);
    struct disk_file *file;
    TRY(job->disk->open(job->disk, path.text, DISK_READ, &file));
    job->disk->write_back(file, r->from, r->to - r->from);
    job->disk->close(file);
    return RC_OK;
}

static void write_back_finish(struct chunk_job *job)
{
    assert(job->store->write_backs > 0);
    job->store->write_backs--;
}

void chunk_store_allow_dirty(struct chunk_store *store, uint64_t bytes)
{
    store->dirty_bytes_max = bytes;
}

static struct dirty_range take_oldest(struct chunk_store *store)
{
    const struct dirty_range oldest = *(struct dirty_range *)deque_at(&store->dirty, 0, sizeof(oldest));
    deque_pop(&store->dirty, 1);
    store->dirty_bytes -= oldest.to - oldest.from;
    return oldest;
}

void chunk_store_write_back(struct chunk_store *store)
{
    while (store->dirty_bytes > store->dirty_bytes_max && store->write_backs < RUNNING_MAX) {
        struct write_back_job *j = chunk_job_create(store, NULL, sizeof(*j), write_back, write_back_finish);
        j->range = take_oldest(store);
        store->write_backs++;
        exec_submit(store->config.background, &j->head.job);
    }
    // A log has a timer until its checkpoint starts.
    if (store->dirty.count == 0 || list_is_empty(&store->timed)) {
        store->dirty_bytes = 0;
        deque_deinit(&store->dirty);
    }
}

static void add_range(struct chunklog *log, const struct segment *segment, uint64_t from, uint64_t to)
{
    struct deque *dirty = &log->store->dirty;
    if (from == to) {
        return;
    }
    if (dirty->count == WAITING_MAX) {
        take_oldest(log->store);
    }
    struct dirty_range *r = deque_push(dirty, sizeof(*r));
    *r = (struct dirty_range){log->options.id, segment->header.first_index, from, to};
    log->store->dirty_bytes += to - from;
}

static uint64_t step_start(uint64_t position)
{
    return position - position % STEP_BYTES;
}

void chunklog_note_dirty(struct chunklog *log, uint64_t first_index, uint64_t from, uint64_t to)
{
    assert(log->phase == CHUNKLOG_OPEN);
    assert(from < to);
    if (log->store->config.disk->write_back == NULL || chunklog_syncs_before_storing(log)) {
        return;
    }
    const struct segment *segment = &log->segments[chunklog_segment_of(log, first_index)];
    if (first_index == segment->header.first_index && segment != log->segments) {
        const struct segment *closed = segment - 1;
        add_range(log, closed, step_start(closed->bytes), closed->bytes);
    }
    add_range(log, segment, step_start(from), step_start(to));
}
