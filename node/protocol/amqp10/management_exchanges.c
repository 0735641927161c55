// SPDX-License-Identifier: Apache-2.0
// Management requests about exchanges and bindings.
#include "node/base/percent.h"
#include "node/message/convert_values.h"
#include "node/protocol/amqp10/management.h"
#include <openssl/sha.h>
#include <stdio.h>

enum { HASH_BYTES = 16, BINDINGS_BYTES_MAX = 1 << 20 };

static void answer_nothing(struct amqp10_request *r)
{
    if (amqp10_request_succeeded(r)) {
        r->status = 204;
    }
}

// ---- exchanges ----

static bool is_own_name(struct amqp10_request *r)
{
    return (r->name.len > 0 && !span_starts_with(r->name, "amq.")) ||
           amqp10_request_fail(r, 403, "the exchange name '%.*s' is reserved", SPAN_TEXT(r->name));
}

void amqp10_exchange_put(struct amqp10_request *r)
{
    struct amqp10_client *c = r->client;
    struct broker_vhost *v = session_vhost(&c->session);
    struct broker_exchange_declare d = {.name = r->name, .type = span_str("direct"), .is_durable = true};
    if (c->answers > 0) {
        answer_nothing(r);
    } else if (((r->name.len > 0 && v && broker_exchange_find(v, r->name)) || is_own_name(r)) &&
               amqp10_request_text(r, "type", &d.type) && amqp10_request_flag(r, "durable", &d.is_durable) &&
               amqp10_request_flag(r, "auto_delete", &d.is_auto_delete) &&
               amqp10_request_flag(r, "internal", &d.is_internal) && amqp10_request_arguments(r)) {
        d.arguments = buf_span(&r->arguments);
        topology_exchange_declare(&c->call, &c->session, &d, amqp10_answered);
    }
}

void amqp10_exchange_delete(struct amqp10_request *r)
{
    if (r->client->answers > 0) {
        answer_nothing(r);
    } else if (is_own_name(r)) {
        topology_exchange_delete(&r->client->call, &r->client->session, r->name, false, amqp10_answered);
    }
}

// ---- bindings ----

static bool avoids_default_exchange(struct amqp10_request *r, const struct broker_binding *b)
{
    return (b->source.len > 0 && (b->to_queue || b->destination.len > 0)) ||
           amqp10_request_fail(r, 403, "operation not permitted on the default exchange");
}

static struct broker_bind change_of(const struct broker_binding *b)
{
    return (struct broker_bind){
        .source = b->source, .destination = b->destination, .key = b->key, .to_queue = b->to_queue};
}

static void bind(struct amqp10_request *r, const struct broker_binding *b, bool is_unbind)
{
    if (avoids_default_exchange(r, b)) {
        struct broker_bind d = change_of(b);
        d.arguments = buf_span(&r->arguments);
        d.is_unbind = is_unbind;
        topology_bind(&r->client->call, &r->client->session, d, amqp10_answered);
    }
}

void amqp10_binding_post(struct amqp10_request *r)
{
    if (r->client->answers > 0) {
        answer_nothing(r);
        r->status = r->status == 404 ? 400 : r->status;
        return;
    }
    struct broker_binding b = {0};
    struct span queue = {0}, exchange = {0};
    if (!amqp10_request_text(r, "source", &b.source) ||
        !amqp10_request_text(r, "destination_queue", &queue) ||
        !amqp10_request_text(r, "destination_exchange", &exchange) ||
        !amqp10_request_text(r, "binding_key", &b.key) || !amqp10_request_arguments(r)) {
        return;
    }
    if (!b.source.ptr || !queue.ptr == !exchange.ptr) {
        amqp10_request_fail(r, 400,
                            "a binding needs 'source', and 'destination_queue' or 'destination_exchange'");
        return;
    }
    b.to_queue = queue.ptr != NULL;
    b.destination = b.to_queue ? queue : exchange;
    bind(r, &b, false);
}

// The bindings that a query or a path names.
struct selection {
    struct amqp10_request *request;
    struct broker_binding like;
    struct span hash;
    uint32_t count;
    uint8_t texts[5][UINT8_MAX];
};

