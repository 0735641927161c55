// SPDX-License-Identifier: Apache-2.0
// Transactions (data-plane §1.11): publishes and settles are kept until commit.
//
// Publishes are routed when they come; commit hands them to the sessions, then settles, then waits until
// every queue has said what became of them. It is not atomic across queues, as in RabbitMQ: one refused
// publish makes the commit fail with 406, the others stay. Rollback forgets the publishes and makes the
// settled deliveries unsettled again. An unroutable mandatory message is returned at commit.
#include "node/protocol/amqp09/reply.h"
#include "node/protocol/amqp09/service.h"
#include <stdlib.h>

struct transaction {
    struct buf messages;  // Encoded publishes, in order.
    uint64_t messages_count;
    struct unacked_entry *settles;
    enum queue_settle *hows;
    uint32_t settles_count, settles_cap;
    struct publisher_queue **queues;  // The routes of all messages, one after the other. Each entry is a hold.
    uint32_t queues_count, queues_cap;
    bool is_rejected;  // A queue has refused a message of the commit under way.
};

void channel_tx_free(struct channel *ch)
{
    struct transaction *tx = ch->tx;
    if (!tx) {
        return;
    }
    buf_deinit(&tx->messages);
    free(tx->settles);
    free(tx->hows);
    free(tx->queues);
    free(tx);
    ch->tx = NULL;
}

void channel_tx_counts(const struct channel *ch, uint64_t *publishes, uint64_t *acks)
{
    *publishes = ch->tx ? ch->tx->messages_count : 0;
    *acks = ch->tx ? ch->tx->settles_count : 0;
}

static void confirmed(void *ctx, uint64_t number, bool is_multiple, bool is_rejected);

void channel_tx_select(struct channel *ch)
{
    if (ch->is_confirming) {
        channel_fail(ch, REPLY_PRECONDITION_FAILED, AMQP_TX_SELECT_ID,
                     "cannot switch from confirm to tx mode");
        return;
    }
    if (!ch->tx) {
        ch->tx = mem_zalloc(sizeof(*ch->tx));
        publisher_confirm(ch->publisher, confirmed);
    }
    amqp_send_tx_select_ok(channel_out(ch), ch->number, &(struct amqp_tx_select_ok){});
    channel_out_done(ch);
}

static bool is_transactional(struct channel *ch, uint32_t method)
{
    if (!ch->tx) {
        channel_fail(ch, REPLY_PRECONDITION_FAILED, method, "channel is not transactional");
    }
    return ch->tx != NULL;
}

// ---- keeping ------------------------------------------------------------------------------------

void channel_tx_publish(struct channel *ch, const struct client_message *m, const struct publisher_route *route,
                        bool is_returned)
{
    struct transaction *tx = ch->tx;
    struct buf *b = &tx->messages;
    const size_t bytes = b->len + tx->queues_count * sizeof(struct publisher_queue *);
    if (bytes + m->properties.len + m->body.len > CHANNEL_TX_BYTES + channel_service(ch)->config.max_message_size) {
        channel_fail(ch, REPLY_PRECONDITION_FAILED, AMQP_BASIC_PUBLISH_ID,
                     "transaction of more than %u octets", CHANNEL_TX_BYTES);
        return;
    }
    if (tx->queues_count + route->count > tx->queues_cap) {
        tx->queues_cap = (tx->queues_count + route->count) * 2;
        tx->queues = mem_realloc(tx->queues, tx->queues_cap * sizeof(struct publisher_queue *));
    }
    for (uint32_t i = 0; i < route->count; i++) {
        route->queues[i]->holds++;
        tx->queues[tx->queues_count++] = route->queues[i];
    }
    tx->messages_count++;
    buf_u32(b, route->count);
    buf_u32(b, route->replies);
    buf_u32(b, route->delaying);
    buf_u64(b, (uint64_t)route->delay_ms);
    buf_u8(b, is_returned);
    buf_str32(b, m->exchange);
    buf_str32(b, m->routing_key);
    buf_str32(b, m->properties);
    buf_str32(b, m->body);
    buf_str32(b, m->reply_address);
}

void channel_tx_settle(struct channel *ch, const struct unacked_entry *e, enum queue_settle how)
{
    struct transaction *tx = ch->tx;
    if (tx->settles_count == tx->settles_cap) {
        tx->settles_cap = tx->settles_cap == 0 ? 16 : tx->settles_cap * 2;
        tx->settles = mem_realloc(tx->settles, tx->settles_cap * sizeof(*tx->settles));
        tx->hows = mem_realloc(tx->hows, tx->settles_cap * sizeof(*tx->hows));
    }
    tx->settles[tx->settles_count] = *e;
    tx->hows[tx->settles_count++] = how;
}

