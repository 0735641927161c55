// SPDX-License-Identifier: Apache-2.0
// Management links: pairing them, and the form of requests and responses (OASIS AMQP Request-Response
// Messaging with Link Pairing, and docs/reference/amqp10.md).
#include "node/protocol/amqp10/management.h"
#include "node/base/reply_code.h"
#include "node/message/convert_values.h"
#include "proto/amqp10/sections.h"
#include <stdarg.h>
#include <stdio.h>

enum { REQUEST_BYTES_MAX = 128 << 10 };

void amqp10_management_pair(struct amqp10_link *l)
{
    struct amqp10_link *other;
    l->session->client->steps += map_count(&l->session->links);
    for (uint32_t pos = 0; !l->pair && (other = map_next(&l->session->links, &pos, NULL, NULL));) {
        if (other->node == AMQP10_NODE_MANAGEMENT && other->is_consumer != l->is_consumer && !other->pair &&
            !amqp10_is_detached(other) && span_equal(buf_span(&other->name), buf_span(&l->name))) {
            l->pair = other;
            other->pair = l;
        }
    }
}

// ---- what handlers share ----

bool amqp10_request_fail(struct amqp10_request *r, uint32_t status, const char *format, ...)
{
    struct session_error error;
    va_list args;
    va_start(args, format);
    vsnprintf(error.text, sizeof(error.text), format, args);
    va_end(args);
    r->status = status;
    r->response.len = 0;
    amqp10_put_text(&r->response, span_str(error.text));
    return false;
}

bool amqp10_request_refuse(struct amqp10_request *r, uint16_t code, const char *text)
{
    if (code == REPLY_ACCESS_REFUSED) {
        amqp10_session_fail(r->session, AMQP10_UNAUTHORIZED, text);
        return false;
    }
    return amqp10_request_fail(r,
                               code == REPLY_NOT_FOUND        ? 404
                               : code == REPLY_INTERNAL_ERROR ? 503
                                                              : 400,
                               "%s", text);
}

bool amqp10_request_deny(struct amqp10_request *r, const struct session_error *error)
{
    if (error->code == REPLY_ACCESS_REFUSED && amqp10_awaits_access(r->client)) {
        return false;
    }
    return amqp10_request_refuse(r, error->code, error->text);
}

bool amqp10_request_succeeded(struct amqp10_request *r)
{
    const struct broker_result *a = &r->client->answer;
    if (a->code == REPLY_PRECONDITION_FAILED &&
        (a->rc == RC_FULL || a->rc == RC_CONFLICT || a->is_bad_argument)) {
        return amqp10_request_fail(r, a->rc == RC_FULL ? 403 : 409, "%s", a->text);
    }
    if (a->rc == RC_UNSUPPORTED) {
        return amqp10_request_fail(r, 400, "%s", a->text);
    }
    return a->code == 0 || amqp10_request_refuse(r, a->code, a->text);
}

bool amqp10_request_flag(struct amqp10_request *r, const char *key, bool *out)
{
    const struct amqp10_value v = amqp10_find(&r->body, key);
    *out = v.type == AMQP10_BOOL ? v.number != 0 : *out;
    return v.type == AMQP10_BOOL || v.type == AMQP10_NULL ||
           amqp10_request_fail(r, 400, "'%s' must be a boolean", key);
}

bool amqp10_request_text(struct amqp10_request *r, const char *key, struct span *out)
{
    const struct amqp10_value v = amqp10_find(&r->body, key);
    const bool is_text = (v.type == AMQP10_STRING || v.type == AMQP10_SYMBOL) && v.bytes.len <= UINT8_MAX;
    *out = is_text ? v.bytes : *out;
    return is_text || v.type == AMQP10_NULL ||
           amqp10_request_fail(r, 400, "'%s' must be a string of at most 255 bytes", key);
}

