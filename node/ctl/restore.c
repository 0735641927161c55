// SPDX-License-Identifier: Apache-2.0
// `warrenctl restore`: verifies the whole file, compares it with the cluster, imports the definitions, and
// then reads the file again to load the messages.
#include "node/ctl/backup.h"
#include "node/mgmt/backup/backup_batch.h"
#include "node/mgmt/json.h"
#include <stdlib.h>

enum { DIFFERENCES_SHOWN = 20, ALARM_POLL_MS = 500 };

static const char refused[] = "nothing was restored";
static const char stopped[] = "the restore stopped part of the way, and --overwrite starts it again";

struct restore {
    struct target *target;
    struct backup_file file;
    json_t *definitions;
    json_t *filled;  // By restore_key: the queues that have content in the backup.
    struct restore_plan plan;
    struct backup_totals totals;
    struct buf warning;
};

static json_t *parse_record(const struct backup_file *f)
{
    return json_loadb((const char *)f->payload.ptr, f->payload.len, JSON_ALLOW_NUL, NULL);
}

// ---- verifying ----

static bool note_queue(struct restore *r)
{
    json_t *queue = parse_record(&r->file);
    const bool is_valid =
        json_is_string(json_object_get(queue, "vhost")) && json_is_string(json_object_get(queue, "name"));
    char *key = restore_key(queue);
    json_object_set_new(r->filled, key, json_true());
    free(key);
    json_decref(queue);
    r->totals.queues++;
    return is_valid;
}

static bool verify_record(struct restore *r, enum backup_record kind)
{
    if ((kind == BACKUP_DEFINITIONS) != (r->definitions == NULL)) {
        return false;
    }
    switch (kind) {
    case BACKUP_DEFINITIONS:
        r->definitions = parse_record(&r->file);
        return json_is_object(r->definitions);
    case BACKUP_QUEUE:
        return note_queue(r);
    case BACKUP_END:
        return true;
    default:
        return r->totals.queues > 0 && r->file.payload.len > 0 &&
               backup_batch_check(buf_span(&r->file.payload), kind == BACKUP_CHUNKS, &r->totals.messages);
    }
}

static bool verify(struct restore *r)
{
    const struct backup_mark start = r->file.at;
    for (enum backup_record kind = BACKUP_DEFINITIONS; kind != BACKUP_END;) {
        const uint64_t position = r->file.at.position;
        if (!backup_file_read(&r->file, &kind)) {
            return false;
        }
        if (!verify_record(r, kind)) {
            buf_printf(&r->file.error, "%s has a malformed record at byte %llu", r->file.path,
                       (unsigned long long)position);
            return false;
        }
    }
    r->file.at = start;
    return true;
}

// ---- definitions; each function returns an error answer, or NULL ----

static void list_differences(const struct restore *r, struct buf *to)
{
    const size_t count = json_array_size(r->plan.differences);
    for (size_t i = 0; i < count && i < DIFFERENCES_SHOWN; i++) {
        buf_printf(to, "\n * %s", json_string_value(json_array_get(r->plan.differences, i)));
    }
    if (count > DIFFERENCES_SHOWN) {
        buf_printf(to, "\n * and %zu more", count - DIFFERENCES_SHOWN);
    }
}

static json_t *refuse_differences(const struct restore *r)
{
    struct buf text = {0};
    buf_printf(&text, "%s, because these exist already:", refused);
    list_differences(r, &text);
    buf_printf(&text, "\nUse --overwrite to replace them, or --keep-existing to restore only the rest.");
    json_t *answer = json_pack("{s:i, s:o}", "exit", EXIT_DATAERR, "error", json_span(buf_span(&text)));
    buf_deinit(&text);
    return answer;
}

static json_t *import(struct restore *r, json_t *definitions, bool is_last)
{
    struct buf text = {0};
    json_append(&text, definitions);
    json_t *request = backup_request(r->target, "import_definitions", NULL);
    json_object_set_new(request, "body", json_span(buf_span(&text)));
    buf_deinit(&text);
    json_t *answer = backup_ask(r->target, request);
    if (!backup_is_ok(answer)) {
        return answer;
    }
    const char *warning = json_string_value(json_object_get(answer, "warning"));
    if (warning && is_last) {
        buf_printf(&r->warning, "%s\n", warning);
    }
    json_decref(answer);
    return NULL;
}

