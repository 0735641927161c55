// SPDX-License-Identifier: Apache-2.0
// Channels whose complete message waits for a publish rate.
//
// The connection has one place in the rate's queue. Several of its channels can reach the rate together, with
// frames that have waited behind an operation, and they use that place in turn.
#include "node/protocol/amqp09/service.h"

bool channel_pay(struct channel *ch, uint64_t bytes)
{
    struct amqp09_client *c = ch->connection;
    assert(list_is_empty(&ch->throttled_link));
    if (!list_is_empty(&c->throttled) || !amqp09_readmit(c, ch) || !connection_pay(&c->conn, 1, bytes)) {
        list_add_tail(&c->throttled, &ch->throttled_link);
        return false;
    }
    if (ch->tx) {
        channel_tx_note_payment(ch, bytes);
    } else {
        publisher_note_payment(ch->publisher, bytes);
    }
    return true;
}

void channel_leave_rate(struct channel *ch)
{
    if (ch->connection->throttled.next == &ch->throttled_link) {
        connection_cancel_admission(&ch->connection->conn);
    }
    list_remove(&ch->throttled_link);
}

void amqp09_retry_throttled(struct connection *conn)
{
    struct list channels;
    list_init(&channels);
    list_splice(&channels, &amqp09_client_of(conn)->throttled);
    for (struct list *item; (item = list_pop(&channels));) {
        struct channel *ch = list_entry(item, struct channel, throttled_link);
        channel_publish_again(ch);
        if (channel_is_open(ch) && !ch->pending && list_is_empty(&ch->throttled_link)) {
            channel_go_on_later(ch);
        }
    }
}
