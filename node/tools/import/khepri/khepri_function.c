// SPDX-License-Identifier: Apache-2.0
// Recognises a transaction's function (khepri_function.h).
#include "node/tools/import/khepri/khepri_function.h"
#include <stdio.h>

// The record of Horus, the library that extracts a function from its module.
enum { HORUS_NAME_AT = 1, HORUS_ARITY_AT = 3, HORUS_CAPTURES_AT = 6, HORUS_FIELDS = 8 };
enum { NAME_BYTES = 256 };

static const struct {
    int64_t arity;
    const char *tag;  // Of the subject's record, if that is of one kind.
    uint32_t fields;
} roles[] = {
    [KHEPRI_TRANSACTION] = {0, NULL, 0},
    [KHEPRI_USER_CHANGE] = {1, "internal_user", USER_FIELDS},
    [KHEPRI_EXCHANGE_CHANGE] = {1, "exchange", EXCHANGE_FIELDS},
    [KHEPRI_QUEUE_CHANGE] = {1, "amqqueue", AMQQUEUE_FIELDS},
    [KHEPRI_EXCHANGE_DELETION] = {2, "exchange", EXCHANGE_FIELDS},
    [KHEPRI_UNBIND_CHECK] = {2, NULL, 0},
};

// Makes a row's name of "horus__MODULE__-OUTER/ARITY-fun-NUMBER-__HASH" or "horus__MODULE__NAME__HASH".
static bool read_name(struct span stored, char name[NAME_BYTES])
{
    char text[NAME_BYTES];
    if (stored.len >= sizeof(text) || !span_starts_with(stored, "horus__")) {
        return false;
    }
    snprintf(text, sizeof(text), "%.*s", (int)stored.len, stored.ptr);
    const char *module = text + strlen("horus__"), *module_end = strstr(module, "__");
    if (!module_end) {
        return false;
    }
    const bool is_anonymous = module_end[2] == '-';
    const char *function = module_end + (is_anonymous ? 3 : 2);
    const char *end = strstr(function, is_anonymous ? "-fun-" : "__");
    return end && snprintf(name, NAME_BYTES, "%.*s:%.*s", (int)(module_end - module), module,
                           (int)(end - function), function) < NAME_BYTES;
}

static struct span type_of(const struct term *value)
{
    bool flag;
    switch (value->type) {
    case TERM_BINARY:
        return span_str("binary");
    case TERM_LIST:
        return span_str("list");
    case TERM_MAP:
        return span_str("map");
    case TERM_ATOM:
        if (term_bool(value, &flag)) {
            return span_str("boolean");
        }
        return span_str(term_is_atom(value, "undefined") ? "any" : "module");
    case TERM_TUPLE:
        if (term_is(term_at(value, 0), TERM_ATOM)) {
            return term_bytes(term_at(value, 0));
        }
        return span_str(value->count == 3 ? "triple" : "any");
    default:
        return span_str("any");
    }
}

// Returns whether each word has a value and each value a word.
static bool assign_values(const char *words, const struct term *captured, struct khepri_call *call)
{
    bool is_taken[KHEPRI_CAPTURES_MAX] = {false};
    const uint32_t count = term_count(captured);
    uint32_t assigned = 0;
    if (!term_is(captured, TERM_LIST) || count > KHEPRI_CAPTURES_MAX) {
        return false;
    }
    while (*words) {
        const struct span word = span_of(words, strcspn(words, " "));
        const bool is_any = span_equal(word, span_str("any"));
        uint32_t i = 0;
        while (i < count && (is_taken[i] || !(is_any || span_equal(word, type_of(term_at(captured, i)))))) {
            i++;
        }
        if (i == count) {
            return false;
        }
        is_taken[i] = true;
        call->values[assigned++] = term_at(captured, i);
        words += word.len + (words[word.len] == ' ');
    }
    return assigned == count;
}

static const struct khepri_function *recognise(enum khepri_role role, const struct term *function,
                                               struct khepri_call *call)
{
    static const struct khepri_function *const tables[] = {khepri_access_functions,
                                                           khepri_topology_functions};
    char name[NAME_BYTES];
    int64_t arity = 0;
    if (!term_is_record(function, "horus_fun", HORUS_FIELDS) ||
        !term_i64(term_at(function, HORUS_ARITY_AT), &arity) || arity != roles[role].arity ||
        !read_name(term_bytes(term_at(function, HORUS_NAME_AT)), name)) {
        return NULL;
    }
    for (size_t i = 0; i < sizeof(tables) / sizeof(tables[0]); i++) {
        for (const struct khepri_function *row = tables[i]; row->name; row++) {
            memset(call->values, 0, sizeof(call->values));
            if (row->role == role && strcmp(row->name, name) == 0 &&
                assign_values(row->captures, term_at(function, HORUS_CAPTURES_AT), call)) {
                return row;
            }
        }
    }
    return NULL;
}

bool khepri_call(struct khepri_tree *tree, enum khepri_role role, const struct term *function,
                 struct khepri_node *subject)
{
    struct khepri_call call = {.tree = tree, .subject = subject};
    const struct khepri_function *row = recognise(role, function, &call);
    if (!row) {
        return khepri_unknown(tree, "function", term_at(function, HORUS_NAME_AT));
    }
    if (subject && roles[role].tag && !term_is_record(subject->data, roles[role].tag, roles[role].fields)) {
        return khepri_unknown(tree, "version of the record", subject->data);
    }
    if (row->run && (subject || role == KHEPRI_TRANSACTION)) {
        row->run(&call);
    }
    return !call.is_refused;
}

struct term khepri_map_with(struct khepri_tree *tree, const struct term *map, const struct term *key,
                            const struct term *value)
{
    if (map && map->type != TERM_MAP) {
        khepri_unknown(tree, "map", map);
        map = NULL;
    }
    struct term *items = term_arena_alloc(&tree->scratch, (term_count(map) + 2) * sizeof(*items));
    uint32_t count = 0;
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(map, &pos));) {
        if (!term_equal(&pair[0], key)) {
            items[count++] = pair[0];
            items[count++] = pair[1];
        }
    }
    if (value) {
        items[count++] = *key;
        items[count++] = *value;
    }
    return term_of(TERM_MAP, count, items);
}

struct term *khepri_edit(struct khepri_call *call)
{
    const struct term *record = call->subject->data;
    const size_t size = record->count * sizeof(*record);
    return memcpy(term_arena_alloc(&call->tree->scratch, size), record->items, size);
}

void khepri_save(struct khepri_call *call, const struct term *fields)
{
    const struct term record = term_of(TERM_TUPLE, call->subject->data->count, fields);
    khepri_set_data(call->tree, call->subject, &record);
}
