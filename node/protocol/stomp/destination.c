// SPDX-License-Identifier: Apache-2.0
// Destinations, and the queues that SEND and SUBSCRIBE declare for them.
#include "node/base/base64.h"
#include "node/base/escape.h"
#include "node/base/utf8.h"
#include "node/protocol/stomp/client.h"
#include "node/session/behaviours.h"
#include <openssl/evp.h>

static const char SUBSCRIPTION_PREFIX[] = "stomp-subscription-";
enum {
    // Beyond so many, the names of declared queues are forgotten, and those queues are declared again.
    DECLARED_MAX = 65536,
    DECLARED_ALWAYS = 1024,  // The same while memory for input is short.
    DECLARED_OVERHEAD_BYTES = 64,
};
enum { NAME_BITS_BYTES = 16 };  // Of an MD5, and of a random name.

static bool cut_prefix(struct span *text, const char *prefix)
{
    const bool has_it = span_starts_with(*text, prefix);
    if (has_it) {
        *text = span_of(text->ptr + strlen(prefix), text->len - strlen(prefix));
    }
    return has_it;
}

// A slash in a name is written %2F.
static bool read_name(struct span text, uint8_t to[STOMP_NAME_MAX], struct span *out)
{
    size_t len = 0;
    while (text.len > 0) {
        if (len == STOMP_NAME_MAX || text.ptr[0] == '/') {
            return false;
        }
        if (text.ptr[0] == '%' && cut_prefix(&text, "%2F")) {
            to[len++] = '/';
        } else {
            to[len++] = text.ptr[0];
            text = span_of(text.ptr + 1, text.len - 1);
        }
    }
    *out = span_of(to, len);
    return true;
}

static bool read_exchange(struct span text, struct stomp_destination *out)
{
    const uint8_t *slash = memchr(text.ptr, '/', text.len);
    const size_t len = slash ? (size_t)(slash - text.ptr) : text.len;
    return read_name(span_of(text.ptr, len), out->exchange_bytes, &out->exchange) && len > 0 &&
           (!slash || read_name(span_of(slash + 1, text.len - len - 1), out->key_bytes, &out->key));
}

static bool parse(const struct stomp_service *s, struct span text, struct stomp_destination *out)
{
    out->exchange = out->key = span_str("");
    out->kind = STOMP_EXCHANGE;
    if (cut_prefix(&text, "/exchange/")) {
        return read_exchange(text, out);
    }
    if (cut_prefix(&text, "/reply-queue/")) {  // The name is a reply-to property, slashes and all.
        out->kind = STOMP_EXISTING_QUEUE;
        out->key = text;
        return text.len > 0 && text.len <= STOMP_NAME_MAX;
    }
    if (cut_prefix(&text, "/topic/")) {
        out->exchange = span_str(s->settings->topic_exchange);
    } else if (cut_prefix(&text, "/amq/queue/")) {
        out->kind = STOMP_EXISTING_QUEUE;
    } else {
        out->kind = STOMP_QUEUE;
        cut_prefix(&text, "/queue/");
    }
    return text.len > 0 && read_name(text, out->key_bytes, &out->key);
}

// Applications and RabbitMQ's own tests compare these texts.
static void refuse_destination(struct stomp_client *c, struct span command, struct span text)
{
    static const struct {
        const char *prefix, *kind;
    } kinds[] = {{"/exchange", "exchange"},
                 {"/topic", "topic"},
                 {"/queue", "queue"},
                 {"/amq/queue", "amqqueue"},
                 {"/reply-queue", "reply_queue"}};
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        struct span rest = text;
        if (cut_prefix(&rest, kinds[i].prefix) && (rest.len == 0 || rest.ptr[0] == '/')) {
            stomp_fail(c, "Invalid destination", "'%s' is not a valid %s destination\n%s",
                       escape_name(rest).text, kinds[i].kind,
                       rest.len > STOMP_NAME_MAX + 1 ? "A name may have at most 255 bytes.\n" : "");
            return;
        }
    }
    if (span_starts_with(text, "/") && !span_starts_with(text, "/temp-queue/")) {
        stomp_fail(
            c, "Unknown destination",
            "'%s' is not a valid destination.\nValid destination types are: /temp-queue, /exchange, /topic, "
            "/queue, /amq/queue, /reply-queue/.\n",
            escape_name(text).text);
    } else {
        stomp_fail(c, "Invalid destination", "'%s' is not a valid destination for '%.*s'\n",
                   escape_name(text).text, SPAN_TEXT(command));
    }
}

