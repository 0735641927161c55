// SPDX-License-Identifier: Apache-2.0
#include "node/link/shovel/declaration.h"
#include "node/base/escape.h"
#include "node/broker/json_table.h"
#include "node/config/key.h"

static const struct method {
    const char *method;
    enum link_action action;
    const char *name, *source, *key;  // The fields that fill those of struct link_request, or NULL.
    const char *flags;
} METHODS[] = {
    {"queue.declare", LINK_QUEUE_DECLARE, "queue", NULL, NULL, "passive|durable|exclusive|auto_delete"},
    {"queue.delete", LINK_QUEUE_DELETE, "queue", NULL, NULL, "if_unused|if_empty"},
    {"queue.bind", LINK_QUEUE_BIND, "queue", "exchange", "routing_key", NULL},
    {"queue.unbind", LINK_QUEUE_UNBIND, "queue", "exchange", "routing_key", NULL},
    {"exchange.declare", LINK_EXCHANGE_DECLARE, "exchange", NULL, "type",
     "passive|durable|auto_delete|internal"},
    {"exchange.delete", LINK_EXCHANGE_DELETE, "exchange", NULL, NULL, NULL},
    {"exchange.bind", LINK_EXCHANGE_BIND, "destination", "source", "routing_key", NULL},
    {"exchange.unbind", LINK_EXCHANGE_UNBIND, "destination", "source", "routing_key", NULL},
};

static struct span text_at(const json_t *value, const char *field)
{
    const char *text = json_string_value(json_object_get(value, field));
    return span_str(text ? text : "");
}

static bool flag_at(const json_t *value, const char *field)
{
    return json_is_true(json_object_get(value, field));
}

static bool is_among(const char *field, const char *names)
{
    return names && choice_index(span_str(names), span_str(field)) >= 0;
}

static bool is_valid_field(const struct method *m, const char *field, const json_t *v)
{
    if (is_among(field, m->name) || is_among(field, m->source) || is_among(field, m->key)) {
        return json_is_string(v) && json_string_length(v) <= UINT8_MAX;
    }
    if (strcmp(field, "arguments") == 0) {
        return json_is_object(v) && m->action != LINK_QUEUE_DELETE && m->action != LINK_EXCHANGE_DELETE;
    }
    return strcmp(field, "method") == 0 || (is_among(field, m->flags) && json_is_boolean(v));
}

static const struct method *method_of(const json_t *value)
{
    for (size_t i = 0; i < sizeof(METHODS) / sizeof(METHODS[0]); i++) {
        if (span_equal(text_at(value, "method"), span_str(METHODS[i].method))) {
            return &METHODS[i];
        }
    }
    return NULL;
}

static void fill_in_defaults(const struct method *m, struct span last_queue, struct link_request *r)
{
    if (m->action == LINK_EXCHANGE_DECLARE && r->key.len == 0) {
        r->key = span_str("direct");
    }
    if (m->action != LINK_QUEUE_DECLARE && strcmp(m->name, "queue") == 0 && r->name.len == 0) {
        r->name = last_queue;
        r->key = r->key.len > 0 ? r->key : last_queue;
    }
}

bool shovel_declaration_read(const json_t *value, struct span last_queue, struct link_request *out,
                             struct buf *arguments, struct buf *why)
{
    const struct method *m = method_of(value);
    if (!m) {
        buf_printf(why, "the method '%s' does not declare, delete, bind or unbind a queue or an exchange",
                   escape_name(text_at(value, "method")).text);
        return false;
    }
    const char *field;
    const json_t *v;
    json_object_foreach((json_t *)value, field, v)
    {
        if (!is_valid_field(m, field, v)) {
            buf_printf(why, "'%s' is not a field of %s, or has a wrong value",
                       escape_name(span_str(field)).text, m->method);
            return false;
        }
    }
    arguments->len = 0;
    if (!json_put_table(json_object_get(value, "arguments"), arguments, why)) {
        return false;
    }
    *out = (struct link_request){.action = m->action,
                                 .name = text_at(value, m->name),
                                 .source = text_at(value, m->source),
                                 .key = text_at(value, m->key),
                                 .arguments = buf_span(arguments),
                                 .is_passive = flag_at(value, "passive"),
                                 .is_durable = flag_at(value, "durable"),
                                 .is_exclusive = flag_at(value, "exclusive"),
                                 .is_auto_delete = flag_at(value, "auto_delete"),
                                 .is_internal = flag_at(value, "internal"),
                                 .if_unused = flag_at(value, "if_unused"),
                                 .if_empty = flag_at(value, "if_empty")};
    fill_in_defaults(m, last_queue, out);
    return true;
}
