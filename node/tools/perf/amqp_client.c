// SPDX-License-Identifier: Apache-2.0
// The handshake and the input of the load tools' AMQP 0-9-1 client.
#include "node/tools/perf/amqp_client.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/table.h"

static void send_start_ok(struct amqp_client *a)
{
    struct buf properties = {0}, response = {0};
    table_put_text(&properties, "product", a->login.product);
    const size_t at = table_begin_table(&properties, "capabilities");
    table_put_bool(&properties, "authentication_failure_close", true);
    table_put_bool(&properties, "consumer_cancel_notify", true);
    table_put_bool(&properties, "basic.nack", true);
    table_put_bool(&properties, "connection.blocked", a->login.wants_blocked);
    table_end(&properties, at);
    buf_printf(&response, "%c%s%c%s", 0, a->login.user, 0, a->login.password);
    amqp_send_connection_start_ok(&a->socket->out, 0,
                                  &(struct amqp_connection_start_ok){buf_span(&properties), span_str("PLAIN"),
                                                                     buf_span(&response), span_str("en_US")});
    buf_deinit(&properties);
    buf_deinit(&response);
}

static void tune_and_open(struct amqp_client *a, uint32_t offered)
{
    a->frame_max = offered == 0 || offered > AMQP_CLIENT_FRAME_MAX ? AMQP_CLIENT_FRAME_MAX : offered;
    amqp_send_connection_tune_ok(
        &a->socket->out, 0,
        &(struct amqp_connection_tune_ok){AMQP_CLIENT_CHANNEL, a->frame_max, a->login.heartbeat_s});
    amqp_send_connection_open(&a->socket->out, 0,
                              &(struct amqp_connection_open){.virtual_host = span_str(a->login.vhost)});
}

static void on_close(struct amqp_client *a, const char *what, uint16_t code, struct span text)
{
    load_socket_fail(a->socket, "%s closed: %u %.*s", what, code, (int)text.len, (const char *)text.ptr);
}

static void on_method(struct amqp_client *a, struct span payload)
{
    struct amqp_method m;
    if (amqp_method_read(payload, &m) != RC_OK) {
        load_socket_fail(a->socket, "a method does not decode");
        return;
    }
    switch (m.id) {
    case AMQP_CONNECTION_START_ID:
        send_start_ok(a);
        return;
    case AMQP_CONNECTION_TUNE_ID:
        tune_and_open(a, m.connection_tune.frame_max);
        return;
    case AMQP_CONNECTION_OPEN_OK_ID:
        amqp_send_channel_open(&a->socket->out, AMQP_CLIENT_CHANNEL, &(struct amqp_channel_open){0});
        return;
    case AMQP_CONNECTION_CLOSE_ID:
        on_close(a, "connection", m.connection_close.reply_code, m.connection_close.reply_text);
        return;
    case AMQP_CHANNEL_CLOSE_ID:
        on_close(a, "channel", m.channel_close.reply_code, m.channel_close.reply_text);
        return;
    case AMQP_BASIC_CANCEL_ID:
        load_socket_fail(a->socket, "the broker cancelled the consumer of %.*s",
                         (int)m.basic_cancel.consumer_tag.len, (const char *)m.basic_cancel.consumer_tag.ptr);
        return;
    case AMQP_BASIC_ACK_ID:
        a->handlers->on_confirm(a, m.basic_ack.delivery_tag, m.basic_ack.multiple, true);
        return;
    case AMQP_BASIC_NACK_ID:
        a->handlers->on_confirm(a, m.basic_nack.delivery_tag, m.basic_nack.multiple, false);
        return;
    case AMQP_CHANNEL_OPEN_OK_ID:
        a->is_open = true;
        break;
    case AMQP_BASIC_DELIVER_ID:
    case AMQP_BASIC_GET_OK_ID:
    case AMQP_BASIC_RETURN_ID:
        a->expected = AMQP_CLIENT_AT_HEADER;
        break;
    default:
        break;
    }
    a->handlers->on_method(a, &m);
}

static void pass_on_body(struct amqp_client *a, struct span bytes)
{
    const struct amqp_client_piece piece = {bytes, a->body_at, a->body_size,
                                            a->body_at + bytes.len == a->body_size};
    a->body_at += bytes.len;
    a->expected = piece.is_last ? AMQP_CLIENT_AT_METHOD : AMQP_CLIENT_AT_BODY;
    a->handlers->on_body(a, &piece);
}

static void on_header(struct amqp_client *a, struct span payload)
{
    struct content_header header;
    if (a->expected != AMQP_CLIENT_AT_HEADER || content_header_read(payload, &header) != RC_OK) {
        load_socket_fail(a->socket, "a content header is out of place or does not decode");
        return;
    }
    a->expected = AMQP_CLIENT_AT_BODY;
    a->body_at = 0;
    a->body_size = header.body_size;
    if (header.body_size == 0) {
        pass_on_body(a, span_of(NULL, 0));
    }
}

static size_t read_frame(void *ctx, struct span input)
{
    struct amqp_client *a = ctx;
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    size_t used = 0;
    const enum rc rc = amqp_frame_read(input, AMQP_CLIENT_FRAME_MAX, &f, &used, &fault);
    if (rc == RC_MORE) {
        return 0;
    }
    if (rc != RC_OK) {
        load_socket_fail(a->socket, "the answer is not AMQP 0-9-1");
    } else if (f.type == AMQP_FRAME_METHOD) {
        on_method(a, f.payload);
    } else if (f.type == AMQP_FRAME_HEADER) {
        on_header(a, f.payload);
    } else if (f.type == AMQP_FRAME_BODY) {
        if (a->expected != AMQP_CLIENT_AT_BODY || f.payload.len > a->body_size - a->body_at) {
            load_socket_fail(a->socket, "a body frame is out of place");
        } else if (f.payload.len > 0) {
            pass_on_body(a, f.payload);
        }
    }
    return used;
}

void amqp_client_start(struct amqp_client *a, struct load_socket *socket,
                       const struct amqp_client_login *login, const struct amqp_client_handlers *handlers)
{
    *a = (struct amqp_client){
        .socket = socket, .handlers = handlers, .login = *login, .frame_max = AMQP_CLIENT_FRAME_MAX};
    socket->read_frame = read_frame;
    socket->ctx = a;
    buf_bytes(&socket->out, amqp_header_091, sizeof(amqp_header_091));
}

void amqp_client_publish(struct amqp_client *a, const struct amqp_basic_publish *method,
                         struct span properties, struct span body)
{
    amqp_send_basic_publish(&a->socket->out, AMQP_CLIENT_CHANNEL, method);
    content_frames_put(&a->socket->out, AMQP_CLIENT_CHANNEL, a->frame_max, properties, body);
}

void amqp_client_set_prefetch(struct amqp_client *a, uint16_t prefetch)
{
    amqp_send_basic_qos(&a->socket->out, AMQP_CLIENT_CHANNEL,
                        &(struct amqp_basic_qos){.prefetch_count = prefetch});
}

void amqp_client_ack(struct amqp_client *a, uint64_t tag, bool is_multiple)
{
    amqp_send_basic_ack(&a->socket->out, AMQP_CLIENT_CHANNEL, &(struct amqp_basic_ack){tag, is_multiple});
}

void amqp_client_close(struct amqp_client *a)
{
    amqp_send_connection_close(
        &a->socket->out, 0,
        &(struct amqp_connection_close){.reply_code = 200, .reply_text = span_str("done")});
}