static bool read_selection(struct amqp10_request *r, bool is_query, struct selection *s)
{
    struct span exchange = {0}, rest = r->path;
    const struct {
        const char *prefix;
        struct span *value;
    } keys[] = {{"src=", &s->like.source},
                {"dstq=", &s->like.destination},
                {"dste=", &exchange},
                {"key=", &s->like.key},
                {"args=", &s->hash}};
    const size_t count = sizeof(keys) / sizeof(keys[0]);
    const char *separator = is_query ? "&" : ";";
    do {
        size_t i = 0;
        while (i < count && !amqp10_take_prefix(&rest, keys[i].prefix)) {
            i++;
        }
        uint8_t len;
        if (i == count || !amqp10_take_segment(&rest, *separator, is_query, s->texts[i], &len)) {
            return amqp10_request_fail(r, 400, "the path has an unknown parameter or a malformed value");
        }
        *keys[i].value = span_of(s->texts[i], len);
    } while (amqp10_take_prefix(&rest, separator));
    s->like.to_queue = s->like.destination.ptr != NULL;
    s->like.destination = s->like.to_queue ? s->like.destination : exchange;
    return (s->like.source.ptr && s->like.key.ptr && s->like.to_queue != (exchange.ptr != NULL)) ||
           amqp10_request_fail(r, 400, "the path needs 'src', 'key', and 'dstq' or 'dste'");
}

// Only a user who may make these bindings may learn of them. Returns false if the user may not, or not yet.
static bool visit(struct selection *s, void (*each)(void *ctx, const struct broker_binding *b))
{
    struct amqp10_client *c = s->request->client;
    const struct broker_bind d = change_of(&s->like);
    struct session_error error;
    if (!avoids_default_exchange(s->request, &s->like)) {
        return false;
    }
    if (!topology_may_bind(&c->session, &d, &error)) {
        return amqp10_request_deny(s->request, &error);
    }
    c->steps += broker_binding_each_like(session_vhost(&c->session), &s->like, each, s);
    return true;
}

// The hash is empty for a binding without arguments.
static struct span hash_of(const struct broker_binding *b, char text[2 * HASH_BYTES + 1])
{
    uint8_t sum[SHA256_DIGEST_LENGTH];
    if (b->arguments.len == 0) {
        return span_of(NULL, 0);
    }
    SHA256(b->arguments.ptr, b->arguments.len, sum);
    for (size_t i = 0; i < HASH_BYTES; i++) {
        snprintf(text + 2 * i, 3, "%02x", sum[i]);
    }
    return span_str(text);
}

static void put_binding(void *ctx, const struct broker_binding *b)
{
    struct selection *s = ctx;
    struct amqp10_request *r = s->request;
    if (r->response.len > BINDINGS_BYTES_MAX) {
        return;
    }
    char hash[2 * HASH_BYTES + 1];
    struct buf location = {0};
    buf_printf(&location, "/bindings/src=");
    percent_encode(&location, b->source, PERCENT_UNRESERVED);
    buf_printf(&location, b->to_queue ? ";dstq=" : ";dste=");
    percent_encode(&location, b->destination, PERCENT_UNRESERVED);
    buf_printf(&location, ";key=");
    percent_encode(&location, b->key, PERCENT_UNRESERVED);
    buf_printf(&location, ";args=");
    buf_span_bytes(&location, hash_of(b, hash));
    const size_t at = amqp10_begin(&r->response);
    amqp10_response_text(r, "source", b->source);
    amqp10_response_text(r, b->to_queue ? "destination_queue" : "destination_exchange", b->destination);
    amqp10_response_text(r, "binding_key", b->key);
    amqp10_response_arguments(r, b->arguments);
    amqp10_response_text(r, "location", buf_span(&location));
    amqp10_end(&r->response, at, AMQP10_MAP, 2 * 5);
    buf_deinit(&location);
    s->count++;
}

void amqp10_bindings_get(struct amqp10_request *r)
{
    struct selection s = {.request = r};
    if (!read_selection(r, true, &s)) {
        return;
    }
    const size_t at = amqp10_begin(&r->response);
    if (!visit(&s, put_binding)) {
        return;
    }
    if (r->response.len > BINDINGS_BYTES_MAX) {
        amqp10_request_fail(r, 400, "these bindings take more than 1 MiB; list them with the HTTP API");
    } else {
        r->status = 200;
        amqp10_end(&r->response, at, AMQP10_LIST, s.count);
    }
}

static void keep_if_named(void *ctx, const struct broker_binding *b)
{
    struct selection *s = ctx;
    char hash[2 * HASH_BYTES + 1];
    if (s->count == 0 && span_equal(hash_of(b, hash), s->hash)) {
        buf_span_bytes(&s->request->arguments, b->arguments);
        s->count = 1;
    }
}

void amqp10_binding_delete(struct amqp10_request *r)
{
    struct selection s = {.request = r};
    if (!read_selection(r, false, &s)) {
        return;
    }
    const uint32_t lookups = s.hash.len > 0;  // The arguments are looked up by their hash.
    if (r->client->answers > 0) {
        answer_nothing(r);
        return;
    }
    if (lookups > 0 && !visit(&s, keep_if_named)) {
        return;
    }
    if (s.count == lookups) {
        bind(r, &s.like, true);
    } else {
        r->status = 204;
    }
}
