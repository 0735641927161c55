// SPDX-License-Identifier: Apache-2.0
// One destination of log lines that never makes the writer wait for a reader, nor for a disk once it is
// detached. For log.c; any thread.
#pragma once
#include "node/base/buf.h"
#include <pthread.h>
#include <stdatomic.h>

// The file or stream itself. It belongs to the output's thread, or without one to the holder of the lock.
struct log_file {
    int fd;
    const char *path;  // NULL for a descriptor that the process has inherited.
    uint64_t rotation_bytes;
    uint32_t rotation_count;
    uint64_t size;  // Of a regular file.
    bool is_regular;
    bool is_mid_line;  // The last line was written only in part.
    bool must_reopen;  // `fd` is still the previous file, because the new one could not be opened.
};

// These are called without the lock, on any thread, and may log. Either may be NULL.
struct log_output;
typedef void log_dropped_fn(struct log_output *o, uint64_t lines);  // Lines flow again after a loss.
typedef void log_reopen_failed_fn(int error);

struct log_output {
    struct log_file file;
    log_dropped_fn *on_dropped;
    log_reopen_failed_fn *on_reopen_failed;
    _Atomic bool shared_is_busy;  // Lines are queued or being written. It guards no other memory.
    pthread_mutex_t lock;         // Guards the fields below.
    pthread_cond_t changed;       // There is work for the thread, or it has done some.
    bool is_known, is_regular;    // Whether the type of the file was looked up, and is a regular file.
    bool has_thread;
    bool wants_reopen;
    struct buf queued;          // Lines for the thread.
    uint64_t writing_since_ns;  // When the thread's current write began; 0 while it is idle.
    uint64_t dropped;           // Lines lost and not yet reported.
    uint64_t dropped_total;
};
#define LOG_OUTPUT_INIT(descriptor, dropped_fn, reopen_failed_fn)                                            \
    {.lock = PTHREAD_MUTEX_INITIALIZER,                                                                      \
     .changed = PTHREAD_COND_INITIALIZER,                                                                    \
     .file.fd = (descriptor),                                                                                \
     .on_dropped = (dropped_fn),                                                                             \
     .on_reopen_failed = (reopen_failed_fn)}

// Opens `path` for appending, before the first line. Returns 0 or an errno, and borrows `path` for good. The
// file is moved aside whenever it has reached `rotation_bytes`, unless that or `rotation_count` is 0.
int log_output_open(struct log_output *o, const char *path, uint64_t rotation_bytes, uint32_t rotation_count);
// From now on, only a thread of its own touches the file. Until then, callers write a regular file
// themselves. Returns false if the thread cannot be started.
bool log_output_detach(struct log_output *o);
// Opens the path again, before any later line is written. After a failure, each write tries again.
void log_output_reopen(struct log_output *o);
// Whether it is the stream that systemd has connected to the journal (systemd.exec(5), $JOURNAL_STREAM).
bool log_output_is_journal(const struct log_output *o);
// Writes or queues one line.
void log_output_write(struct log_output *o, struct span line);
// Waits until the queue is empty, unless a write has been stuck for a while.
void log_output_flush(struct log_output *o);
// The same for a signal handler, which may have interrupted the holder of the lock.
void log_output_flush_in_handler(const struct log_output *o);
uint64_t log_output_dropped(struct log_output *o);
