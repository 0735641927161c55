// SPDX-License-Identifier: Apache-2.0
// A count that tells a data directory from an older copy of it.
//
// A member raises the count soon after it has written to a queue or a stream, syncs it, and sends it in its
// heartbeats. Its peers keep the highest count that they have heard, also across their restarts. A process
// greets with the count that it found at its start, and a lower one shows that it runs on an old copy.
//
// Thread: worker 0, unless a comment says otherwise.
#pragma once
#include "consensus/peer/hello.h"
#include "node/base/exec.h"
#include <stdatomic.h>

struct cluster;

#define PROGRESS_FILE "progress"

// One record of the file, which is also its form in memory.
struct progress_disk {
    uint64_t series;  // Random, and new whenever a node has no count. Only counts of one series compare.
    uint64_t count;
    uint64_t process_id;  // Of the peer's process that has sent the count.
    uint32_t node_id;     // 0 if the record is free. The node's own record has the file's version here.
    uint32_t crc;         // Of the fields before it.
};

struct progress {
    struct buf records;     // The node's own comes first. No record ever moves, so a torn write loses none.
    uint64_t found_count;   // The own count at the start.
    uint64_t synced_count;  // The own count that this process has synced, or 0.
    bool has_heard;         // A peer's record has changed since the last write.
    bool is_hurried;        // The node stops, and waits until it has sent one more count.
    uint64_t raised_ns;     // When the count was last synced.
    uint64_t short_pauses;  // So many more times it may be raised in quick succession.
    uint64_t raise_at_ns;   // The count is not raised before this time.
    uint64_t save_at_ns;    // The peers' records are not written by themselves before this time.
    // The node has written data since the count was raised. Any thread sets it (relaxed).
    _Atomic bool shared_has_written;

    struct progress_write {
        bool is_running;  // The rest then belongs to the job.
        struct job job;
        struct buf content;
        uint64_t count;  // The raised count, or 0 if it stays and nothing is synced.
        bool is_first;   // The file's name must be synced too.
        bool is_hurried;
        uint64_t started_ns;
        enum rc rc;
    } write;
};

// Reads the file at start-up, on the main thread. An absent or damaged one is no error.
MUST_USE enum rc progress_open(struct cluster *n);
void progress_fill_hello(const struct cluster *n, struct peer_hello *h);
// Any thread calls it after a write to the WAL or a stream. Returns true if it must wake worker 0.
bool progress_note_write(struct progress *p);
void progress_hurry(struct progress *p);  // At an orderly stop.
// Writes the file on `thread` if that is due. Returns when it wants to run again.
uint64_t progress_turn(struct cluster *n, struct exec *thread, uint64_t now_ns);

// The peer that has greeted with `h` sends a count in a heartbeat.
void progress_heard(struct cluster *n, const struct peer_hello *h, uint64_t count);
bool progress_is_old_copy(const struct cluster *n, const struct peer_hello *h);
