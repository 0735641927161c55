// SPDX-License-Identifier: Apache-2.0
// `warrenctl backup`: the definitions, one queue after another, and what MQTT has stored in each vhost.
#include "node/ctl/backup.h"
#include "node/mgmt/json.h"

enum { ATTEMPTS_MAX = 5, RETRY_MS = 200 };

static const char failed[] = "no backup was written";

struct backup {
    struct target *target;
    struct backup_file file;
    struct backup_totals totals;
    bool has_mqtt;     // The node knows the requests for it.
    uint64_t damaged;  // Messages that their queues could not read.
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
    enum queue_type type;
    const bool has_driver =
        queue_type_parse(span_str(json_string_value(json_object_get(queue, "type"))), &type) &&
        queue_type_traits(type)->has_driver;
    const bool is_ids = json_is_true(json_object_get(answer, "is_ids"));
    const enum backup_record kind = has_driver ? BACKUP_CHUNKS : is_ids ? BACKUP_IDS : BACKUP_MESSAGES;
    json_t *name = backup_name(queue, NULL);
    const bool is_written = (!is_first || write_json(b, BACKUP_QUEUE, name)) &&
                            backup_file_write(&b->file, kind, json_attachment(answer));
    json_decref(name);
    b->totals.queues += is_first && !is_ids;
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
        b->damaged += cursor ? 0 : (uint64_t)json_integer_value(json_object_get(answer, "damaged"));
        json_decref(answer);
    } while (cursor);
    return NULL;
}

// Takes `error`. Returns an error answer, or NULL if the backup goes on without the queue's content.
static json_t *give_up_queue(struct backup *b, json_t *queue, json_t *error)
{
    if (!command_has_flag(b->target->command, "skip-unavailable") || !backup_is_about_queue(error)) {
        return backup_queue_error(failed, queue, error);
    }
    json_t *missing = backup_name(queue, json_string_value(json_object_get(error, "error")));
    json_decref(error);
    json_array_append_new(b->totals.missing, missing);
    return write_json(b, BACKUP_MISSING, missing) ? NULL : backup_file_error(&b->file, failed);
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
        b->totals = error ? totals : b->totals;
        const bool is_intact = error ? backup_file_cut(&b->file, mark) : b->file.error.len == 0;
        if (!is_intact || !error || backup_is_not_found(error)) {
            json_decref(error);
            return is_intact ? NULL : backup_file_error(&b->file, failed);
        }
        if (!had_begun || attempt == ATTEMPTS_MAX) {
            return give_up_queue(b, queue, error);
        }
        json_decref(error);
        client_pause_ms(RETRY_MS);
    }
}

// Returns an error answer, or NULL. A vhost that has been deleted meanwhile has nothing.
static json_t *save_mqtt(struct backup *b, json_t *vhost)
{
    json_t *subject = json_pack("{s:O}", "vhost", json_object_get(vhost, "name")), *cursor = NULL,
           *error = NULL;
    do {
        json_t *request = backup_request(b->target, "backup_mqtt", subject);
        json_array_append_new(json_object_get(request, "args"), cursor);
        json_t *answer = backup_ask(b->target, request);
        const struct span batch = json_attachment(answer);
        if (!backup_is_ok(answer) && !backup_is_not_found(answer)) {
            error = backup_queue_error(failed, vhost, json_incref(answer));
        } else if (batch.len > 0 && !backup_file_write(&b->file, BACKUP_MQTT, batch)) {
            error = backup_file_error(&b->file, failed);
        }
        b->totals.mqtt_records += (uint64_t)json_integer_value(json_object_get(answer, "messages"));
        cursor = error ? NULL : json_incref(json_object_get(answer, "cursor"));
        json_decref(answer);
    } while (cursor);
    json_decref(subject);
    return error;
}

// `left_out` comes from a node of version 0.2.
static json_t *answer_saved(const struct backup *b, json_int_t left_out)
{
    struct buf warning = {0};
    if (left_out > 0) {
        buf_printf(&warning,
                   "%lld queues were left out: the server named them, or their names are not UTF-8\n",
                   left_out);
    }
    if (b->damaged > 0) {
        buf_printf(&warning, "messages that are damaged on disk were left out: %llu\n",
                   (unsigned long long)b->damaged);
    }
    if (json_array_size(b->totals.missing) > 0) {
        buf_printf(&warning, "the messages of these queues are missing from the backup:");
        backup_list(&warning, b->totals.missing);
    }
    json_t *answer = backup_answer("Saved", &b->totals, b->file.at.position, buf_span(&warning));
    buf_deinit(&warning);
    return answer;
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
    json_t *vhosts = json_object_get(definitions, "vhosts");
    for (size_t i = 0; b->has_mqtt && i < json_array_size(vhosts); i++) {
        json_t *error = save_mqtt(b, json_array_get(vhosts, i));
        if (error) {
            return error;
        }
    }
    if (!backup_file_write(&b->file, BACKUP_END, span_str("")) || !backup_file_commit(&b->file)) {
        return backup_file_error(&b->file, failed);
    }
    return answer_saved(b, left_out);
}

json_t *backup_run(struct target *t)
{
    json_t *answer = backup_ask(t, backup_request(t, "backup_definitions", NULL));
    if (!backup_is_ok(answer)) {
        return answer;
    }
    json_t *definitions = json_object_get(answer, "object"), *result = backup_select_vhost(t, definitions);
    if (!result) {
        struct backup b = {.target = t,
                           .totals.missing = json_array(),
                           .has_mqtt = json_object_get(answer, "format") != NULL};
        result = backup_file_create(&b.file, command_arg(t->command, 0))
                     ? save(&b, definitions, json_integer_value(json_object_get(answer, "left_out")))
                     : backup_file_error(&b.file, failed);
        target_progress_end(t);
        backup_file_close(&b.file);
        json_decref(b.totals.missing);
    }
    json_decref(answer);
    return result;
}
