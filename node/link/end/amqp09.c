// SPDX-License-Identifier: Apache-2.0
// A remote AMQP 0-9-1 end: the handshake, the channels and the requests (amqp09.h).
#include "node/link/end/amqp09.h"
#include "node/base/minmax.h"
#include "node/base/reply_code.h"
#include "node/base/version.h"
#include "node/session/standby_port.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/table.h"
#include <stdlib.h>

enum { HEARTBEAT_S = 10, FRAME_MAX_MIN = 4096 };

static struct amqp09_end *end_of(struct end_socket *s)
{
    return container_of(s, struct amqp09_end, socket);
}

static void fail_unexpected(struct amqp09_end *a, const struct amqp_method *m)
{
    end_fail(a->end, 0, "the other side sent an unexpected %s", amqp_method_name(m->id));
}

// ---- the handshake ----

static bool is_offered(struct span offered, const char *mechanism)
{
    const size_t len = strlen(mechanism);
    for (size_t at = 0; at + len <= offered.len; at++) {
        if ((at == 0 || offered.ptr[at - 1] == ' ') && memcmp(offered.ptr + at, mechanism, len) == 0 &&
            (at + len == offered.len || offered.ptr[at + len] == ' ')) {
            return true;
        }
    }
    return false;
}

// Returns the mechanism's name, or NULL if the server offers none that the URI allows.
static const char *put_login(const struct link_uri *uri, struct span offered, struct buf *response)
{
    static const char *const NAMES[] = {[LINK_PLAIN] = "PLAIN",
                                        [LINK_AMQPLAIN] = "AMQPLAIN",
                                        [LINK_EXTERNAL] = "EXTERNAL",
                                        [LINK_ANONYMOUS] = "ANONYMOUS"};
    static const enum link_mechanism DEFAULTS[] = {LINK_PLAIN, LINK_AMQPLAIN};
    const enum link_mechanism *wanted = uri->mechanisms_count > 0 ? uri->mechanisms : DEFAULTS;
    const char *user = uri->user ? uri->user : "guest", *password = uri->password ? uri->password : "guest";
    for (uint32_t i = 0; i < (uri->mechanisms_count > 0 ? uri->mechanisms_count : 2); i++) {
        if (wanted[i] == LINK_NO_SASL || !is_offered(offered, NAMES[wanted[i]])) {
            continue;
        }
        if (wanted[i] == LINK_PLAIN) {
            buf_printf(response, "%c%s%c%s", 0, user, 0, password);
        } else if (wanted[i] == LINK_AMQPLAIN) {
            table_put_text(response, "LOGIN", user);
            table_put_text(response, "PASSWORD", password);
        }
        return NAMES[wanted[i]];
    }
    return NULL;
}

static void put_client_properties(const struct link_end *end, struct buf *to)
{
    const size_t at = table_begin_table(to, "capabilities");
    table_put_bool(to, "authentication_failure_close", true);
    table_put_bool(to, "basic.nack", true);
    table_put_bool(to, "connection.blocked", true);
    table_put_bool(to, "consumer_cancel_notify", true);
    table_put_bool(to, "exchange_exchange_bindings", true);
    table_put_bool(to, "publisher_confirms", true);
    table_put_bool(to, STREAM_ID_KEY, true);
    if (end->config.is_standby) {
        table_put_bool(to, STANDBY_CAPABILITY, true);
    }
    table_end(to, at);
    table_put_string(to, "connection_name", end->config.name);
    table_put_text(to, "product", "Warren");
    table_put_text(to, "version", WARREN_VERSION);
}

static void on_start(struct amqp09_end *a, const struct amqp_connection_start *m)
{
    struct span cluster_name;
    const bool is_named = table_find_string(m->server_properties, "cluster_name", &cluster_name);
    end_describe_peer(a->end, is_named ? cluster_name : span_str(""), m->server_properties);
    struct buf properties = {0}, response = {0};
    const char *mechanism = put_login(&a->end->uri, m->mechanisms, &response);
    if (mechanism) {
        put_client_properties(a->end, &properties);
        amqp_send_connection_start_ok(
            &a->socket.conn.out, 0,
            &(struct amqp_connection_start_ok){buf_span(&properties), span_str(mechanism),
                                               buf_span(&response), span_str("en_US")});
    } else {
        end_fail(a->end, REPLY_ACCESS_REFUSED, "the other side offers only these login mechanisms: %.*s",
                 SPAN_TEXT(m->mechanisms));
    }
    buf_deinit(&properties);
    buf_deinit(&response);
}

