// SPDX-License-Identifier: Apache-2.0
// The AMQP 0-9-1 client. Each connection uses one channel and the default exchange.
#include "node/perf/perf.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/method.h"
#include "proto/amqp09/table.h"
#include <stdlib.h>

enum { CHANNEL = 1, FRAME_MAX = 131072 };

static void log_in(struct perf_client *c)
{
    buf_bytes(&c->out, amqp_header_091, sizeof(amqp_header_091));
    perf_await(c, AMQP_CONNECTION_START_ID);
    struct buf properties = {0}, response = {0};
    table_put_text(&properties, "product", "warren-perf");
    const size_t at = table_begin_table(&properties, "capabilities");
    table_put_bool(&properties, "authentication_failure_close", true);
    table_put_bool(&properties, "consumer_cancel_notify", true);
    table_end(&properties, at);
    buf_printf(&response, "%c%s%c%s", 0, c->uri->user, 0, c->uri->password);
    amqp_send_connection_start_ok(&c->out, 0,
                                  &(struct amqp_connection_start_ok){buf_span(&properties), span_str("PLAIN"),
                                                                     buf_span(&response), span_str("en_US")});
    buf_deinit(&properties);
    buf_deinit(&response);
    perf_await(c, AMQP_CONNECTION_TUNE_ID);
    amqp_send_connection_tune_ok(&c->out, 0, &(struct amqp_connection_tune_ok){CHANNEL, c->frame_max, 0});
    amqp_send_connection_open(&c->out, 0,
                              &(struct amqp_connection_open){.virtual_host = span_str(c->uri->vhost)});
    perf_await(c, AMQP_CONNECTION_OPEN_OK_ID);
    amqp_send_channel_open(&c->out, CHANNEL, &(struct amqp_channel_open){0});
    perf_await(c, AMQP_CHANNEL_OPEN_OK_ID);
}

static void acknowledge(struct perf_client *c)
{
    amqp_send_basic_ack(&c->out, CHANNEL, &(struct amqp_basic_ack){c->tag, c->unacked > 1});
    c->unacked = 0;
}

static void log_out(struct perf_client *c)
{
    if (c->unacked > 0) {
        acknowledge(c);
    }
    amqp_send_connection_close(&c->out, 0, &(struct amqp_connection_close){.reply_code = 200});
    perf_await(c, AMQP_CONNECTION_CLOSE_OK_ID);
}

static void put_argument(struct buf *table, const struct perf_argument *a)
{
    char *end = NULL;
    const long long number = strtoll(a->value, &end, 10);
    if (*a->value && !*end) {
        table_put_i64(table, a->key, number);
    } else if (strcmp(a->value, "true") == 0 || strcmp(a->value, "false") == 0) {
        table_put_bool(table, a->key, a->value[0] == 't');
    } else {
        table_put_text(table, a->key, a->value);
    }
}

static void declare(struct perf_client *c, const char *queue)
{
    const struct perf_options *o = c->run->options;
    struct buf table = {0};
    table_put_text(&table, "x-queue-type", o->queue_type);
    for (uint32_t i = 0; i < o->arguments_count; i++) {
        put_argument(&table, &o->arguments[i]);
    }
    amqp_send_queue_declare(&c->out, CHANNEL,
                            &(struct amqp_queue_declare){
                                .queue = span_str(queue), .durable = true, .arguments = buf_span(&table)});
    buf_deinit(&table);
    perf_await(c, AMQP_QUEUE_DECLARE_OK_ID);
}

static void remove_queue(struct perf_client *c, const char *queue)
{
    amqp_send_queue_delete(&c->out, CHANNEL, &(struct amqp_queue_delete){.queue = span_str(queue)});
    perf_await(c, AMQP_QUEUE_DELETE_OK_ID);
}

static void start(struct perf_client *c)
{
    const struct perf_options *o = c->run->options;
    // Messages for a queue that this node does not know would be dropped, and confirmed very quickly.
    amqp_send_queue_declare(&c->out, CHANNEL,
                            &(struct amqp_queue_declare){.queue = span_str(c->queue), .passive = true});
    perf_await(c, AMQP_QUEUE_DECLARE_OK_ID);
    if (c->is_producer) {
        if (o->confirm) {
            amqp_send_confirm_select(&c->out, CHANNEL, &(struct amqp_confirm_select){0});
            perf_await(c, AMQP_CONFIRM_SELECT_OK_ID);
        }
        return;
    }
    amqp_send_basic_qos(&c->out, CHANNEL, &(struct amqp_basic_qos){.prefetch_count = (uint16_t)o->prefetch});
    struct buf table = {0};
    if (o->offset) {
        table_put_text(&table, "x-stream-offset", o->offset);
    }
    amqp_send_basic_consume(&c->out, CHANNEL,
                            &(struct amqp_basic_consume){.queue = span_str(c->queue),
                                                         .no_ack = o->is_autoack,
                                                         .arguments = buf_span(&table)});
    buf_deinit(&table);
    perf_await(c, AMQP_BASIC_CONSUME_OK_ID);
}

