// SPDX-License-Identifier: Apache-2.0
// A purge over AMQP 0-9-1. Unlike the command, it answers how many messages it has removed, and so excuses
// no more than that.
#include "proto/amqp09/frame.h"
#include "proto/amqp09/method.h"
#include "tests/sim/clients/run.h"

enum { CHANNEL = 1, FRAME_MAX = 8192 };
#define PATIENCE_NS (5 * SIM_S)

static void hang_up(struct removal *r, uint64_t linger_ns)
{
    world_socket_reset(r->socket);
    r->socket = NULL;
    ledger_end_removal(r, linger_ns);
}

static void give_up(struct removal *r)
{
    hang_up(r, r->messages_max > 0 ? RUN_UNKNOWN_OUTCOME_NS : 0);
}

static void on_method(struct removal *r, const struct amqp_method *m, struct buf *out)
{
    static const char LOGIN[] = "\0" USER_APP "\0" PASSWORD;
    switch (m->id) {
    case AMQP_CONNECTION_START_ID:
        amqp_send_connection_start_ok(
            out, 0,
            &(struct amqp_connection_start_ok){.mechanism = span_str("PLAIN"),
                                               .response = span_of(LOGIN, sizeof(LOGIN) - 1),
                                               .locale = span_str("en_US")});
        break;
    case AMQP_CONNECTION_TUNE_ID:
        amqp_send_connection_tune_ok(
            out, 0, &(struct amqp_connection_tune_ok){.channel_max = CHANNEL, .frame_max = FRAME_MAX});
        amqp_send_connection_open(out, 0,
                                  &(struct amqp_connection_open){.virtual_host = span_str(r->sink->vhost)});
        break;
    case AMQP_CONNECTION_OPEN_OK_ID:
        amqp_send_channel_open(out, CHANNEL, &(struct amqp_channel_open){0});
        break;
    case AMQP_CHANNEL_OPEN_OK_ID:
        sim_log(r->run->sim, "operator: purges %s", r->sink->name);
        r->messages_max = UINT32_MAX;
        amqp_send_queue_purge(out, CHANNEL, &(struct amqp_queue_purge){.queue = span_str(r->sink->name)});
        break;
    case AMQP_QUEUE_PURGE_OK_ID:
        r->messages_max = m->queue_purge_ok.message_count;
        sim_log(r->run->sim, "operator: has purged %u messages from %s", r->messages_max, r->sink->name);
        world_count(r->run->world, "counted_purges", 1);
        hang_up(r, 0);
        break;
    default:
        give_up(r);
    }
}

static void on_received(void *ctx, struct span bytes)
{
    struct removal *r = ctx;
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    struct amqp_method m;
    struct buf out = {0};
    size_t size;
    buf_span_bytes(&r->input, bytes);
    while (r->socket && amqp_frame_read(buf_span(&r->input), FRAME_MAX, &f, &size, &fault) == RC_OK) {
        if (f.type == AMQP_FRAME_METHOD && amqp_method_read(f.payload, &m) == RC_OK) {
            on_method(r, &m, &out);
        }
        buf_consume(&r->input, size);
    }
    if (r->socket && out.len > 0) {
        world_socket_send(r->socket, buf_span(&out));
    }
    buf_deinit(&out);
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    give_up(ctx);
}

static void on_overdue(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    struct removal *r = arg;
    if (r->socket) {
        give_up(r);
    }
}

void operator_purge_and_count(struct removal *r)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    struct world *w = r->run->world;
    r->messages_max = 0;
    r->socket = world_connect(w, world_any_node(w), WORLD_AMQP, &HANDLER, r);
    world_socket_send(r->socket, span_of(amqp_header_091, AMQP_HEADER_BYTES));
    sim_at(r->run->sim, PATIENCE_NS, on_overdue, r, 0);
}
