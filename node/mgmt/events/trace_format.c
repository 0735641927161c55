// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/events/trace_format.h"
#include "node/base/escape.h"
#include "node/event/terms.h"
#include "node/mgmt/json.h"

static const char deliver[] = "deliver.";

static bool is_delivery(const struct trace_record *r)
{
    return span_starts_with(r->key, deliver);
}

static struct span queue_of(const struct trace_record *r)
{
    return span_of(r->key.ptr + strlen(deliver), r->key.len - strlen(deliver));
}

static void put_json(struct buf *to, const struct trace_record *r)
{
    json_t *entry = json_table_is_too_large(r->headers)
                        ? json_pack("{s:o}", "headers_base64", json_base64(r->headers))
                        : json_table_object(r->headers);
    json_object_set(entry, "exchange", json_object_get(entry, "exchange_name"));
    json_object_del(entry, "exchange_name");
    json_object_update_new(entry, json_pack("{s:o, s:s, s:o, s:o}", "timestamp", json_time(r->time_ms),
                                            "type", is_delivery(r) ? "received" : "published", "queue",
                                            json_span(is_delivery(r) ? queue_of(r) : span_str("none")),
                                            "payload", json_base64(r->body)));
    if (is_delivery(r)) {
        json_object_set_new(entry, "routed_queues", json_string("none"));
    }
    json_append(to, entry);
    buf_u8(to, '\n');
    json_decref(entry);
}

static void put_names(struct buf *to, struct span array)
{
    struct table_value name;
    buf_u8(to, '[');
    const size_t start = to->len;
    for (struct table_reader names = array_reader_of(array); table_next(&names, NULL, &name);) {
        if (to->len > start) {
            buf_u8(to, ',');
        }
        term_put_binary(to, name.bytes);
    }
    buf_u8(to, ']');
}

static void put_line(struct buf *to, const char *label, const struct trace_record *r, const char *header)
{
    struct table_value v;
    if (!table_find(r->headers, header, &v)) {
        return;
    }
    struct buf text = {0};
    if (v.type == TABLE_STRING) {
        buf_span_bytes(&text, v.bytes);
    } else if (v.type == TABLE_ARRAY) {
        put_names(&text, v.bytes);
    } else if (v.type == TABLE_TABLE) {
        term_put_entries(&text, v.bytes);
    } else {
        buf_printf(&text, "%lld", (long long)v.i);
    }
    buf_printf(to, "%-13s ", label);
    escape_text(to, buf_span(&text));
    buf_u8(to, '\n');
    buf_deinit(&text);
}

static void put_text(struct buf *to, const struct trace_record *r)
{
    enum { RULE_COLUMNS = 80 };
    json_t *at = json_time(r->time_ms);
    buf_u8(to, '\n');
    memset(buf_extend(to, RULE_COLUMNS), '=', RULE_COLUMNS);
    buf_printf(to, "\n%s: Message %s\n\n", json_string_value(at), is_delivery(r) ? "received" : "published");
    json_decref(at);
    put_line(to, "Node:", r, "node");
    put_line(to, "Connection:", r, "connection");
    put_line(to, "Virtual host:", r, "vhost");
    put_line(to, "User:", r, "user");
    put_line(to, "Channel:", r, "channel");
    put_line(to, "Exchange:", r, "exchange_name");
    put_line(to, "Routing keys:", r, "routing_keys");
    put_line(to, "Routed queues:", r, "routed_queues");
    if (is_delivery(r)) {
        buf_printf(to, "Queue:        ");
        escape_text(to, queue_of(r));
        buf_u8(to, '\n');
    }
    put_line(to, "Properties:", r, "properties");
    buf_printf(to, "Payload: \n");
    escape_text(to, r->body);  // So a body cannot pass for another entry.
    buf_u8(to, '\n');
}

void trace_format(struct buf *to, const struct trace_record *record, bool is_json)
{
    (is_json ? put_json : put_text)(to, record);
}
