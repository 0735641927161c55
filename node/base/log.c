// SPDX-License-Identifier: Apache-2.0
// Log lines (log.h): "2026-11-30 12:00:00.123+00:00 [info] <node> text", RabbitMQ's shape, or the same as JSON.
#include "node/base/log.h"
#include "node/base/env.h"
#include "node/base/escape.h"
#include "node/base/log_output.h"
#include "node/base/log_threads.h"
#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { MESSAGE_MAX_BYTES = 2048 };  // Longer messages are cut.

struct destination {
    struct log_output output;
    _Atomic enum log_level level;
    bool is_on, is_json;
};

// One event. The last three fields are set for audit lines only.
struct event {
    enum log_level level;
    const char *message;
    const struct log_actor *actor;
    const char *action, *failure;
};

static const char *const level_names[] = {"debug", "info", "notice", "warning", "error", "critical", "none"};

static _Atomic enum log_level log_level_now = LOG_INFO;  // The lowest level that any output takes.
static log_dropped_fn report_dropped;
static log_reopen_failed_fn report_failed_reopen;
static struct destination console = {
    .output = LOG_OUTPUT_INIT(STDERR_FILENO, report_dropped, NULL), .level = LOG_INFO, .is_on = true};
static struct destination file = {.output = LOG_OUTPUT_INIT(-1, report_dropped, report_failed_reopen),
                                  .level = LOG_NONE};
static char file_path[PATH_MAX];
static char node_name[256];
static log_sink_fn *sink_fn;
static void *sink_ctx;

// ---- settings ------------------------------------------------------------------------------------------------------

void log_set_level(enum log_level level)
{
    console.level = file.level = log_level_now = level;
}

bool log_level_parse(const char *name, enum log_level *out)
{
    const bool is_above_critical = strcmp(name, "alert") == 0 || strcmp(name, "emergency") == 0;
    for (enum log_level level = LOG_DEBUG; level <= LOG_NONE; level++) {
        if (strcmp(is_above_critical ? "critical" : name, level_names[level]) == 0) {
            *out = level;
            return true;
        }
    }
    return false;
}

void log_set_node(const char *name)
{
    snprintf(node_name, sizeof(node_name), "%s", name);
}

void log_set_sink(log_sink_fn *sink, void *ctx)
{
    sink_fn = sink;
    sink_ctx = ctx;
}

static void report_failed_reopen(int error)
{
    log_error("cannot reopen the log file %s: %s; still writing to the old one", file_path, strerror(error));
}

int log_configure(const struct log_config *config)
{
    const char *path = config->path && config->file.level != LOG_NONE ? config->path : "";
    snprintf(file_path, sizeof(file_path), "%s", path);
    const int error =
        *path ? log_output_open(&file.output, file_path, config->rotation_bytes, config->rotation_count) : 0;
    if (error != 0) {
        file_path[0] = '\0';
        return error;
    }
    file.is_on = *path != '\0';
    file.level = file.is_on ? config->file.level : LOG_NONE;
    file.is_json = config->file.is_json;
    console.is_on = config->console.level != LOG_NONE;
    console.level = config->console.level;
    console.is_json = config->console.is_json;
    log_level_now = console.level < file.level ? console.level : file.level;
    return 0;
}

// The lines before a failed assertion are the ones that explain it.
static void flush_and_abort(int number)
{
    (void)number;
    log_output_flush_in_handler(&console.output);
    log_output_flush_in_handler(&file.output);
    abort();  // The signal may have come from outside. Its default action is back by now.
}

bool log_threads_start(void)
{
    if (sink_fn) {
        return true;
    }
    sigaction(SIGABRT, &(struct sigaction){.sa_handler = flush_and_abort, .sa_flags = (int)SA_RESETHAND}, NULL);
    return (!console.is_on || log_output_detach(&console.output)) && (!file.is_on || log_output_detach(&file.output));
}

void log_reopen(void)
{
    if (file.is_on) {
        log_output_reopen(&file.output);
    }
}

const char *log_path(void)
{
    return file_path;
}

__attribute__((destructor)) void log_flush(void)
{
    log_output_flush(&console.output);
    log_output_flush(&file.output);
}

uint64_t log_dropped(void)
{
    return log_output_dropped(&console.output) + log_output_dropped(&file.output);
}

// ---- lines ---------------------------------------------------------------------------------------------------------

