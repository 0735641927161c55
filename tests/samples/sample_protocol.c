// SPDX-License-Identifier: Apache-2.0
// A small protocol that follows docs/adding-a-protocol.md. sample_codec.h describes it. The sections below
// have the numbers of that page's steps.
#include "node/base/mem.h"
#include "node/config/key.h"
#include "node/http/route.h"
#include "node/plugin/plugin.h"
#include "node/protocol/registry.h"
#include "node/session/publisher.h"
#include "node/session/subscription.h"
#include "node/session/topology.h"
#include "tests/samples/sample_codec.h"
#include <stdio.h>

enum { HANDSHAKE_TIMEOUT_S = 60, OUTPUT_BYTES_MAX = 64 << 10 };

struct sample_settings {
    uint32_t prefetch;
};

struct service {
    struct session_service *sessions;
    const struct session_service_config *shared;
    struct sample_settings settings;
    enum metrics_protocol metrics;
    struct list due;  // client.due_link: they may go on with their input.
    struct convert_buffers converted;
    uint64_t errors;
};

struct client {
    struct session session;
    struct service *service;
    struct client_socket *socket;
    struct list due_link;
    struct buf in, out, vhost;
    uint64_t in_charged, out_charged;
    uint64_t deadline_ns;
    struct publisher *publisher;  // NULL until the vhost is open.
    struct subscription subscription;
    struct map consumers;    // The subscription, for listings.
    uint64_t delivered;      // The number of the last delivery.
    uint64_t untaken_bytes;  // Of the deliveries in `out`.
    bool is_greeted, is_logging_in, is_full, is_closed;
};

static struct client *client_of(const struct session *session)
{
    return container_of(session, struct client, session);
}

static void charge(struct client *c)
{
    budget_set(c->service->shared->budget, BUDGET_INPUT, &c->in_charged, c->in.cap);
    budget_set(c->service->shared->budget, BUDGET_OUTPUT, &c->out_charged, c->out.cap);
}

static void say(struct client *c, const char *word, const char *text)
{
    if (!c->is_closed) {
        buf_printf(&c->out, "%s%s\n", word, text);
        charge(c);
        client_socket_want_flush(c->socket);
    }
}

static void fail(struct client *c, const char *text)
{
    say(c, "ERROR ", text);
    c->service->errors += !c->is_closed;
    c->is_closed = true;
    client_socket_close(c->socket, false);
}

static void go_on_later(struct client *c)
{
    if (list_is_empty(&c->due_link)) {
        list_add_tail(&c->service->due, &c->due_link);
    }
}

// ---- 5. publishing ----

static void on_confirmed(void *ctx, uint64_t number, bool is_multiple, bool is_rejected)
{
    (void)number;
    (void)is_multiple;
    say(ctx, is_rejected ? "REJECTED" : "CONFIRMED", "");
}

static void on_full(void *ctx, bool is_full)
{
    struct client *c = ctx;
    c->is_full = is_full;
    go_on_later(c);
}

static void put(struct client *c, struct span rest)
{
    struct client_message in = {.exchange = span_str(""), .user = &c->session.user};
    in.routing_key = sample_take(&rest, ' ');
    in.properties = sample_take(&rest, ' ');
    in.body = rest;
    struct session_error error = {.text = "the message is malformed"};
    struct publication publication;
    struct publish_result result;
    if (in.routing_key.len > UINT8_MAX || !sample_hex_read(in.body, NULL) ||
        !publication_prepare_encoded(c->service->sessions, SAMPLE_TAG, &in, &publication, &error) ||
        publisher_publish(c->publisher, &publication, &result, &error) != PUBLISH_OK) {
        fail(c, error.text);
    }
}

// ---- 6. consuming ----

static struct client *subscriber_of(struct subscription *s)
{
    return container_of(s, struct client, subscription);
}

