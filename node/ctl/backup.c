// SPDX-License-Identifier: Apache-2.0
// `warrenctl backup`: the definitions, and then one queue after another.
#include "node/ctl/backup.h"
#include "node/base/escape.h"
#include "node/mgmt/json.h"
#include <stdio.h>

enum { ATTEMPTS_MAX = 5, RETRY_MS = 200 };

json_t *backup_request(const struct target *t, const char *verb, json_t *queue)
{
    return json_pack("{s:s, s:[], s:{s:o, s:O*}, s:O*, s:O*}", "verb", verb, "args", "options", "timeout",
                     json_sprintf("%.3f", (double)command_timeout_ms(t->command) / 1000), "vhost",
                     json_object_get(queue, "vhost"), "queue", json_object_get(queue, "name"), "caller",
                     json_object_get(t->command->request, "caller"));
}

json_t *backup_ask(struct target *t, json_t *request)
{
    json_t *answer = target_ask(t, request, command_timeout_ms(t->command));
    json_decref(request);
    return answer;
}

bool backup_is_ok(json_t *answer)
{
    return json_integer_value(json_object_get(answer, "exit")) == EXIT_OK;
}

bool backup_is_not_found(json_t *answer)
{
    const char *cause = json_string_value(json_object_get(answer, "cause"));
    return cause && strcmp(cause, "not_found") == 0;
}

void backup_describe(struct buf *to, json_t *entry)
{
    json_t *name = json_object_get(entry, json_object_get(entry, "name") ? "name" : "user");
    buf_printf(to, "'%s'", escape_name(span_of(json_string_value(name), json_string_length(name))).text);
    const char *vhost = json_string_value(json_object_get(entry, "vhost"));
    if (vhost) {
        buf_printf(to, " in vhost '%s'", escape_name(span_str(vhost)).text);
    }
}

json_t *backup_queue_error(const char *prefix, json_t *queue, json_t *answer)
{
    struct buf name = {0};
    backup_describe(&name, queue);
    json_t *error =
        cli_error((int)json_integer_value(json_object_get(answer, "exit")), "%s: %.*s: %s", prefix,
                  SPAN_TEXT(buf_span(&name)), json_string_value(json_object_get(answer, "error")));
    buf_deinit(&name);
    json_decref(answer);
    return error;
}

json_t *backup_file_error(const struct backup_file *f, const char *prefix)
{
    return cli_error(EXIT_DATAERR, "%s: %.*s", prefix, (int)f->error.len, (const char *)f->error.ptr);
}

json_t *backup_refuse_vhost(const struct target *t)
{
    return command_option(t->command, "vhost")
               ? cli_error(EXIT_USAGE, "Error (argument validation): a backup is of the whole cluster, so -p "
                                       "does not apply")
               : NULL;
}

json_t *backup_answer(const char *done, const struct backup_totals *totals, uint64_t bytes,
                      struct span warning)
{
    return json_pack(
        "{s:i, s:o, s:o*, s:{s:s, s:I, s:I, s:I}}", "exit", EXIT_OK, "message",
        json_sprintf("%s the definitions and %llu messages of %llu queues and streams (%.1f MB).", done,
                     (unsigned long long)totals->messages, (unsigned long long)totals->queues,
                     (double)bytes / 1e6),
        "warning", warning.len > 0 ? json_span(warning) : NULL, "object", "result", "ok", "queues",
        (json_int_t)totals->queues, "messages", (json_int_t)totals->messages, "bytes", (json_int_t)bytes);
}

void backup_progress(struct target *t, const struct backup_totals *totals, uint64_t bytes)
{
    char text[100];
    snprintf(text, sizeof(text), "%llu messages, %.0f MB", (unsigned long long)totals->messages,
             (double)bytes / 1e6);
    if (!t->command->is_quiet) {
        target_progress(t, text);
    }
}

// ---- saving ----

static const char failed[] = "no backup was written";

struct backup {
    struct target *target;
    struct backup_file file;
    struct backup_totals totals;
};

static bool write_json(struct backup *b, enum backup_record kind, json_t *value)
{
    struct buf text = {0};
    json_append(&text, value);
    const bool is_written = backup_file_write(&b->file, kind, buf_span(&text));
    buf_deinit(&text);
    return is_written;
}