// ---- commit -------------------------------------------------------------------------------------

// Publishes or returns the next kept message. `route` moves on to its queues.
static void publish_next(struct channel *ch, struct reader *r, struct publisher_route *route)
{
    route->queues += route->count;
    route->count = reader_u32(r);
    route->replies = reader_u32(r);
    route->delaying = reader_u32(r);
    route->delay_ms = (int64_t)reader_u64(r);
    const bool is_returned = reader_u8(r) != 0;
    struct client_message in = {0};
    in.exchange = reader_str32(r);
    in.routing_key = reader_str32(r);
    in.properties = reader_str32(r);
    in.body = reader_str32(r);
    in.reply_address = reader_str32(r);
    struct publication m;
    struct session_error error;
    const bool is_valid = publication_prepare(ch->connection->session.service, &in, &m, &error);
    assert(is_valid && !r->is_bad);  // It was checked when it came.
    if (is_returned) {
        channel_return(ch, in.exchange, in.routing_key, m.message.header, in.body);
    } else {
        publisher_send(ch->publisher, route, &m.message, NULL);
    }
}

// False: a queue is gone (the connection has failed).
static bool publish_kept(struct channel *ch)
{
    struct transaction *tx = ch->tx;
    for (uint32_t i = 0; i < tx->queues_count; i++) {
        if (!publisher_queue_is_open(tx->queues[i])) {
            channel_fail(ch, REPLY_RESOURCE_ERROR, AMQP_TX_COMMIT_ID, "a queue of the transaction is gone");
            return false;
        }
    }
    struct reader r = reader_of(buf_span(&tx->messages));
    struct publisher_route route = {.queues = tx->queues};
    while (reader_left(&r) > 0) {
        publish_next(ch, &r, &route);
    }
    return true;
}

static void forget(struct transaction *tx)
{
    for (uint32_t i = 0; i < tx->queues_count; i++) {
        publisher_queue_release(tx->queues[i], 1);
    }
    tx->queues_count = 0;
    tx->messages.len = 0;
    buf_shrink(&tx->messages, 0);
    tx->messages_count = 0;
    tx->settles_count = 0;
}

static void committed(struct channel *ch, struct operation *op)
{
    struct transaction *tx = ch->tx;
    bool is_rejected = tx->is_rejected;
    tx->is_rejected = false;
    if (is_rejected) {
        channel_fail(ch, REPLY_PRECONDITION_FAILED, AMQP_TX_COMMIT_ID, "partial tx completion");
        return;
    }
    amqp_send_tx_commit_ok(channel_out(ch), ch->number, &(struct amqp_tx_commit_ok){});
    channel_out_done(ch);
    operation_end(op);
}

void channel_tx_commit(struct channel *ch)
{
    struct transaction *tx = ch->tx;
    if (!is_transactional(ch, AMQP_TX_COMMIT_ID) || !publish_kept(ch)) {
        return;
    }
    channel_settle_entries(ch, tx->settles, tx->hows, tx->settles_count);
    forget(tx);
    struct operation *op = operation_start(ch, AMQP_TX_COMMIT_ID);
    if (publisher_unconfirmed(ch->publisher) == 0) {
        committed(ch, op);
    }
}

static void confirmed(void *ctx, uint64_t number, bool is_multiple, bool is_rejected)
{
    struct channel *ch = ctx;
    (void)number;
    (void)is_multiple;
    ch->tx->is_rejected |= is_rejected;
    struct operation *op = channel_operation(ch, AMQP_TX_COMMIT_ID);
    if (op && publisher_unconfirmed(ch->publisher) == 0) {
        committed(ch, op);
    }
}

void channel_tx_rollback(struct channel *ch)
{
    struct transaction *tx = ch->tx;
    if (!is_transactional(ch, AMQP_TX_ROLLBACK_ID)) {
        return;
    }
    if (tx->settles_count > 0) {
        unacked_put_back(&ch->unacked, tx->settles, tx->settles_count);
    }
    forget(tx);
    amqp_send_tx_rollback_ok(channel_out(ch), ch->number, &(struct amqp_tx_rollback_ok){});
    channel_out_done(ch);
}
