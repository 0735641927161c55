// SPDX-License-Identifier: Apache-2.0
// Channels whose complete message waits for a publish rate.
//
// The connection has one place in the rate's queue. Several of its channels can reach the rate together, with
// frames that have waited behind an operation, and they use that place in turn.
#include "node/protocol/amqp09/service.h"

bool channel_may_use_rate(struct channel *ch)
{
    assert(list_is_empty(&ch->throttled_link));
    return list_is_empty(&ch->connection->throttled) && amqp09_readmit(ch->connection, ch);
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