static bool write_batch(struct backup *b, json_t *queue, json_t *answer, bool is_first)
{
    const bool is_stream = strcmp(json_string_value(json_object_get(queue, "type")), "stream") == 0;
    json_t *name = json_pack("{s:O, s:O}", "vhost", json_object_get(queue, "vhost"), "name",
                             json_object_get(queue, "name"));
    const bool is_written =
        (!is_first || write_json(b, BACKUP_QUEUE, name)) &&
        backup_file_write(&b->file, is_stream ? BACKUP_CHUNKS : BACKUP_MESSAGES, json_attachment(answer));
    json_decref(name);
    b->totals.queues += is_first;
    b->totals.messages += (uint64_t)json_integer_value(json_object_get(answer, "messages"));
    backup_progress(b->target, &b->totals, b->file.at.position);
    return is_written;
}

// Returns the node's error, or NULL. An error of the file is left in b->file.
static json_t *copy_queue(struct backup *b, json_t *queue)
{
    const uint64_t start = b->file.at.position;
    json_t *cursor = NULL;
    do {
        json_t *request = backup_request(b->target, "backup_read", queue);
        json_array_append_new(json_object_get(request, "args"), cursor);
        // Batches of a queue that was declared again with another type would not match the definitions.
        json_object_set(request, "type", json_object_get(queue, "type"));
        json_t *answer = backup_ask(b->target, request);
        if (!backup_is_ok(answer)) {
            return answer;
        }
        const bool is_written =
            json_attachment(answer).len == 0 || write_batch(b, queue, answer, b->file.at.position == start);
        cursor = is_written ? json_incref(json_object_get(answer, "cursor")) : NULL;
        json_decref(answer);
    } while (cursor);
    return NULL;
}

// A queue whose leader changes is started again, because its parts would be of different moments. One that
// has been deleted is saved as empty.
static json_t *save_queue(struct backup *b, json_t *queue)
{
    const struct backup_mark mark = b->file.at;
    const struct backup_totals totals = b->totals;
    for (int attempt = 1;; attempt++) {
        json_t *error = copy_queue(b, queue);
        const bool had_begun = b->file.at.position > mark.position;
        if (error && !backup_is_not_found(error) && (!had_begun || attempt == ATTEMPTS_MAX)) {
            return backup_queue_error(failed, queue, error);
        }
        const bool is_over = !error || backup_is_not_found(error);
        b->totals = error ? totals : b->totals;
        const bool is_intact = error ? backup_file_cut(&b->file, mark) : b->file.error.len == 0;
        json_decref(error);
        if (!is_intact || is_over) {
            return is_intact ? NULL : backup_file_error(&b->file, failed);
        }
        client_pause_ms(RETRY_MS);
    }
}

static json_t *save(struct backup *b, json_t *definitions, json_int_t left_out)
{
    if (!write_json(b, BACKUP_DEFINITIONS, definitions)) {
        return backup_file_error(&b->file, failed);
    }
    json_t *queues = json_object_get(definitions, "queues");
    for (size_t i = 0; i < json_array_size(queues); i++) {
        json_t *error = save_queue(b, json_array_get(queues, i));
        if (error) {
            return error;
        }
    }
    if (!backup_file_write(&b->file, BACKUP_END, span_str("")) || !backup_file_commit(&b->file)) {
        return backup_file_error(&b->file, failed);
    }
    char warning[200] = "";
    if (left_out > 0) {
        snprintf(warning, sizeof(warning),
                 "%lld queues were left out: the server named them, or their names "
                 "are not UTF-8",
                 left_out);
    }
    return backup_answer("Saved", &b->totals, b->file.at.position, span_str(warning));
}

json_t *backup_run(struct target *t)
{
    json_t *answer = backup_refuse_vhost(t);
    answer = answer ? answer : backup_ask(t, backup_request(t, "backup_definitions", NULL));
    if (!backup_is_ok(answer)) {
        return answer;
    }
    struct backup b = {.target = t};
    json_t *result = backup_file_create(&b.file, command_arg(t->command, 0))
                         ? save(&b, json_object_get(answer, "object"),
                                json_integer_value(json_object_get(answer, "left_out")))
                         : backup_file_error(&b.file, failed);
    target_progress_end(t);
    backup_file_close(&b.file);
    json_decref(answer);
    return result;
}