// The first import checks the definitions, so that nothing is deleted for a restore that cannot succeed.
static json_t *overwrite(struct restore *r)
{
    const size_t count = json_array_size(r->plan.replaced);
    json_t *error = import(r, r->definitions, count == 0);
    for (size_t i = 0; i < count && !error; i++) {
        json_t *pair = json_array_get(r->plan.replaced, i), *entry = json_array_get(pair, 1);
        json_t *request = backup_request(r->target, json_string_value(json_array_get(pair, 0)), entry);
        json_array_append(json_object_get(request, "args"), json_object_get(entry, "name"));
        json_t *answer = backup_ask(r->target, request);
        if (backup_is_ok(answer) || backup_is_not_found(answer)) {
            json_decref(answer);
        } else {
            error = backup_queue_error(stopped, entry, answer);
        }
    }
    json_object_clear(r->plan.blocked);
    return error || count == 0 ? error : import(r, r->definitions, true);
}

static json_t *restore_definitions(struct restore *r)
{
    const struct command *c = r->target->command;
    json_t *error = restore_plan_make(&r->plan, r->target, r->definitions, r->filled);
    if (error || json_array_size(r->plan.differences) == 0) {
        return error ? error : import(r, r->plan.kept, true);
    }
    if (command_has_flag(c, "overwrite")) {
        return overwrite(r);
    }
    if (!command_has_flag(c, "keep-existing")) {
        return refuse_differences(r);
    }
    buf_printf(&r->warning, "these were left as they are:");
    list_differences(r, &r->warning);
    buf_u8(&r->warning, '\n');
    return import(r, r->plan.kept, true);
}

// ---- messages ----

// A batch that an alarm has refused was not written, so it can be sent again.
static json_t *load_batch(struct restore *r, json_t *queue)
{
    const uint64_t deadline_ms = client_now_ms() + command_timeout_ms(r->target->command);
    for (;;) {
        json_t *request = backup_request(r->target, "restore_write", queue);
        json_attach(request, buf_span(&r->file.payload));
        json_t *answer = backup_ask(r->target, request);
        if (backup_is_ok(answer)) {
            r->totals.messages += (uint64_t)json_integer_value(json_object_get(answer, "messages"));
            json_decref(answer);
            backup_progress(r->target, &r->totals, r->file.at.position);
            return NULL;
        }
        if (!json_object_get(answer, "again") || client_now_ms() >= deadline_ms) {
            return backup_queue_error(stopped, queue, answer);
        }
        target_progress(r->target, json_string_value(json_object_get(answer, "error")));
        json_decref(answer);
        client_pause_ms(ALARM_POLL_MS);
    }
}

static json_t *load_messages(struct restore *r)
{
    json_t *queue = NULL, *error = NULL;
    bool is_wanted = false;
    r->totals = (struct backup_totals){0};
    for (enum backup_record kind = BACKUP_DEFINITIONS; kind != BACKUP_END && !error;) {
        if (!backup_file_read(&r->file, &kind)) {
            error = backup_file_error(&r->file, stopped);
        } else if (kind == BACKUP_QUEUE) {
            json_decref(queue);
            queue = parse_record(&r->file);
            char *key = restore_key(queue);
            is_wanted = !json_object_get(r->plan.blocked, key);
            r->totals.queues += is_wanted;
            free(key);
        } else if (is_wanted && (kind == BACKUP_MESSAGES || kind == BACKUP_CHUNKS)) {
            error = load_batch(r, queue);
        }
    }
    json_decref(queue);
    return error;
}

static json_t *run(struct restore *r)
{
    if (!backup_file_open(&r->file, command_arg(r->target->command, 0)) || !verify(r)) {
        return backup_file_error(&r->file, refused);
    }
    if (command_has_flag(r->target->command, "check")) {
        return backup_answer("The backup is intact. It holds", &r->totals, r->file.size, span_str(""));
    }
    json_t *error = restore_definitions(r);
    error = error ? error : load_messages(r);
    if (error && r->warning.len > 0) {  // It may say why a queue is missing.
        json_object_set_new(error, "warning", json_span(buf_span(&r->warning)));
    }
    return error ? error : backup_answer("Restored", &r->totals, r->file.size, buf_span(&r->warning));
}

json_t *restore_run(struct target *t)
{
    if (command_has_flag(t->command, "overwrite") && command_has_flag(t->command, "keep-existing")) {
        return cli_error(EXIT_USAGE,
                         "Error (argument validation): --overwrite and --keep-existing exclude each other");
    }
    json_t *answer = backup_refuse_vhost(t);
    if (answer) {
        return answer;
    }
    struct restore r = {.target = t, .filled = json_object()};
    answer = run(&r);
    target_progress_end(t);
    backup_file_close(&r.file);
    restore_plan_deinit(&r.plan);
    json_decref(r.definitions);
    json_decref(r.filled);
    buf_deinit(&r.warning);
    return answer;
}
