// SPDX-License-Identifier: Apache-2.0
// What an exchange link keeps upstream: a buffer queue, and an intermediate exchange that feeds it.
//
// The downstream bindings may have changed while no link ran, and AMQP cannot list the upstream's. So each
// connection builds the intermediate exchange with the other letter, and only then deletes the old one with
// its bindings. If both exist, an earlier switch was cut short and either may be the complete one. The link
// then completes A, deletes B, and switches as usual. At no time does a message miss the buffer.
#include "node/base/escape.h"
#include "node/base/utf8.h"
#include "node/link/federation/exchange_link.h"

enum { NAME_BYTES_MAX = 253 };  // An intermediate exchange adds two bytes.

static struct span saved_text(const struct link *l, const char *key)
{
    const json_t *value = json_object_get(link_state(l), key);
    return json_is_string(value) ? span_of(json_string_value(value), json_string_length(value))
                                 : span_str("");
}

bool buffer_was_declared(const struct link *l)
{
    return saved_text(l, "buffer").len > 0;
}

static void request(struct exchange_link *x, struct link_request r, link_answer_fn *done)
{
    link_end_request(x->forwarder.from, &r, done, x);
}

// The result is valid until the forwarder's scratch buffer is used again.
static struct span intermediate_name(struct exchange_link *x, char letter)
{
    struct buf *name = &x->forwarder.scratch;
    name->len = 0;
    buf_span_bytes(name, buf_span(&x->buffer));
    buf_printf(name, " %c", letter);
    return buf_span(name);
}

// ---- the name of the buffer queue ----

// A name that is too long or is not UTF-8 keeps its first characters, and ends in a hash of the whole.
static void make_name_fit(struct buf *name)
{
    if (name->len <= NAME_BYTES_MAX && utf8_is_valid(buf_span(name))) {
        return;
    }
    const uint64_t hash = hash_bytes(buf_span(name));
    name->len = name->len < NAME_BYTES_MAX - 17 ? name->len : NAME_BYTES_MAX - 17;
    while (!utf8_is_valid(buf_span(name))) {
        name->len--;
    }
    buf_printf(name, " %016llx", (unsigned long long)hash);
}

static void put_new_name(const struct exchange_link *x, struct buf *name)
{
    const struct forwarder *f = &x->forwarder;
    const struct link_name *id = &f->link->id;
    const bool is_same_vhost = span_equal(link_end_peer(f->from)->vhost, span_str(id->vhost));
    buf_printf(name, "federation: ");
    buf_span_bytes(name, f->upstream.source);
    buf_printf(name, " -> ");
    buf_span_bytes(name, buf_span(&x->cluster_name));
    if (!is_same_vhost) {
        buf_printf(name, ":%s", id->vhost);
    }
    if (!is_same_vhost || !span_equal(f->upstream.source, id->name)) {
        buf_u8(name, ':');
        buf_span_bytes(name, id->name);
    }
    make_name_fit(name);
}

// A hash of the upstream vhost and exchange. While it stays the same, so does the name of the buffer queue,
// even if the cluster is renamed.
static json_t *source_digest(struct exchange_link *x)
{
    struct forwarder *f = &x->forwarder;
    f->scratch.len = 0;
    buf_str32(&f->scratch, link_end_peer(f->from)->vhost);
    buf_span_bytes(&f->scratch, f->upstream.source);
    return json_sprintf("%016llx", (unsigned long long)hash_bytes(buf_span(&f->scratch)));
}

static void save_state(struct exchange_link *x)
{
    link_save(x->forwarder.link,
              json_pack("{s:s%, s:o, s:b}", "buffer", (const char *)x->buffer.ptr, x->buffer.len, "source",
                        source_digest(x), "is_plain", x->is_plain));
}

static void choose_name(struct exchange_link *x)
{
    struct link *l = x->forwarder.link;
    json_t *source = source_digest(x);
    const struct span saved = saved_text(l, "buffer");
    if (json_equal(source, json_object_get(link_state(l), "source"))) {
        buf_span_bytes(&x->buffer, saved);
        x->is_plain = json_is_true(json_object_get(link_state(l), "is_plain"));
    } else {
        put_new_name(x, &x->buffer);
        if (saved.len > 0) {
            link_warn(
                l,
                "the link has another source now, and leaves its former buffer queue '%s' to be deleted by "
                "hand",
                escape_name(saved).text);
        }
    }
    json_decref(source);
    save_state(x);
}