bool stomp_destination_read(struct stomp_client *c, const struct stomp_frame *f,
                            struct stomp_destination *out)
{
    const struct span text = stomp_header(f, "destination");
    if (!text.ptr) {
        stomp_fail(c, "Missing destination", "\"%.*s\" must include a 'destination' header\n",
                   SPAN_TEXT(f->command));
    } else if (!parse(c->service, text, out)) {
        refuse_destination(c, f->command, text);
    }
    return stomp_is_open(c);
}

bool stomp_is_destination(struct span text)
{
    static const char *const prefixes[] = {"/queue/", "/topic/", "/exchange/", "/amq/queue/",
                                           "/reply-queue/"};
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(prefixes[0]); i++) {
        if (span_starts_with(text, prefixes[i])) {
            return true;
        }
    }
    return false;
}

static void put_name(struct buf *to, struct span name)
{
    buf_u8(to, '/');
    for (size_t i = 0; i < name.len; i++) {
        if (name.ptr[i] == '/') {
            buf_span_bytes(to, span_str("%2F"));
        } else {
            buf_u8(to, name.ptr[i]);
        }
    }
}

void stomp_destination_put(const struct stomp_service *s, struct span exchange, struct span key,
                           struct buf *to)
{
    if (exchange.len == 0 || stomp_is_word(exchange, s->settings->topic_exchange)) {
        buf_span_bytes(to, span_str(exchange.len == 0 ? "/queue" : "/topic"));
        put_name(to, key);
        return;
    }
    buf_span_bytes(to, span_str("/exchange"));
    put_name(to, exchange);
    if (key.len > 0) {
        put_name(to, key);
    }
}

// ---- the names of queues ----

// In base64url without padding.
static void put_encoded(struct buf *to, const char *prefix, const uint8_t bits[NAME_BITS_BYTES])
{
    char text[BASE64_TEXT_BYTES(NAME_BITS_BYTES)];
    base64_write(span_of(bits, NAME_BITS_BYTES), text);
    buf_span_bytes(to, span_str(prefix));
    for (const uint8_t *at = (const uint8_t *)text; *at != '='; at++) {
        buf_u8(to, *at == '+' ? '-' : *at == '/' ? '_' : *at);
    }
}

void stomp_random_name(const struct stomp_service *s, const char *prefix, struct buf *to)
{
    uint8_t bits[NAME_BITS_BYTES];
    s->shared->random(bits, sizeof(bits));
    put_encoded(to, prefix, bits);
}

static void put_erlang_string(struct buf *to, struct span text)
{
    buf_u8(to, text.len > 0 ? 0x6b : 0x6a);
    if (text.len > 0) {
        buf_u16be(to, (uint16_t)text.len);
        buf_span_bytes(to, text);
    }
}

// RabbitMQ's name, so that imported definitions fit: the MD5 of the pair in Erlang's external term format.
static void put_durable_name(struct buf *to, struct span key, struct span id)
{
    struct buf term = {0};
    buf_bytes(&term, "\x83\x68\x02", 3);
    put_erlang_string(&term, key);
    put_erlang_string(&term, id);
    uint8_t digest[EVP_MAX_MD_SIZE];
    const int is_done = EVP_Digest(term.ptr, term.len, digest, NULL, EVP_md5(), NULL);
    buf_deinit(&term);
    if (is_done) {
        put_encoded(to, SUBSCRIPTION_PREFIX, digest);
    }
}

// The broker drops line breaks from a name, so it would declare another queue than the one that is then used.
static bool can_be_declared(struct span name)
{
    return name.len > 0 && name.len <= STOMP_NAME_MAX && utf8_is_valid(name) &&
           !memchr(name.ptr, '\n', name.len) && !memchr(name.ptr, '\r', name.len);
}