bool amqp10_request_arguments(struct amqp10_request *r)
{
    const struct amqp10_value map = amqp10_find(&r->body, "arguments");
    struct amqp10_items items = amqp10_items_of(&map);
    bool is_valid = map.type == AMQP10_MAP || map.type == AMQP10_NULL;
    for (struct amqp10_value key, value;
         is_valid && amqp10_next(&items, &key) && amqp10_next(&items, &value);) {
        const size_t before = r->arguments.len;
        if (key.type == AMQP10_STRING || key.type == AMQP10_SYMBOL) {
            convert_put_table_entry(&r->arguments, key.bytes, &value);
        }
        is_valid = r->arguments.len > before;
    }
    if (!is_valid || items.r.is_bad) {
        return amqp10_request_fail(r, 400, "'arguments' must be a map from strings to values of AMQP 0-9-1");
    }
    return r->arguments.len <= REQUEST_BYTES_MAX ||
           amqp10_request_fail(r, 400, "the arguments are larger than 128 KiB");
}

void amqp10_response_value(struct amqp10_request *r, const char *key, struct amqp10_value value)
{
    amqp10_put_text(&r->response, span_str(key));
    amqp10_put(&r->response, value);
}

void amqp10_response_text(struct amqp10_request *r, const char *key, struct span text)
{
    amqp10_put_text(&r->response, span_str(key));
    amqp10_put_text(&r->response, text);
}

void amqp10_response_arguments(struct amqp10_request *r, struct span table)
{
    amqp10_put_text(&r->response, span_str("arguments"));
    const size_t at = amqp10_begin(&r->response);
    struct table_reader entries = table_reader_of(table);
    struct table_value value;
    uint32_t count = 0;
    for (struct span key; table_next(&entries, &key, &value); count += 2) {
        amqp10_put_text(&r->response, key);
        convert_put_amqp10_value(&r->response, &value);
    }
    amqp10_end(&r->response, at, AMQP10_MAP, count);
}

// ---- a request ----

static void put_token(struct amqp10_request *r)
{
    if (r->body.type != AMQP10_BINARY && r->body.type != AMQP10_STRING) {
        amqp10_request_fail(r, 400, "the token must be a binary");
    } else if (r->client->answers == 0) {
        amqp10_renew(r->client, r->body.bytes);
    } else {
        r->status = 204;
    }
}

static const struct route {
    const char *method, *prefix;
    const char *suffix;  // What follows the name. NULL: the handler reads all that follows the prefix.
    bool has_name, takes_map;
    amqp10_request_fn *handle;
} ROUTES[] = {
    {"PUT", "/queues/", "", true, true, amqp10_queue_put},
    {"GET", "/queues/", "", true, false, amqp10_queue_get},
    {"DELETE", "/queues/", "", true, false, amqp10_queue_delete},
    {"DELETE", "/queues/", "/messages", true, false, amqp10_queue_purge},
    {"PUT", "/exchanges/", "", true, true, amqp10_exchange_put},
    {"DELETE", "/exchanges/", "", true, false, amqp10_exchange_delete},
    {"POST", "/bindings", "", false, true, amqp10_binding_post},
    {"GET", "/bindings?", NULL, false, false, amqp10_bindings_get},
    {"DELETE", "/bindings/", NULL, false, false, amqp10_binding_delete},
    {"PUT", "/auth/tokens", "", false, false, put_token},
};

// Returns false if the path is not that of the route.
static bool try_route(struct amqp10_request *r, const struct route *route, struct span path)
{
    uint8_t name[UINT8_MAX], len = 0;
    if (!amqp10_take_prefix(&path, route->prefix)) {
        return false;
    }
    if (route->has_name && (!amqp10_take_segment(&path, '/', false, name, &len) || memchr(name, '\r', len) ||
                            memchr(name, '\n', len))) {
        amqp10_request_fail(r, 400, "a name must be percent-encoded, of at most 255 bytes, and on one line");
        return true;
    }
    if (route->suffix && !span_equal(path, span_str(route->suffix))) {
        return false;
    }
    if (route->takes_map && r->body.type != AMQP10_MAP && r->body.type != AMQP10_NULL) {
        amqp10_request_fail(r, 400, "the body must be a map");
        return true;
    }
    r->path = path;
    r->name = span_of(name, len);
    route->handle(r);
    r->name = span_of(NULL, 0);
    return true;
}