// ---- the intermediate exchanges ----

static void build_intermediate(struct exchange_link *x, char letter);

static void on_old_deleted(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    if (!forwarder_succeeded(&x->forwarder, answer, "delete the former intermediate exchange")) {
        return;
    }
    x->exists[x->letter == 'A'] = false;
    if (x->exists[x->letter == 'B']) {
        build_intermediate(x, 'B');
    } else {
        forwarder_consume(&x->forwarder, buf_span(&x->buffer), span_str(""));
    }
}

static void on_caught_up(struct forwarder *f)
{
    struct exchange_link *x = exchange_link_of(f);
    if (x->exists[x->letter == 'B']) {
        bindings_deinit(&x->bindings);  // This exchange is about to be replaced in turn.
    }
    const struct span old = intermediate_name(x, x->letter == 'A' ? 'B' : 'A');
    request(x, (struct link_request){.action = LINK_EXCHANGE_DELETE, .name = old}, on_old_deleted);
}

static void on_buffer_bound(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    if (forwarder_succeeded(&x->forwarder, answer, "bind the buffer queue")) {
        bindings_follow(x, on_caught_up);
    }
}

static void bind_buffer(struct exchange_link *x)
{
    const struct link_request bind = {
        .action = LINK_QUEUE_BIND, .name = buf_span(&x->buffer), .source = buf_span(&x->intermediate)};
    request(x, bind, on_buffer_bound);
}

static void on_intermediate_declared(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    x->is_declaring = false;
    if (answer->code == 406 && !x->is_plain) {
        x->is_plain = true;
        build_intermediate(x, x->letter);
    } else if (forwarder_succeeded(&x->forwarder, answer, "declare the intermediate exchange")) {
        bind_buffer(x);
    }
}

// Older brokers close the whole connection over an unknown exchange type.
void buffer_note_failure(struct forwarder *f, const struct link_error *why)
{
    struct exchange_link *x = exchange_link_of(f);
    if (x->is_declaring && why->code == 503) {
        json_t *state = json_deep_copy(link_state(f->link));
        json_object_set_new(state, "is_plain", json_true());
        link_save(f->link, state);
    }
}

static void build_intermediate(struct exchange_link *x, char letter)
{
    struct forwarder *f = &x->forwarder;
    x->letter = letter;
    x->intermediate.len = 0;
    buf_span_bytes(&x->intermediate, intermediate_name(x, letter));
    if (x->exists[letter == 'B']) {
        bind_buffer(x);
        return;
    }
    f->scratch.len = 0;
    table_put_text(&f->scratch, "x-internal-purpose", "federation");
    table_put_i64(&f->scratch, FEDERATION_MAX_HOPS, f->upstream.max_hops);
    table_put_string(&f->scratch, FEDERATION_DOWNSTREAM_NAME, buf_span(&x->cluster_name));
    table_put_text(&f->scratch, FEDERATION_DOWNSTREAM_VHOST, f->link->id.vhost);
    const enum exchange_type type = x->is_plain ? EXCHANGE_FANOUT : EXCHANGE_FEDERATION_UPSTREAM;
    const struct link_request declare = {.action = LINK_EXCHANGE_DECLARE,
                                         .name = buf_span(&x->intermediate),
                                         .key = span_str(exchange_type_name(type)),
                                         .arguments = buf_span(&f->scratch),
                                         .is_durable = true,
                                         .is_auto_delete = true,
                                         .is_internal = true};
    x->is_declaring = true;
    request(x, declare, on_intermediate_declared);
}

static void look_up_exchange(struct exchange_link *x, struct span name, link_answer_fn *done)
{
    request(x, (struct link_request){.action = LINK_EXCHANGE_DECLARE, .name = name, .is_passive = true},
            done);
}

static void on_intermediate_looked_up(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    if (answer->code != 404 &&
        !forwarder_succeeded(&x->forwarder, answer, "look up the intermediate exchange")) {
        return;
    }
    x->exists[x->lookups++] = answer->code == 0;
    if (x->lookups == 1) {
        look_up_exchange(x, intermediate_name(x, 'B'), on_intermediate_looked_up);
    } else {
        build_intermediate(x, x->exists[0] && !x->exists[1] ? 'B' : 'A');
    }
}

// ---- the upstream exchange and the buffer queue ----