// 0 stands for no limit.
static uint32_t lower_limit(uint32_t a, uint32_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

static void on_tune(struct amqp09_end *a, const struct amqp_connection_tune *m)
{
    const struct link_uri *uri = &a->end->uri;
    const struct amqp_connection_tune_ok tuned = {
        .channel_max = (uint16_t)lower_limit(m->channel_max, uri->channel_max),
        .frame_max = lower_limit(m->frame_max, lower_limit(uri->frame_max, SOCKET_FRAME_MAX)),
        .heartbeat = (uint16_t)(uri->heartbeat_s == 0
                                    ? m->heartbeat
                                    : lower_limit(m->heartbeat,
                                                  uri->heartbeat_s < 0 ? HEARTBEAT_S : uri->heartbeat_s))};
    if (tuned.frame_max < FRAME_MAX_MIN || tuned.channel_max == 1) {
        end_fail(a->end, 0, "the other side allows less than 2 channels or frames of %d bytes",
                 FRAME_MAX_MIN);
        return;
    }
    a->frame_max = tuned.frame_max;
    const uint32_t heartbeat_ms = (uint32_t)tuned.heartbeat * MS_PER_S;
    connection_set_heartbeats(&a->socket.conn, heartbeat_ms / 2, 2 * heartbeat_ms);
    amqp_send_connection_tune_ok(&a->socket.conn.out, 0, &tuned);
    amqp_send_connection_open(&a->socket.conn.out, 0,
                              &(struct amqp_connection_open){.virtual_host = link_uri_vhost(uri)});
}

static void open_data_channel(struct amqp09_end *a)
{
    a->tag_base = a->end->delivered;
    amqp_send_channel_open(&a->socket.conn.out, DATA_CHANNEL, &(struct amqp_channel_open){0});
    if (a->end->config.confirms) {
        amqp_send_confirm_select(&a->socket.conn.out, DATA_CHANNEL, &(struct amqp_confirm_select){0});
    }
}

static void on_handshake_method(struct amqp09_end *a, const struct amqp_method *m)
{
    static const uint32_t EXPECTED[] = {[AWAIT_START] = AMQP_CONNECTION_START_ID,
                                        [AWAIT_TUNE] = AMQP_CONNECTION_TUNE_ID,
                                        [AWAIT_OPEN_OK] = AMQP_CONNECTION_OPEN_OK_ID,
                                        [AWAIT_CHANNEL] = AMQP_CHANNEL_OPEN_OK_ID};
    assert(a->stage < IS_OPEN);
    if (m->id != EXPECTED[a->stage]) {
        fail_unexpected(a, m);
        return;
    }
    a->stage++;
    if (m->id == AMQP_CONNECTION_START_ID) {
        on_start(a, &m->connection_start);
    } else if (m->id == AMQP_CONNECTION_TUNE_ID) {
        on_tune(a, &m->connection_tune);
    } else if (m->id == AMQP_CONNECTION_OPEN_OK_ID && a->end->config.is_standby) {
        a->stage = IS_OPEN;
        end_opened(a->end);
    } else if (m->id == AMQP_CONNECTION_OPEN_OK_ID) {
        open_data_channel(a);
    } else {
        end_opened(a->end);
    }
}

// A refusal closes the channel, and the broker discards what follows on it.
static void send_guard(struct buf *out, const struct link_request *r)
{
    if (r->guard.len > 0) {
        amqp_send_exchange_declare(out, TOPOLOGY_CHANNEL,
                                   &(struct amqp_exchange_declare){
                                       .exchange = r->guard, .type = span_str("fanout"), .passive = true});
    }
}

// ---- requests ----

static void send_topology(struct buf *out, const struct link_request *r)
{
    const struct amqp_exchange_bind bind = {
        .destination = r->name, .source = r->source, .routing_key = r->key, .arguments = r->arguments};
    switch (r->action) {
    case LINK_QUEUE_DECLARE:
        amqp_send_queue_declare(out, TOPOLOGY_CHANNEL,
                                &(struct amqp_queue_declare){.queue = r->name,
                                                             .passive = r->is_passive,
                                                             .durable = r->is_durable,
                                                             .exclusive = r->is_exclusive,
                                                             .auto_delete = r->is_auto_delete,
                                                             .arguments = r->arguments});
        break;
    case LINK_QUEUE_DELETE:
        send_guard(out, r);
        amqp_send_queue_delete(out, TOPOLOGY_CHANNEL,
                               &(struct amqp_queue_delete){
                                   .queue = r->name, .if_unused = r->if_unused, .if_empty = r->if_empty});
        break;
    case LINK_QUEUE_BIND:
        amqp_send_queue_bind(out, TOPOLOGY_CHANNEL,
                             &(struct amqp_queue_bind){0, r->name, r->source, r->key, false, r->arguments});
        break;
    case LINK_QUEUE_UNBIND:
        amqp_send_queue_unbind(out, TOPOLOGY_CHANNEL,
                               &(struct amqp_queue_unbind){0, r->name, r->source, r->key, r->arguments});
        break;
    case LINK_EXCHANGE_DECLARE:
        amqp_send_exchange_declare(out, TOPOLOGY_CHANNEL,
                                   &(struct amqp_exchange_declare){.exchange = r->name,
                                                                   .type = r->key,
                                                                   .passive = r->is_passive,
                                                                   .durable = r->is_durable,
                                                                   .auto_delete = r->is_auto_delete,
                                                                   .internal = r->is_internal,
                                                                   .arguments = r->arguments});
        break;
    case LINK_EXCHANGE_DELETE:
        send_guard(out, r);
        amqp_send_exchange_delete(out, TOPOLOGY_CHANNEL, &(struct amqp_exchange_delete){.exchange = r->name});
        break;
    case LINK_EXCHANGE_BIND:
        amqp_send_exchange_bind(out, TOPOLOGY_CHANNEL, &bind);
        break;
    case LINK_QUEUE_TRY:
        amqp_send_basic_get(out, TOPOLOGY_CHANNEL, &(struct amqp_basic_get){.queue = r->name});
        break;
    case LINK_WATCH:
        amqp_send_basic_qos(out, TOPOLOGY_CHANNEL, &(struct amqp_basic_qos){.prefetch_count = 1});
        amqp_send_basic_consume(out, TOPOLOGY_CHANNEL, &(struct amqp_basic_consume){.queue = r->name});
        break;
    case LINK_UNWATCH:  // This also releases the message that the consumer may hold.
        amqp_send_channel_close(out, TOPOLOGY_CHANNEL,
                                &(struct amqp_channel_close){.reply_code = REPLY_SUCCESS});
        break;
    default:
        assert(r->action == LINK_EXCHANGE_UNBIND);
        amqp_send_exchange_unbind(
            out, TOPOLOGY_CHANNEL,
            &(struct amqp_exchange_unbind){0, r->name, r->source, r->key, false, r->arguments});
    }
}

static void request(void *driver, const struct link_request *r)
{
    struct amqp09_end *a = driver;
    struct buf *out = &a->socket.conn.out;
    amqp09_send_settled(a);
    if (r->action == LINK_CONSUME) {
        amqp_send_basic_qos(out, DATA_CHANNEL, &(struct amqp_basic_qos){.prefetch_count = r->prefetch});
        amqp_send_basic_consume(
            out, DATA_CHANNEL,
            &(struct amqp_basic_consume){
                .queue = r->name, .consumer_tag = r->key, .no_ack = r->is_no_ack, .arguments = r->arguments});
    } else if (r->action == LINK_PING) {
        amqp_send_basic_qos(out, DATA_CHANNEL, &(struct amqp_basic_qos){.prefetch_count = r->prefetch});
    } else if (r->action == LINK_CANCEL) {
        amqp_send_basic_cancel(out, DATA_CHANNEL,
                               &(struct amqp_basic_cancel){buf_span(&a->consumer_tag), false});
    } else {
        if (!a->has_topology_channel) {
            amqp_send_channel_open(out, TOPOLOGY_CHANNEL, &(struct amqp_channel_open){0});
            a->has_topology_channel = true;
        }
        send_topology(out, r);
    }
}

static uint16_t channel_of(const struct link_request *r)
{
    const bool is_of_consumer =
        r->action == LINK_CONSUME || r->action == LINK_CANCEL || r->action == LINK_PING;
    return is_of_consumer ? DATA_CHANNEL : TOPOLOGY_CHANNEL;
}

// Removes the id from the front of a tag that has one.
static struct stream_id take_stream_id(struct span *tag, struct span requested)
{
    if (!span_starts_with(*tag, STREAM_ID_KEY) || span_equal(*tag, requested)) {
        return (struct stream_id){0};
    }
    struct reader r = reader_of(*tag);
    reader_span(&r, strlen(STREAM_ID_KEY));
    const struct stream_id id = stream_id_read(reader_span(&r, STREAM_ID_DIGITS));
    if (id.text[0] != '\0') {
        *tag = reader_span(&r, reader_left(&r));
    }
    return id;
}

static void on_reply(struct amqp09_end *a, uint16_t channel, const struct amqp_method *m)
{
    static const uint32_t REPLIES[] = {[LINK_QUEUE_DECLARE] = AMQP_QUEUE_DECLARE_OK_ID,
                                       [LINK_QUEUE_DELETE] = AMQP_QUEUE_DELETE_OK_ID,
                                       [LINK_QUEUE_BIND] = AMQP_QUEUE_BIND_OK_ID,
                                       [LINK_QUEUE_UNBIND] = AMQP_QUEUE_UNBIND_OK_ID,
                                       [LINK_EXCHANGE_DECLARE] = AMQP_EXCHANGE_DECLARE_OK_ID,
                                       [LINK_EXCHANGE_DELETE] = AMQP_EXCHANGE_DELETE_OK_ID,
                                       [LINK_EXCHANGE_BIND] = AMQP_EXCHANGE_BIND_OK_ID,
                                       [LINK_EXCHANGE_UNBIND] = AMQP_EXCHANGE_UNBIND_OK_ID,
                                       [LINK_CONSUME] = AMQP_BASIC_CONSUME_OK_ID,
                                       [LINK_CANCEL] = AMQP_BASIC_CANCEL_OK_ID,
                                       [LINK_PING] = AMQP_BASIC_QOS_OK_ID,
                                       [LINK_WATCH] = AMQP_BASIC_CONSUME_OK_ID,
                                       [LINK_UNWATCH] = AMQP_CHANNEL_CLOSE_OK_ID,
                                       [LINK_QUEUE_TRY] = AMQP_BASIC_GET_OK_ID};
    const struct link_request *r = end_asked(a->end);
    if (r && r->guard.len > 0 && m->id == AMQP_EXCHANGE_DECLARE_OK_ID) {
        return;
    }
    const uint32_t id = m->id == AMQP_BASIC_GET_EMPTY_ID ? AMQP_BASIC_GET_OK_ID : m->id;
    if (!r || channel != channel_of(r) || id != REPLIES[r->action]) {
        fail_unexpected(a, m);
        return;
    }
    struct link_answer counts = {0};
    if (m->id == AMQP_QUEUE_DECLARE_OK_ID) {
        counts.queue = m->queue_declare_ok.queue;
        counts.messages = m->queue_declare_ok.message_count;
        counts.consumers = m->queue_declare_ok.consumer_count;
    } else if (m->id == AMQP_BASIC_GET_OK_ID) {
        counts.messages = min_u32(m->basic_get_ok.message_count, UINT32_MAX - 1) + 1;
        a->has_tried = true;
        // RabbitMQ 4.3 counts a rejection as a failed delivery, but not this.
        amqp_send_basic_nack(&a->socket.conn.out, channel,
                             &(struct amqp_basic_nack){m->basic_get_ok.delivery_tag, .requeue = true});
    } else if (r->action == LINK_WATCH) {
        a->is_watching = true;
    } else if (r->action == LINK_UNWATCH) {
        a->is_watching = a->has_topology_channel = false;
    } else if (m->id == AMQP_BASIC_CONSUME_OK_ID) {
        struct span tag = m->basic_consume_ok.consumer_tag;
        counts.stream_id = take_stream_id(&tag, r->key);
        a->consumer_tag.len = 0;
        buf_span_bytes(&a->consumer_tag, tag);
    }
    end_answer(a->end, 0, span_str(""), &counts);
}

// The data channel can be replaced only while no message depends on it.
static void on_channel_close(struct amqp09_end *a, uint16_t channel, const struct amqp_channel_close *m)
{
    struct link_end *end = a->end;
    const struct link_request *r = end_asked(end);
    const uint16_t code = m->reply_code != 0 ? m->reply_code : REPLY_INTERNAL_ERROR;
    amqp_send_channel_close_ok(&a->socket.conn.out, channel, &(struct amqp_channel_close_ok){});
    const bool is_refusal = r && channel == channel_of(r) &&
                            (channel == TOPOLOGY_CHANNEL ||
                             (r->action == LINK_CONSUME && end->published == 0 && end->unsettled.count == 0));
    if (!is_refusal || (channel == TOPOLOGY_CHANNEL && a->is_watching)) {
        end_fail(end, code, "%.*s", SPAN_TEXT(m->reply_text));
        return;
    }
    if (channel == DATA_CHANNEL) {
        a->settled.last = 0;
        amqp09_drop_content(a);
        open_data_channel(a);
    } else {
        a->has_topology_channel = false;
    }
    end_answer(end, code, m->reply_text, NULL);
}

// ---- frames ----

static void on_connection_method(struct amqp09_end *a, const struct amqp_method *m)
{
    if (m->id == AMQP_CONNECTION_CLOSE_ID) {
        amqp_send_connection_close_ok(&a->socket.conn.out, 0, &(struct amqp_connection_close_ok){});
        end_fail(a->end, m->connection_close.reply_code, "%.*s", SPAN_TEXT(m->connection_close.reply_text));
    } else if (m->id == AMQP_CONNECTION_BLOCKED_ID || m->id == AMQP_CONNECTION_UNBLOCKED_ID) {
        a->is_blocked = m->id == AMQP_CONNECTION_BLOCKED_ID;
    } else if (a->stage != IS_OPEN) {
        on_handshake_method(a, m);
    } else {
        fail_unexpected(a, m);  // After connection.close-ok, nobody is told.
    }
}

static bool on_channel_method(struct amqp09_end *a, uint16_t channel, const struct amqp_method *m)
{
    if (m->id == AMQP_CHANNEL_CLOSE_ID) {
        on_channel_close(a, channel, &m->channel_close);
    } else if (a->stage != IS_OPEN) {
        on_handshake_method(a, m);
    } else if (channel == DATA_CHANNEL && a->step != CONTENT_NONE) {
        fail_unexpected(a, m);
    } else if (m->id == AMQP_CHANNEL_OPEN_OK_ID || m->id == AMQP_CONFIRM_SELECT_OK_ID ||
               (m->id == AMQP_BASIC_QOS_OK_ID && !end_is_pinging(a->end))) {
        return true;  // What follows these requests is sent without waiting.
    } else if (m->id == AMQP_CHANNEL_FLOW_ID) {
        a->is_flow_off = channel == DATA_CHANNEL ? !m->channel_flow.active : a->is_flow_off;
        amqp_send_channel_flow_ok(&a->socket.conn.out, channel,
                                  &(struct amqp_channel_flow_ok){m->channel_flow.active});
    } else if (channel == DATA_CHANNEL && (m->id == AMQP_BASIC_DELIVER_ID || m->id == AMQP_BASIC_RETURN_ID)) {
        return amqp09_on_content_method(a, m);
    } else if (a->is_watching && m->id == AMQP_BASIC_DELIVER_ID) {
        return true;
    } else if (channel == DATA_CHANNEL && m->id == AMQP_BASIC_ACK_ID) {
        amqp09_on_confirm(a, m->basic_ack.delivery_tag, m->basic_ack.multiple, false);
    } else if (channel == DATA_CHANNEL && m->id == AMQP_BASIC_NACK_ID) {
        amqp09_on_confirm(a, m->basic_nack.delivery_tag, m->basic_nack.multiple, true);
    } else if (m->id == AMQP_BASIC_CANCEL_ID) {
        end_fail(a->end, REPLY_NOT_FOUND,
                 "the other side has cancelled the consumer; its queue may have been deleted");
    } else {
        on_reply(a, channel, m);
    }
    return true;
}

static bool on_frame(struct amqp09_end *a, const struct amqp_frame *f)
{
    struct amqp_method m;
    const bool is_data = f->channel == DATA_CHANNEL;
    if (f->type == AMQP_FRAME_BODY && f->channel == 0 && a->end->config.is_standby && a->stage == IS_OPEN) {
        end_deliver(a->end, &(struct link_message){.body = f->payload}, false);
        return true;
    }
    if (f->type == AMQP_FRAME_BODY && is_data && a->step >= CONTENT_BODY) {
        return amqp09_on_content_body(a, f->payload);
    }
    if (f->type == AMQP_FRAME_HEADER && is_data && a->step == CONTENT_HEADER) {
        return amqp09_on_content_header(a, f->payload);
    }
    const bool is_content = f->type == AMQP_FRAME_HEADER || f->type == AMQP_FRAME_BODY;
    if (f->type == AMQP_FRAME_HEARTBEAT ||
        (is_content && f->channel == TOPOLOGY_CHANNEL && (a->is_watching || a->has_tried))) {
        return true;
    }
    if (f->type != AMQP_FRAME_METHOD || f->channel > TOPOLOGY_CHANNEL) {
        end_fail(a->end, 0, "the other side sent an unexpected frame of type %u on channel %u", f->type,
                 f->channel);
    } else if (amqp_method_read(f->payload, &m) != RC_OK) {
        end_fail(a->end, 0, "the other side sent a method that does not decode");
    } else if (f->channel == 0) {
        on_connection_method(a, &m);
    } else {
        return on_channel_method(a, f->channel, &m);
    }
    return true;
}

static size_t frame_size(struct end_socket *s, struct span input)
{
    if (end_of(s)->stage == AWAIT_START && input.ptr[0] != AMQP_FRAME_METHOD) {
        end_fail(s->end, 0, "the other side does not speak AMQP 0-9-1 on this port");
    }
    if (input.len < AMQP_FRAME_HEAD_BYTES) {
        return AMQP_FRAME_HEAD_BYTES;
    }
    const uint64_t size = (uint64_t)amqp_frame_payload_size(input) + AMQP_FRAME_EMPTY_BYTES;
    if (size > SOCKET_FRAME_MAX) {
        end_fail(s->end, 0, "the other side sent a frame that is too large");
    }
    return size;
}

static bool take_frame(struct end_socket *s, struct span frame)
{
    struct amqp_frame f;
    if (!amqp_frame_open(frame, &f)) {
        end_fail(s->end, 0, "the other side sent a frame that has no end");
        return true;
    }
    return on_frame(end_of(s), &f);
}

// ---- the driver ----

static void before_write(struct end_socket *s)
{
    amqp09_send_settled(end_of(s));
}

static void *start(struct link_end *end)
{
    static const struct socket_wire WIRE = {.frame_size = frame_size,
                                            .frame = take_frame,
                                            .before_write = before_write,
                                            .put_heartbeat = amqp_frame_heartbeat};
    struct amqp09_end *a = mem_zalloc(sizeof(*a));
    a->end = end;
    end_socket_start(&a->socket, end, &WIRE);
    buf_bytes(&a->socket.conn.out, amqp_header_091, AMQP_HEADER_BYTES);
    return a;
}

static uint64_t run(void *driver, uint64_t now_ns)
{
    return end_socket_run(&((struct amqp09_end *)driver)->socket, now_ns);
}

static void pause_changed(void *driver)
{
    end_socket_pause_changed(&((struct amqp09_end *)driver)->socket);
}

static enum link_pressure pressure(const void *driver)
{
    const struct amqp09_end *a = driver;
    if (a->is_blocked || a->is_flow_off) {
        return LINK_BLOCKED;
    }
    return connection_has_room(&a->socket.conn) ? LINK_WRITABLE : LINK_FULL;
}

static void close_connection(void *driver)
{
    struct amqp09_end *a = driver;
    amqp09_send_settled(a);
    amqp_send_connection_close(
        &a->socket.conn.out, 0,
        &(struct amqp_connection_close){.reply_code = REPLY_SUCCESS,
                                        .reply_text = span_str("the link has stopped")});
}

static void free_driver(void *driver)
{
    struct amqp09_end *a = driver;
    end_socket_deinit(&a->socket);
    buf_deinit(&a->consumer_tag);
    buf_deinit(&a->head);
    buf_deinit(&a->body);
    buf_deinit(&a->fingerprints.values);
    free(a);
}

const struct end_driver end_amqp09_driver = {.start = start,
                                             .run = run,
                                             .request = request,
                                             .settle = amqp09_settle,
                                             .pause_changed = pause_changed,
                                             .publish = amqp09_publish,
                                             .pressure = pressure,
                                             .close = close_connection,
                                             .free = free_driver};