static void dispatch(struct amqp10_request *r, struct span method, struct span path)
{
    for (size_t i = 0; i < sizeof(ROUTES) / sizeof(ROUTES[0]); i++) {
        if (span_equal(method, span_str(ROUTES[i].method)) && try_route(r, &ROUTES[i], path)) {
            return;
        }
    }
    amqp10_session_fail(r->session, AMQP10_NOT_IMPLEMENTED, "there is no such management request");
}

static void respond(struct amqp10_link *to, const struct amqp10_request *r, struct amqp10_value id)
{
    char status[16];
    snprintf(status, sizeof(status), "%u", r->status);
    const struct amqp10_value fields[AMQP10_CORRELATION_ID + 1] = {
        [AMQP10_SUBJECT] = amqp10_bytes(AMQP10_STRING, span_str(status)), [AMQP10_CORRELATION_ID] = id};
    struct buf *message = &r->client->service->message;
    message->len = 0;
    amqp10_fields_put(message, AMQP10_PROPERTIES, fields, AMQP10_CORRELATION_ID + 1);
    amqp10_put_descriptor(message, AMQP10_APPLICATION_PROPERTIES);
    const size_t at = amqp10_begin(message);
    amqp10_put_text(message, span_str("http:response"));
    amqp10_put_text(message, span_str("1.1"));
    amqp10_end(message, at, AMQP10_MAP, 2);
    amqp10_put_descriptor(message, AMQP10_VALUE);
    if (r->response.len == 0) {
        amqp10_put(message, amqp10_number(AMQP10_NULL, 0));
    }
    buf_span_bytes(message, buf_span(&r->response));
    amqp10_direct_send(to, &(struct amqp10_outgoing){.head = buf_span(message)});
}

static bool read_request(struct span message, struct amqp10_value *fields, struct amqp10_value *body)
{
    struct amqp10_sections sections;
    if (amqp10_sections_read(message, &sections) != RC_OK) {
        return false;
    }
    amqp10_fields_read(&sections.properties, fields, AMQP10_REPLY_TO + 1);
    struct reader r = reader_of(sections.body);
    struct amqp10_value descriptor;
    return fields[AMQP10_MESSAGE_ID].type < AMQP10_LIST && fields[AMQP10_TO].type == AMQP10_STRING &&
           fields[AMQP10_SUBJECT].type == AMQP10_STRING &&
           span_equal(fields[AMQP10_REPLY_TO].bytes, span_str("$me")) && sections.data_count == 0 &&
           (sections.body.len == 0 || (amqp10_read_descriptor(&r, &descriptor) && amqp10_read(&r, body)));
}

bool amqp10_on_request(struct amqp10_link *l, struct span message)
{
    struct amqp10_request r = {.client = l->session->client, .session = l->session};
    struct amqp10_value fields[AMQP10_REPLY_TO + 1];
    if (!l->pair || !amqp10_direct_has_credit(l->pair)) {
        amqp10_session_fail(l->session, AMQP10_PRECONDITION_FAILED,
                            "a management request needs a receiver of the same name that has credit");
    } else if (!read_request(message, fields, &r.body)) {
        amqp10_session_fail(l->session, AMQP10_DECODE_ERROR,
                            "a management request needs `to`, `subject`, the reply-to $me and an amqp-value");
    } else if (message.len > REQUEST_BYTES_MAX) {
        amqp10_request_fail(&r, 400, "the request is larger than 128 KiB");
    } else {
        dispatch(&r, fields[AMQP10_SUBJECT].bytes, fields[AMQP10_TO].bytes);
    }
    if (r.status != 0 && !amqp10_is_detached(l)) {
        respond(l->pair, &r, fields[AMQP10_MESSAGE_ID]);
    }
    buf_deinit(&r.arguments);
    buf_deinit(&r.response);
    return r.status != 0 || (amqp10_is_detached(l) && !r.client->is_renewing);
}