static void on_deliver(struct subscription *s, const struct queue_message *m)
{
    struct client *c = subscriber_of(s);
    if (c->is_closed) {
        subscription_settle(s, m->number, m->number, QUEUE_UNSEEN);
        return;
    }
    c->delivered = m->number;
    c->untaken_bytes += m->body.len;
    buf_printf(&c->out, "MESSAGE %llu ", (unsigned long long)m->number);
    struct span id, hex;
    if (message_find_original(m->header, m->body, SAMPLE_TAG, &id, &hex)) {
        buf_printf(&c->out, "%.*s %.*s", SPAN_TEXT(id), SPAN_TEXT(hex));
    } else {
        struct queue_message storage;
        m = queue_message_converted(m, &c->service->converted, &storage);
        buf_printf(&c->out, "%.*s ", SPAN_TEXT(message_id_of(m->header)));
        sample_hex_put(&c->out, m->body);
    }
    say(c, "", "");
}

static void on_started(struct subscription *s)
{
    say(subscriber_of(s), "OK", "");
}

static void on_lost(struct subscription *s, const struct session_error *why)
{
    fail(subscriber_of(s), s->is_started ? "the subscription has ended" : why->text);
}

static void subscribe(struct client *c, struct span name)
{
    static const struct subscription_callbacks callbacks = {
        .started = on_started, .deliver = on_deliver, .lost = on_lost};
    const struct subscription_config config = {
        .callbacks = &callbacks,
        .protocol = c->service->metrics,
        .consume = {.prefetch = c->service->settings.prefetch, .tag = span_str("sample")}};
    struct session_error error;
    const bool may_read = session_require(&c->session, ACCESS_READ, "queue", name, &error);
    const struct broker_queue *q = may_read ? topology_queue_find(&c->session, name, &error) : NULL;
    if (!q || !subscription_start(&c->subscription, &c->session, q, &config, &error)) {
        fail(c, error.text);
        return;
    }
    map_put(&c->consumers, SUBSCRIPTION_CONSUMER, c);
}

static void acknowledge(struct client *c, struct span text)
{
    char digits[24];
    snprintf(digits, sizeof(digits), "%.*s", SPAN_TEXT(text));
    const uint64_t number = strtoull(digits, NULL, 10);
    if (number == 0 || number > c->delivered) {
        fail(c, "there is no such delivery");
        return;
    }
    subscription_settle(&c->subscription, number, number, QUEUE_ACK);
}

// ---- 4. the session ----

static void login_done(struct session *session, enum login_result result)
{
    struct client *c = client_of(session);
    c->is_logging_in = result == LOGIN_PENDING;
    if (c->is_logging_in || c->is_closed) {
        return;
    }
    metrics_client(c->service->metrics, result == LOGIN_OK ? METRIC_AUTH_SUCCEEDED : METRIC_AUTH_FAILED, 1);
    struct session_error error = {.text = "the login was refused"};
    if (result != LOGIN_OK || !session_open(session, buf_span(&c->vhost), &error)) {
        fail(c, error.text);
        return;
    }
    c->publisher =
        publisher_create(session->service, &(struct publisher_config){.vhost = session->vhost_name,
                                                                      .user = session_caller(session),
                                                                      .protocol = c->service->metrics,
                                                                      .confirmed = on_confirmed,
                                                                      .full = on_full,
                                                                      .ctx = c});
    c->deadline_ns = UINT64_MAX;
    say(c, "OK", "");
    go_on_later(c);
}

static void login(struct client *c, struct span rest)
{
    const struct span user = sample_take(&rest, ' ');
    buf_span_bytes(&c->vhost, sample_take(&rest, ' '));
    login_done(&c->session, session_login_password(&c->session, user, rest));
}

static void describe(const struct session *session, struct session_details *out)
{
    const struct client *c = client_of(session);
    out->state = c->is_closed ? "closing" : session->is_open ? "running" : "starting";
    out->send_pend = c->out.len;
}

static void close_session(struct session *session, const char *reason)
{
    fail(client_of(session), reason);
}

static void access_changed(struct session *session)
{
    struct client *c = client_of(session);
    struct session_error error;
    if (!subscription_is_allowed(&c->subscription, &error)) {
        fail(c, error.text);
    }
}

