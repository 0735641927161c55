// SPDX-License-Identifier: Apache-2.0
// Field tables as rabbitmqctl shows them in a listing: [{"name","value"},{"limit",5}]. A node sends a table
// as an array of [name, type, value] (node/mgmt/json.h).
#include "node/mgmt/json.h"
#include "node/tools/ctl/print.h"
#include "proto/amqp09/table.h"

static bool is_type_name(json_t *name)
{
    for (const char *letter = "tbBsuIilfdDSxATFV"; json_is_string(name) && *letter; letter++) {
        if (strcmp(json_string_value(name), table_type_name((enum table_type) * letter)) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_table(json_t *cell)
{
    for (size_t i = 0; i < json_array_size(cell); i++) {
        json_t *entry = json_array_get(cell, i);
        if (json_array_size(entry) != 3 || !is_type_name(json_array_get(entry, 1))) {
            return false;
        }
    }
    return json_array_size(cell) > 0;
}

// To Erlang an empty text is an empty list.
static void put_string(struct buf *out, json_t *string)
{
    const char *text = json_string_value(string);
    const size_t len = json_string_length(string);
    buf_u8(out, len > 0 ? '"' : '[');
    for (size_t i = 0; i < len; i++) {
        if (text[i] == '"' || text[i] == '\\') {
            buf_u8(out, '\\');
        }
        buf_u8(out, (uint8_t)text[i]);
    }
    buf_u8(out, len > 0 ? '"' : ']');
}

static void put_value(struct buf *out, const char *type, json_t *value);

static void put_table(struct buf *out, json_t *table)
{
    buf_u8(out, '[');
    for (size_t i = 0; i < json_array_size(table); i++) {
        json_t *entry = json_array_get(table, i);
        buf_printf(out, "%s{", i > 0 ? "," : "");
        put_string(out, json_array_get(entry, 0));
        buf_u8(out, ',');
        put_value(out, json_string_value(json_array_get(entry, 1)), json_array_get(entry, 2));
        buf_u8(out, '}');
    }
    buf_u8(out, ']');
}

// It is an array of [type, value], or an object of them if no type occurs twice.
static void put_array(struct buf *out, json_t *array)
{
    buf_u8(out, '[');
    for (size_t i = 0; i < json_array_size(array); i++) {
        json_t *item = json_array_get(array, i);
        buf_printf(out, "%s", i > 0 ? "," : "");
        put_value(out, json_string_value(json_array_get(item, 0)), json_array_get(item, 1));
    }
    for (void *it = json_object_iter(array); it; it = json_object_iter_next(array, it)) {
        buf_printf(out, "%s", it != json_object_iter(array) ? "," : "");
        put_value(out, json_object_iter_key(it), json_object_iter_value(it));
    }
    buf_u8(out, ']');
}

static bool is(const char *name, enum table_type type)
{
    return name && strcmp(name, table_type_name(type)) == 0;
}

static void put_value(struct buf *out, const char *type, json_t *value)
{
    if (is(type, TABLE_TABLE)) {
        put_table(out, value);
    } else if (is(type, TABLE_ARRAY)) {
        put_array(out, value);
    } else if (is(type, TABLE_VOID)) {
        buf_printf(out, "undefined");
    } else if (json_is_string(value)) {
        put_string(out, value);
    } else {
        json_append(out, value);
    }
}

void print_tables_as_terms(json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        json_t *row = json_array_get(rows, i);
        for (size_t k = 0; k < json_array_size(row); k++) {
            if (is_table(json_array_get(row, k))) {
                struct buf text = {0};
                put_table(&text, json_array_get(row, k));
                json_array_set_new(row, k, json_span(buf_span(&text)));
                buf_deinit(&text);
            }
        }
    }
}