bool stomp_name_queue(struct stomp_client *c, const struct stomp_frame *f, const struct stomp_destination *d)
{
    bool is_durable = false;
    if (d->kind == STOMP_EXCHANGE && !stomp_is_durable(c, f, &is_durable)) {
        return false;
    }
    const struct span chosen = stomp_header(f, "x-queue-name"), id = stomp_header(f, "id");
    c->queue_name.len = 0;
    if (d->kind != STOMP_EXCHANGE) {
        buf_span_bytes(&c->queue_name, d->key);
    } else if (is_durable && !id.ptr) {
        stomp_fail(c, "Missing Header", "Header 'id' is required for durable subscriptions");
    } else if (chosen.len > 0) {
        buf_span_bytes(&c->queue_name, chosen);
    } else if (is_durable) {
        put_durable_name(&c->queue_name, d->key, id);
    } else {
        stomp_random_name(c->service, SUBSCRIPTION_PREFIX, &c->queue_name);
    }
    const struct span name = buf_span(&c->queue_name);
    if (d->kind != STOMP_EXISTING_QUEUE && !can_be_declared(name)) {
        stomp_fail(c, "Invalid header", "the name of a queue must be one line of 1 to 255 bytes of UTF-8");
    }
    return stomp_is_open(c);
}

// In RabbitMQ 3 the queue of a topic subscription was not exclusive. That matters only if others know its
// name.
static bool shares_topic_queue(const struct stomp_client *c, const struct stomp_frame *f)
{
    return span_starts_with(stomp_header(f, "destination"), "/topic/") &&
           stomp_header(f, "x-queue-name").len > 0 && !stomp_header(f, "exclusive").ptr &&
           session_behaves(&c->session, BEHAVIOUR_TRANSIENT_QUEUES) &&
           session_uses(&c->session, BEHAVIOUR_SHARED_TOPIC_QUEUES);
}

void stomp_declare(struct stomp_client *c, const struct stomp_frame *f, const struct stomp_destination *d)
{
    const bool is_own = d->kind == STOMP_EXCHANGE;
    struct broker_queue_declare q = {.is_durable = !is_own, .is_auto_delete = is_own};
    // On SEND, `persistent` is about the message alone.
    const bool is_read = stomp_is_word(f->command, "SEND") ? stomp_flag(c, f, "durable", &q.is_durable)
                                                           : stomp_is_durable(c, f, &q.is_durable);
    if (!is_read) {
        return;
    }
    q.is_exclusive = is_own && !q.is_durable && !shares_topic_queue(c, f);
    if (!stomp_flag(c, f, "auto-delete", &q.is_auto_delete) ||
        !stomp_flag(c, f, "exclusive", &q.is_exclusive) || !stomp_queue_arguments(c, f, &c->service->table)) {
        return;
    }
    const struct span type_name = stomp_header(f, "x-queue-type");
    enum queue_type type;
    if (type_name.ptr && queue_type_parse(type_name, &type) && !queue_type_traits(type)->can_be_temporary) {
        q.is_durable = true;
        q.is_exclusive = false;
    }
    q.name = buf_span(&c->queue_name);
    q.arguments = buf_span(&c->service->table);
    topology_queue_declare(&c->call, &c->session, q, stomp_answered);
}

// A queue that has been deleted is declared again, so that no message is dropped for lack of it.
void stomp_declare_once(struct stomp_client *c, const struct stomp_frame *f,
                        const struct stomp_destination *d)
{
    struct broker_vhost *v = session_vhost(&c->session);
    if (v && map_get_bytes(&c->declared, d->key) && broker_queue_find(v, d->key)) {
        return;
    }
    const bool is_tight = budget_is_tight(c->service->shared->budget, BUDGET_INPUT);
    if (map_count(&c->declared) >= (is_tight ? DECLARED_ALWAYS : DECLARED_MAX)) {
        map_deinit(&c->declared);
        map_init_bytes(&c->declared);
        c->declared_bytes = 0;
    }
    if (!map_get_bytes(&c->declared, d->key)) {
        map_put_bytes(&c->declared, d->key, c);
        c->declared_bytes += d->key.len + DECLARED_OVERHEAD_BYTES;
        stomp_charge(c);
    }
    if (stomp_name_queue(c, f, d)) {
        stomp_declare(c, f, d);
    }
}