static void alarms_changed(struct session *session, uint32_t alarms)
{
    (void)alarms;
    go_on_later(client_of(session));
}

static void cursor_open(struct channel_cursor *at, const struct session *session)
{
    map_cursor_open(&at->consumers, &client_of(session)->consumers);
}

static bool cursor_step(struct channel_cursor *at, channel_info_fn *on_channel, consumer_info_fn *on_consumer,
                        void *ctx)
{
    (void)on_channel;
    const struct client *c = map_cursor_next(&at->consumers);
    if (c) {
        subscription_list(&c->subscription, NULL, on_consumer, ctx);
    }
    return c != NULL;
}

static const struct session_protocol session_protocol = {.name = "Sample",
                                                         .describe = describe,
                                                         .close = close_session,
                                                         .login_done = login_done,
                                                         .access_changed = access_changed,
                                                         .alarms_changed = alarms_changed,
                                                         .cursor_open = cursor_open,
                                                         .cursor_step = cursor_step};

// ---- 3. the bytes ----

static void handle(struct client *c, struct span line)
{
    const struct span command = sample_take(&line, ' ');
    if (!c->is_greeted && span_equal(command, span_str(SAMPLE_GREETING))) {
        c->is_greeted = true;
    } else if (c->is_greeted && !c->publisher && span_equal(command, span_str("LOGIN"))) {
        login(c, line);
    } else if (c->publisher && span_equal(command, span_str("PUT"))) {
        put(c, line);
    } else if (c->publisher && !c->subscription.queue && span_equal(command, span_str("SUBSCRIBE"))) {
        subscribe(c, line);
    } else if (c->subscription.queue && span_equal(command, span_str("ACK"))) {
        acknowledge(c, line);
    } else {
        fail(c, "unexpected command");
    }
}

static bool must_wait(const struct client *c, struct span input)
{
    const bool is_publish_held = c->publisher && span_starts_with(input, "PUT") &&
                                 (c->is_full || session_service_alarms(c->service->sessions) != 0);
    return c->is_closed || c->is_logging_in || is_publish_held || c->out.len > OUTPUT_BYTES_MAX;
}

static void run(struct client *c)
{
    struct span rest = buf_span(&c->in);
    while (rest.len > 0 && !must_wait(c, rest)) {
        if (memchr(rest.ptr, '\n', rest.len < SAMPLE_LINE_MAX ? rest.len : SAMPLE_LINE_MAX)) {
            handle(c, sample_take(&rest, '\n'));
        } else if (rest.len >= SAMPLE_LINE_MAX) {
            fail(c, "the line is too long");
        } else {
            break;
        }
    }
    client_socket_set_reading(c->socket, !must_wait(c, rest));
    if (rest.len < c->in.len) {
        buf_consume(&c->in, c->in.len - rest.len);
    }
    charge(c);
}

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct client *c = mem_zalloc(sizeof(*c));
    c->service = service;
    c->socket = socket;
    c->deadline_ns = clock_mono_ns(c->service->shared->clock) + HANDSHAKE_TIMEOUT_S * UINT64_C(1000000000);
    list_init(&c->due_link);
    map_init_u64(&c->consumers);
    session_init(&c->session, c->service->sessions, &session_protocol, peer);
    return c;
}

static void destroy(void *connection)
{
    struct client *c = connection;
    subscription_end(&c->subscription, QUEUE_END_DISCONNECTED, NULL);
    if (c->publisher) {
        publisher_destroy(c->publisher);
    }
    session_deinit(&c->session);
    list_remove(&c->due_link);
    map_deinit(&c->consumers);
    budget_release(c->service->shared->budget, BUDGET_INPUT, c->in_charged);
    budget_release(c->service->shared->budget, BUDGET_OUTPUT, c->out_charged);
    buf_deinit(&c->in);
    buf_deinit(&c->out);
    buf_deinit(&c->vhost);
    free(c);
}