static void on_buffer_found(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    if (forwarder_succeeded(&x->forwarder, answer, "declare the buffer queue")) {
        look_up_exchange(x, intermediate_name(x, 'A'), on_intermediate_looked_up);
    }
}

// A queue cannot be replaced without losing the messages that arrive meanwhile, so one that exists is kept.
static void on_buffer_declared(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    struct exchange_link *x = ctx;
    if (answer->code != 406 || !strstr(answer->text, "inequivalent")) {
        on_buffer_found(x, end, answer);
        return;
    }
    link_warn(x->forwarder.link,
              "the buffer queue keeps its former arguments until it is deleted upstream: %s", answer->text);
    request(
        x,
        (struct link_request){.action = LINK_QUEUE_DECLARE, .name = buf_span(&x->buffer), .is_passive = true},
        on_buffer_found);
}

static void on_source_declared(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    struct forwarder *f = &x->forwarder;
    if (!forwarder_succeeded(f, answer, "declare the exchange")) {
        return;
    }
    choose_name(x);
    f->scratch.len = 0;
    if (f->upstream.expires_ms >= 0) {
        table_put_i64(&f->scratch, "x-expires", f->upstream.expires_ms);
    }
    if (f->upstream.message_ttl_ms >= 0) {
        table_put_i64(&f->scratch, "x-message-ttl", f->upstream.message_ttl_ms);
    }
    table_put_text(&f->scratch, "x-internal-purpose", "federation");
    table_put_string(&f->scratch, "x-queue-type", f->upstream.queue_type);
    const struct link_request declare = {.action = LINK_QUEUE_DECLARE,
                                         .name = buf_span(&x->buffer),
                                         .arguments = buf_span(&f->scratch),
                                         .is_durable = true};
    request(x, declare, on_buffer_declared);
}

static void on_source_looked_up(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    struct exchange_link *x = ctx;
    const struct broker_exchange *downstream = exchange_link_downstream(x);
    if (answer->code != 404 || !downstream) {
        on_source_declared(x, end, answer);
        return;
    }
    const struct link_request declare = {.action = LINK_EXCHANGE_DECLARE,
                                         .name = x->forwarder.upstream.source,
                                         .key = span_str(broker_exchange_type_name(downstream)),
                                         .arguments = downstream->arguments,
                                         .is_durable = downstream->is_durable,
                                         .is_auto_delete = downstream->is_auto_delete};
    request(x, declare, on_source_declared);
}

// Two clusters may have the same name, so only a local upstream is known for certain to be this cluster.
void buffer_build(struct forwarder *f)
{
    const struct link_peer *peer = link_end_peer(f->from);
    if (peer->is_local && span_equal(peer->vhost, span_str(f->link->id.vhost)) &&
        span_equal(f->upstream.source, f->link->id.name)) {
        link_fail(f->link,
                  "the upstream is this exchange itself, whose queues would get every message twice");
        return;
    }
    look_up_exchange(exchange_link_of(f), f->upstream.source, on_source_looked_up);
}

// ---- checking and deleting ----

static void on_checked(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    x->checks--;
    if (answer->code != 0) {
        link_fail(x->forwarder.link, "an exchange of the link has gone upstream: %u %s", answer->code,
                  answer->text);
    }
}

void buffer_check(struct exchange_link *x)
{
    if (x->checks == 0) {  // An earlier one may be waiting behind deliveries.
        x->checks = 2;
        look_up_exchange(x, x->forwarder.upstream.source, on_checked);
        look_up_exchange(x, buf_span(&x->intermediate), on_checked);
    }
}

static void on_deleted(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    struct exchange_link *x = ctx;
    if (answer->code == 404 || forwarder_succeeded(&x->forwarder, answer, "delete the buffer queue")) {
        link_finished(x->forwarder.link);
    }
}

// An intermediate exchange goes with the queue, unless it had not been bound yet.
void buffer_delete(struct forwarder *f)
{
    struct exchange_link *x = exchange_link_of(f);
    buf_span_bytes(&x->buffer, saved_text(f->link, "buffer"));
    request(x, (struct link_request){.action = LINK_EXCHANGE_DELETE, .name = intermediate_name(x, 'A')},
            NULL);
    request(x, (struct link_request){.action = LINK_EXCHANGE_DELETE, .name = intermediate_name(x, 'B')},
            NULL);
    request(x, (struct link_request){.action = LINK_QUEUE_DELETE, .name = buf_span(&x->buffer)}, on_deleted);
}
