// SPDX-License-Identifier: Apache-2.0
// The node's log: one line per event, as text or JSON, to standard error, a file or both (docs/reference/logging.md).
// Control characters in a message are escaped, so no input can forge a line. Any thread. A call never waits
// for a reader of the log. Not for the message path. In the simulator the sink is replaced.
#pragma once
#include "node/base/span.h"

enum log_level { LOG_DEBUG, LOG_INFO, LOG_NOTICE, LOG_WARNING, LOG_ERROR, LOG_CRITICAL, LOG_NONE };

struct log_output_config {
    enum log_level level;  // LOG_NONE turns the output off.
    bool is_json;
};
struct log_config {
    struct log_output_config console, file;
    const char *path;         // Of the file; copied. NULL or "" means no file.
    uint64_t rotation_bytes;  // At this size the file is renamed to PATH.0, the older ones to PATH.1 and on.
    uint32_t rotation_count;  // How many of those are kept. Either being 0 turns rotation off.
};
// Sets the outputs at start-up. Until then lines go to standard error. Returns 0, or the errno of opening the
// file, in which case nothing has changed.
int log_configure(const struct log_config *config);
// Opens the file again by its path, after logrotate has moved it. If that fails, it logs why and keeps the
// old file. Not for a signal handler.
void log_reopen(void);
const char *log_path(void);  // "" without a file.
// Waits briefly until queued lines are written. exit() does this; call it before _exit() and exec.
void log_flush(void);
uint64_t log_dropped(void);  // Lines lost since the start because an output was stuck or full.

void log_set_level(enum log_level level);  // Of all outputs that are on; default LOG_INFO.
// Reads a level's name. RabbitMQ's "alert" and "emergency" mean critical.
bool log_level_parse(const char *name, enum log_level *out);
void log_set_node(const char *name);  // Shown in each line; copied. At start-up.
typedef void log_sink_fn(void *ctx, enum log_level level, const char *line);
void log_set_sink(log_sink_fn *sink, void *ctx);  // NULL restores the outputs. At start-up.

// Does nothing if no output takes `level`.
void log_write(enum log_level level, const char *format, ...) __attribute__((format(printf, 2, 3)));

// Records who changed or deleted something, at level info. `failure` is NULL if it was done.
struct log_actor {
    struct span user;     // Empty for an operator at the command line.
    const char *via;      // "warrenctl", "HTTP", "AMQP 0-9-1", "Stream"
    const char *address;  // The client's address or connection name; may be NULL.
    // For an operator: the account that ran the command, the one that had logged in if that is another, and
    // the user id in decimal. Each is empty if it is not known.
    struct span account, login, uid;
};
void log_audit(const struct log_actor *actor, const char *failure, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

// These evaluate their arguments at every level, so that no behaviour can depend on the level.
#define log_debug(...) log_write(LOG_DEBUG, __VA_ARGS__)
#define log_info(...) log_write(LOG_INFO, __VA_ARGS__)
#define log_notice(...) log_write(LOG_NOTICE, __VA_ARGS__)
#define log_warning(...) log_write(LOG_WARNING, __VA_ARGS__)
#define log_error(...) log_write(LOG_ERROR, __VA_ARGS__)
#define log_critical(...) log_write(LOG_CRITICAL, __VA_ARGS__)
