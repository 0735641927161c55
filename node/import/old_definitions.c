// SPDX-License-Identifier: Apache-2.0
// Adapts definitions that RabbitMQ once accepted and Warren refuses. They outlast every upgrade of RabbitMQ,
// and a single one would make the restore fail.
#include "node/base/escape.h"
#include "node/broker/pattern.h"
#include "node/import/importer.h"
#include "node/mgmt/definitions/entry.h"
#include "node/mgmt/json.h"
#include "node/queue/policy/policy.h"
#include "node/queue/policy/policy_keys.h"
#include <inttypes.h>

// ---- regular expressions ----

// The length of the character, escape or quoted run with which `text` starts.
static size_t token_length(const char *text)
{
    if (text[0] != '\\' || text[1] == '\0') {
        return strncmp(text, ":]", 2) == 0 ? 2 : 1;
    }
    if (text[1] == 'Q') {
        const char *end = strstr(text, "\\E");
        return end ? (size_t)(end - text) : strlen(text);
    }
    if (strchr("pP", text[1]) && text[2] == '{' && strchr(text, '}')) {
        return strcspn(text, "}") + 1;
    }
    return strchr("cpP", text[1]) && text[2] != '\0' ? 3 : 2;
}

// Before version 28, Erlang has PCRE 8. That takes the hyphen in [\w-.] and the letter of an unknown escape
// literally, and PCRE2 refuses both. An escaped hyphen also means itself outside of brackets.
static void put_for_pcre2(const char *text, struct buf *to)
{
    while (*text) {
        const size_t len = token_length(text);
        const bool is_escape = len > 1 && text[0] == '\\';
        const bool is_set = is_escape ? strchr("dDhHpPsSvVwW", text[1]) != NULL : len > 1;
        if (is_escape && strchr("ijmqyFIJMOTY", text[1])) {
            buf_u8(to, (uint8_t)text[1]);
        } else {
            buf_bytes(to, text, len);
        }
        text += len;
        if (is_set && *text == '-') {
            buf_u8(to, '\\');
        }
    }
    buf_u8(to, '\0');
}

static void adapt_pattern(struct importer *im, const char *vhost, json_t *object, const char *key)
{
    const char *old = entry_text_at(object, key);
    struct buf why = {0}, text = {0};
    put_for_pcre2(old, &text);
    const char *adapted = (const char *)text.ptr;
    if (!pattern_check(old, &why) && pattern_check(adapted, &why)) {
        importer_warn(im, "the pattern '%s' in vhost '%s' becomes '%s', which matches the same names", old,
                      vhost, adapted);
        json_object_set_new(object, key, json_string(adapted));
    }
    buf_deinit(&why);
    buf_deinit(&text);
}

static void adapt_permissions(struct importer *im, json_t *entries)
{
    static const char *const keys[] = {"configure", "write", "read"};
    for (size_t i = 0; i < json_array_size(entries); i++) {
        json_t *entry = json_array_get(entries, i);
        for (size_t k = 0; k < sizeof(keys) / sizeof(keys[0]); k++) {
            adapt_pattern(im, entry_text_at(entry, "vhost"), entry, keys[k]);
        }
    }
}

// ---- policies ----

// `entry` has the vhost and the name, and `value` the rest.
static void adapt_policy(struct importer *im, json_t *entry, json_t *value)
{
    static const char *const times[] = {"message-ttl", "expires"};
    const char *vhost = entry_text_at(entry, "vhost");
    json_t *definition = json_object_get(value, "definition");
    adapt_pattern(im, vhost, value, "pattern");
    for (size_t i = 0; i < sizeof(times) / sizeof(times[0]); i++) {
        const int64_t max_ms = policy_key_find(span_str(times[i]))->max;
        if (json_number_value(json_object_get(definition, times[i])) > (double)max_ms) {
            importer_warn(im, "policy '%s' in vhost '%s' gets the longest possible %s, %" PRId64 " ms",
                          entry_text_at(entry, "name"), vhost, times[i], max_ms);
            json_object_set_new(definition, times[i], json_integer(max_ms));
        }
    }
}

// ---- queues ----

struct argument_names {
    const char *items[POLICY_KEYS_MAX];
    uint32_t count;
};

// Replaces `table` with the queue's other arguments, and `why` with what is wrong with them.
static bool is_valid_without(const struct schema_queue *q, const struct argument_names *names,
                             struct buf *table, struct buf *why)
{
    enum queue_type type;
    const bool is_known = queue_type_parse(span_str(entry_text_at(q->entry, "type")), &type);
    assert(is_known);
    table->len = why->len = 0;
    table_put_sorted(table, q->arguments, names->items, names->count);
    return policy_check_arguments(type, span_str(q->vhost), q->name, buf_span(table), why);
}

// Starts without any known argument, and admits each that leaves the rest valid. One may need another, so
// the search begins again after each.
static struct argument_names find_invalid(const struct schema_queue *q, struct buf *table, struct buf *why)
{
    struct argument_names names = {0};
    for (const struct policy_key *k = policy_keys; k->argument; k++) {
        struct table_value value;
        if (table_find(q->arguments, k->argument, &value)) {
            assert(names.count < POLICY_KEYS_MAX);
            names.items[names.count++] = k->argument;
        }
    }
    for (uint32_t i = 0; i < names.count;) {
        struct argument_names fewer = names;
        fewer.items[i] = names.items[--fewer.count];
        if (is_valid_without(q, &fewer, table, why)) {
            names = fewer;
            i = 0;
        } else {
            i++;
        }
    }
    return names;
}

static void adapt_queue(struct importer *im, const struct schema_queue *q)
{
    struct buf table = {0}, why = {0};
    struct argument_names invalid = {0};
    if (!is_valid_without(q, &invalid, &table, &why)) {
        invalid = find_invalid(q, &table, &why);
    }
    for (uint32_t i = 0; i < invalid.count; i++) {
        importer_refuse(im, OBSTACLE_QUEUE_ARGUMENTS,
                        "%s queue '%s' in vhost '%s' has the argument %s, which is no longer valid for that "
                        "type or with that value; applications must declare the queue without it",
                        entry_text_at(q->entry, "type"), escape_name(q->name).text, q->vhost,
                        invalid.items[i]);
    }
    if (invalid.count > 0 && is_valid_without(q, &invalid, &table, &why)) {
        entry_set_arguments(q->entry, buf_span(&table), ENTRY_VERBATIM);
        json_object_set(json_object_get(q->entry, "arguments"), "x-queue-type",
                        json_object_get(q->entry, "type"));
    }
    buf_deinit(&table);
    buf_deinit(&why);
}

void importer_adapt_definitions(struct importer *im)
{
    json_t *all = im->schema.definitions;
    json_t *policies = json_object_get(all, "policies"), *parameters = json_object_get(all, "parameters");
    adapt_permissions(im, json_object_get(all, "permissions"));
    adapt_permissions(im, json_object_get(all, "topic_permissions"));
    for (size_t i = 0; i < json_array_size(policies); i++) {
        adapt_policy(im, json_array_get(policies, i), json_array_get(policies, i));
    }
    for (size_t i = 0; i < json_array_size(parameters); i++) {
        json_t *entry = json_array_get(parameters, i);
        if (strcmp(entry_text_at(entry, "component"), "operator_policy") == 0) {
            adapt_policy(im, entry, json_object_get(entry, "value"));
        }
    }
    for (size_t i = 0; i < im->schema.queues_count; i++) {
        adapt_queue(im, &im->schema.queues[i]);
    }
}