static void publish(struct perf_client *c, uint64_t count)
{
    const uint8_t properties[] = {PROPERTY_DELIVERY_MODE >> 8, 0, c->run->options->is_persistent ? 2 : 1};
    amqp_send_basic_publish(&c->out, CHANNEL,
                            &(struct amqp_basic_publish){.routing_key = span_str(c->queue)});
    content_frames_put(&c->out, CHANNEL, c->frame_max, span_of(properties, sizeof(properties)),
                       buf_span(&c->run->body));
    perf_sent(c);
    (void)count;
}

static void on_confirm(struct perf_client *c, uint64_t tag, bool is_multiple, bool is_accepted)
{
    for (uint64_t number = is_multiple ? c->first_unconfirmed : tag - 1; number < tag; number++) {
        perf_confirmed(c, number, is_accepted);
    }
}

static _Noreturn void on_close(struct perf_client *c, uint16_t code, struct span text)
{
    perf_fail(c, "%u %.*s", code, (int)text.len, (const char *)text.ptr);
}

static void on_method(struct perf_client *c, struct span payload)
{
    struct amqp_method m;
    if (amqp_method_read(payload, &m) != RC_OK) {
        perf_fail(c, "a method does not decode");
    }
    c->awaited = m.id == c->awaited ? 0 : c->awaited;
    switch (m.id) {
    case AMQP_BASIC_DELIVER_ID:
        c->is_body_begun = perf_has_received_all(c);  // Then it is neither counted nor acknowledged.
        c->tag = c->is_body_begun ? c->tag : m.basic_deliver.delivery_tag;
        break;
    case AMQP_BASIC_ACK_ID:
        on_confirm(c, m.basic_ack.delivery_tag, m.basic_ack.multiple, true);
        break;
    case AMQP_BASIC_NACK_ID:
        on_confirm(c, m.basic_nack.delivery_tag, m.basic_nack.multiple, false);
        break;
    case AMQP_CONNECTION_TUNE_ID:
        c->frame_max = m.connection_tune.frame_max;
        c->frame_max = c->frame_max == 0 || c->frame_max > FRAME_MAX ? FRAME_MAX : c->frame_max;
        break;
    case AMQP_CONNECTION_CLOSE_ID:
        on_close(c, m.connection_close.reply_code, m.connection_close.reply_text);
    case AMQP_CHANNEL_CLOSE_ID:
        on_close(c, m.channel_close.reply_code, m.channel_close.reply_text);
    case AMQP_BASIC_CANCEL_ID:
        perf_fail(c, "the broker cancelled the consumer of %s", c->queue);
    default:
        break;
    }
}

// A message counts as received with its first body frame.
static void on_body(struct perf_client *c, struct span bytes)
{
    const struct perf_options *o = c->run->options;
    if (c->is_body_begun) {
        return;
    }
    c->is_body_begun = true;
    perf_received(c, bytes);
    if (!o->is_autoack && ++c->unacked >= o->ack_every) {
        acknowledge(c);
    }
}

static size_t read_frame(struct perf_client *c, struct span input)
{
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    struct content_header header;
    size_t used = 0;
    const enum rc rc = amqp_frame_read(input, FRAME_MAX, &f, &used, &fault);
    if (rc == RC_MORE) {
        return 0;
    }
    if (rc != RC_OK) {
        perf_fail(c, "the answer is not AMQP 0-9-1");
    }
    if (f.type == AMQP_FRAME_METHOD) {
        on_method(c, f.payload);
    } else if (f.type == AMQP_FRAME_BODY) {
        on_body(c, f.payload);
    } else if (f.type == AMQP_FRAME_HEADER && content_header_read(f.payload, &header) == RC_OK &&
               header.body_size == 0) {
        on_body(c, span_of(NULL, 0));
    }
    return used;
}

const struct perf_protocol perf_amqp = {.scheme = "amqp",
                                        .default_port = "5672",
                                        .tls_scheme = "amqps",
                                        .default_tls_port = "5671",
                                        .log_in = log_in,
                                        .declare = declare,
                                        .remove = remove_queue,
                                        .start = start,
                                        .log_out = log_out,
                                        .publish = publish,
                                        .read_frame = read_frame};
