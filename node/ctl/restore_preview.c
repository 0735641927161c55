// SPDX-License-Identifier: Apache-2.0
// `warrenctl restore --dry-run`: a row for each object that differs, cannot be restored or gets messages, and
// the number of the others. The node judges the definitions with plan_import, which changes nothing.
#include "node/ctl/backup.h"
#include "node/mgmt/definitions/definitions.h"
#include "node/mgmt/json.h"
#include <stdio.h>
#include <stdlib.h>

struct preview {
    json_t *rows;
    json_t *filled;
    json_t *listed;  // By restore_key: the queues that have a row.
    size_t failures;
};

static const char *text_at(json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text ? text : "";
}

static json_t *name_of(json_t *entry)
{
    if (json_object_get(entry, "destination")) {
        return json_sprintf("%s -> %s", text_at(entry, "source"), text_at(entry, "destination"));
    }
    return json_string(text_at(entry, json_object_get(entry, "name") ? "name" : "user"));
}

// `entry` and `messages` may be NULL.
static void add_row(struct preview *v, const char *kind, json_t *entry, const char *action, json_t *messages,
                    const char *detail)
{
    json_array_append_new(v->rows,
                          json_pack("[s, s, o, s, o, s]", kind, text_at(entry, "vhost"), name_of(entry),
                                    action, messages ? json_incref(messages) : json_string(""), detail));
}

// Only the first row about a queue counts.
static void add_queue(struct preview *v, json_t *queue, const char *action, bool gets_messages,
                      const char *detail)
{
    char *key = restore_key(queue);
    if (!json_object_get(v->listed, key)) {
        add_row(v, "queues", queue, action, gets_messages ? json_object_get(v->filled, key) : NULL, detail);
        json_object_set_new(v->listed, key, json_true());
    }
    free(key);
}

static json_t *ask_node(struct target *t, json_t *document)
{
    json_t *request = backup_request(t, "plan_import", NULL);
    json_object_set_new(json_object_get(request, "options"), "backup", json_string("true"));
    json_object_set_new(json_object_get(request, "options"), "overwrite", json_string("true"));
    char *text = json_dumps(document, JSON_COMPACT);
    json_object_set_new(request, "body", json_string(text));
    free(text);
    return backup_ask(t, request);
}

static void add_failures(struct preview *v, json_t *findings)
{
    for (size_t i = 0; i < json_array_size(findings); i++) {
        json_t *f = json_array_get(findings, i), *entry = json_object_get(f, "entry");
        if (!json_object_get(f, "unsupported")) {
            continue;
        }
        v->failures++;
        if (strcmp(text_at(f, "section"), "queues") == 0) {
            add_queue(v, entry, "fail", false, text_at(f, "unsupported"));
        } else {
            add_row(v, text_at(f, "section"), entry, "fail", NULL, text_at(f, "unsupported"));
        }
    }
}

static void add_differences(struct preview *v, json_t *differences, const char *action)
{
    for (size_t i = 0; i < json_array_size(differences); i++) {
        json_t *d = json_array_get(differences, i);
        if (strcmp(text_at(d, "section_key"), "queues") == 0) {
            add_queue(v, d, action, strcmp(action, "replace") == 0, text_at(d, "error"));
        } else {
            add_row(v, text_at(d, "section_key"), d, action, NULL, text_at(d, "error"));
        }
    }
}

static void add_queues(struct preview *v, json_t *created, json_t *all)
{
    for (size_t i = 0; i < json_array_size(created); i++) {
        add_queue(v, json_array_get(created, i), "create", true, "");
    }
    for (size_t i = 0; i < json_array_size(all); i++) {
        char *key = restore_key(json_array_get(all, i));
        if (json_object_get(v->filled, key)) {
            add_queue(v, json_array_get(all, i), "fill", true, "it exists and is empty");
        }
        free(key);
    }
}

static void add_counts(struct preview *v, json_t *document)
{
    for (int s = 0; s < SECTIONS; s++) {
        const size_t count = json_array_size(json_object_get(document, definitions_sections[s].key));
        char detail[32];
        snprintf(detail, sizeof(detail), "%zu object%s", count, count == 1 ? "" : "s");
        if (count > 0 && s != SECTION_QUEUES) {
            add_row(v, definitions_sections[s].key, NULL, "import", NULL, detail);
        }
    }
}

static void add_mqtt(struct preview *v, uint64_t records, bool overwrites)
{
    json_t *count = json_integer((json_int_t)records);
    add_row(v, "mqtt", NULL, "import", count,
            overwrites ? "retained messages and sessions; any that exist are replaced"
                       : "retained messages and sessions; any that exist are kept");
    json_decref(count);
}

json_t *restore_preview(struct target *t, const struct restore_plan *p, json_t *definitions, json_t *filled,
                        uint64_t mqtt_records, struct buf *warning)
{
    const bool overwrites = command_has_flag(t->command, "overwrite");
    const bool is_decided = overwrites || command_has_flag(t->command, "keep-existing");
    struct preview v = {.rows = json_array(), .filled = filled, .listed = json_object()};
    json_t *document = overwrites ? definitions : p->kept, *answer = ask_node(t, document);
    json_t *judged = json_object_get(answer, "object");
    int exit_code = EXIT_OK;
    add_failures(&v, json_object_get(judged, "findings"));
    add_differences(&v, p->differences, overwrites ? "replace" : is_decided ? "keep" : "differs");
    add_queues(&v, json_object_get(p->kept, "queues"), json_object_get(definitions, "queues"));
    add_counts(&v, judged ? json_object_get(judged, "document") : document);
    if (mqtt_records > 0) {
        add_mqtt(&v, mqtt_records, overwrites);
    }
    if (!judged) {
        buf_printf(warning, "the node has not checked the definitions against its limits: %s\n",
                   text_at(answer, "error"));
    }
    if (!is_decided && json_array_size(p->differences) > 0) {
        buf_printf(warning,
                   "a real run would be refused, because some objects exist already. Use --overwrite to "
                   "replace them, or --keep-existing to restore only the rest.");
        exit_code = EXIT_DATAERR;
    } else if (v.failures > 0) {
        buf_printf(warning, "a real run could not restore %zu of the objects.", v.failures);
        exit_code = EXIT_TEMPFAIL;
    }
    json_decref(answer);
    json_decref(v.listed);
    return json_pack("{s:i, s:s, s:[s, s, s, s, s, s], s:o}", "exit", exit_code, "banner",
                     "Dry run: nothing was changed. A restore would do this:", "columns", "kind", "vhost",
                     "name", "action", "messages", "detail", "rows", v.rows);
}