static void input(void *connection, struct span bytes)
{
    struct client *c = connection;
    buf_span_bytes(&c->in, bytes);
    run(c);
}

static int output(void *connection, struct output_part *parts, int max)
{
    (void)max;
    const struct client *c = connection;
    parts[0] = (struct output_part){.ptr = c->out.ptr, .len = c->out.len};
    return c->out.len > 0;
}

static void output_taken(void *connection, size_t bytes)
{
    struct client *c = connection;
    buf_consume(&c->out, bytes);
    if (c->out.len == 0 && c->untaken_bytes > 0) {
        subscription_taken(&c->subscription, c->untaken_bytes);
        c->untaken_bytes = 0;
    }
    go_on_later(c);
}

static bool has_output(const void *connection)
{
    return ((const struct client *)connection)->out.len > 0;
}

static uint64_t deadline(const void *connection)
{
    return ((const struct client *)connection)->deadline_ns;
}

static void tick(void *connection)
{
    struct client *c = connection;
    if (clock_mono_ns(c->service->shared->clock) >= c->deadline_ns) {
        c->deadline_ns = UINT64_MAX;
        fail(c, "the login took too long");
    }
}

static bool recognizes(struct span first_bytes)
{
    return span_starts_with(first_bytes, SAMPLE_GREETING);
}

static const struct protocol wire = {.name = "sample",
                                     .create = create,
                                     .destroy = destroy,
                                     .input = input,
                                     .output = output,
                                     .output_taken = output_taken,
                                     .has_output = has_output,
                                     .deadline = deadline,
                                     .tick = tick,
                                     .guest_of = "AMQP",
                                     .recognizes = recognizes};

// ---- 2. the entry in the registry ----

#define CONFIG_OWNER struct sample_settings
static const struct config_key keys[] = {
    {"prefetch", KEY_U32(prefetch, 1, 1000), "10", "The most deliveries without an acknowledgement."},
    KEY_END,
};

static const struct foreign_key foreign[] = {
    FOREIGN_IGNORED("num_acceptors.tcp|ssl", "every worker accepts connections"),
    FOREIGN_REFUSED_UNLESS("allow_anonymous", "false", "every client must log in"),
    {.name = NULL},
};

const struct http_route sample_http_routes[] = {
    {"GET", "sample/connections", route_list, "list_connections", .where = "protocol=Sample"},
    {0},
};

static void *start(const struct protocol_setup *setup)
{
    struct service *s = mem_zalloc(sizeof(*s));
    s->sessions = setup->sessions;
    s->shared = session_service_config(setup->sessions);
    s->settings = *(const struct sample_settings *)setup->own_settings;
    s->metrics = setup->metrics;
    list_init(&s->due);
    return s;
}

static void turn_begin(void *service)
{
    struct list due;
    list_init(&due);
    list_splice(&due, &((struct service *)service)->due);
    for (struct list *item; (item = list_pop(&due));) {
        run(list_entry(item, struct client, due_link));
    }
}

static uint64_t next(const void *service)
{
    return list_is_empty(&((const struct service *)service)->due) ? UINT64_MAX : 0;
}

static uint64_t count(const void *service, uint32_t id)
{
    (void)id;
    return ((const struct service *)service)->errors;
}

static const struct protocol_counter counters[] = {
    {"warren_sample_errors_total", "Connections that ended with an error.", 0}};

static const struct plugin plugins[] = {
    {.name = "warren_sample", .description = "The sample protocol's own ports"},
    {0},
};

const struct protocol_type sample_protocol_type = {
    .name = "sample",
    .purpose = "the sample protocol",
    .metrics_label = "sample",
    .config = {.prefix = "sample.",
               .title = "Sample protocol",
               .keys = keys,
               .foreign_keys = foreign,
               .bytes = sizeof(struct sample_settings)},
    .wire = &wire,
    .start = start,
    .turn_begin = turn_begin,
    .next = next,
    .plugins = plugins,
    .counters = counters,
    .counters_count = 1,
    .count = count,
};