static void put_time(struct buf *line)
{
    int64_t ms = clock_wall_ms(env_system_clock());
    time_t sec = (time_t)(ms / 1000);
    struct tm tm;
    gmtime_r(&sec, &tm);
    buf_printf(line, "%04d-%02d-%02d %02d:%02d:%02d.%03d+00:00", tm.tm_year + 1900, tm.tm_mon + 1, tm.tm_mday,
               tm.tm_hour, tm.tm_min, tm.tm_sec, (int)(ms % 1000));
}

static void put_field(struct buf *line, const char *key, struct span value)
{
    buf_printf(line, ",\"%s\":", key);
    escape_json(line, value);
}

static void put_json(struct buf *line, const struct event *e)
{
    buf_printf(line, "{\"time\":\"");
    put_time(line);
    buf_printf(line, "\",\"level\":\"%s\"", level_names[e->level]);
    put_field(line, "msg", span_str(e->message));
    put_field(line, "node", span_str(node_name));
    if (e->actor) {
        put_field(line, "domain", span_str("audit"));
        put_field(line, "user", e->actor->user);
        put_field(line, "account", e->actor->account);
        put_field(line, "login", e->actor->login);
        put_field(line, "uid", e->actor->uid);
        put_field(line, "via", span_str(e->actor->via));
        put_field(line, "address", span_str(e->actor->address ? e->actor->address : ""));
        put_field(line, "action", span_str(e->action));
        put_field(line, "result", span_str(e->failure ? e->failure : "ok"));
    }
    buf_u8(line, '}');
}

static void put_line(struct destination *d, const struct event *e)
{
    struct buf line = {0};
    if (d == &console && log_output_is_journal(&d->output)) {
        buf_printf(&line, "<%d>", 7 - (int)e->level);  // The priorities of syslog(3), from 7 for debug to 2 for critical.
    }
    if (d->is_json) {
        put_json(&line, e);
    } else {
        put_time(&line);
        buf_printf(&line, " [%s] <%s> ", level_names[e->level], node_name);
        escape_text(&line, span_str(e->message));
    }
    buf_u8(&line, '\n');
    log_output_write(&d->output, buf_span(&line));
    buf_deinit(&line);
}

static void report_dropped(struct log_output *output, uint64_t lines)
{
    char text[100];
    snprintf(text, sizeof(text), "dropped %llu log lines because this output was not read or was full",
             (unsigned long long)lines);
    put_line(output == &file.output ? &file : &console, &(struct event){.level = LOG_WARNING, .message = text});
}

static void emit_to(struct destination *d, const struct event *e)
{
    if (d->is_on && e->level >= d->level) {
        put_line(d, e);
    }
}

static void emit(const struct event *e)
{
    if (sink_fn) {
        sink_fn(sink_ctx, e->level, e->message);
        return;
    }
    const int saved_errno = errno;
    emit_to(&console, e);
    emit_to(&file, e);
    if (e->level == LOG_CRITICAL) {
        log_flush();  // The process may be about to abort.
    }
    errno = saved_errno;
}

void log_write(enum log_level level, const char *format, ...)
{
    if (level < log_level_now && level != LOG_CRITICAL) {
        return;
    }
    char message[MESSAGE_MAX_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof(message), format, args);
    va_end(args);
    emit(&(struct event){.level = level, .message = message});
}

static void put_actor(struct buf *text, const struct log_actor *actor)
{
    const struct span name = actor->user.len > 0 ? actor->user : actor->account;
    buf_printf(text, "%s", actor->user.len > 0 ? "user " : name.len > 0 ? "account " : "operator");
    if (name.len > 0) {
        escape_json(text, name);
    }
    if (actor->uid.len > 0) {
        buf_printf(text, " (uid %.*s)", (int)actor->uid.len, (const char *)actor->uid.ptr);
    }
    if (actor->login.len > 0) {
        buf_printf(text, ", logged in as ");
        escape_json(text, actor->login);
        buf_u8(text, ',');
    }
}

void log_audit(const struct log_actor *actor, const char *failure, const char *format, ...)
{
    if (log_level_now > LOG_INFO) {
        return;
    }
    char action[MESSAGE_MAX_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(action, sizeof(action), format, args);
    va_end(args);
    struct buf text = {0};
    buf_printf(&text, "audit: ");
    put_actor(&text, actor);
    buf_printf(&text, " via %s", actor->via);
    if (actor->address) {
        buf_printf(&text, " (%s)", actor->address);
    }
    buf_printf(&text, ": %s: %s%s", action, failure ? "failed: " : "ok", failure ? failure : "");
    buf_u8(&text, '\0');
    emit(&(struct event){LOG_INFO, (const char *)text.ptr, actor, action, failure});
    buf_deinit(&text);
}
