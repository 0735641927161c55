// SPDX-License-Identifier: Apache-2.0
// What there is, for list_connections, list_channels and list_consumers.
#include "node/protocol/amqp09/service.h"

void connection_describe(const struct session *session, struct session_details *out)
{
    const struct connection *c = container_of(session, struct connection, session);
    *out = (struct session_details){
        .state = connection_state_name(c),
        .channels = map_count(&c->channels),
        .channel_max = c->channel_max,
        .frame_max = c->frame_max,
        .heartbeat_s = c->heartbeat_s,
        .recv_oct = c->recv_oct,
        .recv_cnt = c->recv_cnt,
        .send_oct = c->send_oct,
        .send_cnt = c->send_cnt,
        .send_pend = connection_output_waiting(c),
        .client_properties = buf_span(&c->client_properties),
        .client_name = c->client_name,
    };
}

static void channel_describe(const struct channel *ch, struct amqp09_channel_info *i)
{
    const struct connection *c = ch->connection;
    *i = (struct amqp09_channel_info){
        .session = &c->session,
        .counters = ch->counters,
        .connection_id = c->session.id,
        .connection_name = span_str(c->session.name),
        .user = c->session.user_name,
        .vhost = c->session.vhost_name,
        .number = ch->number,
        .is_transactional = ch->tx != NULL,
        .is_confirm = ch->is_confirming,
        .consumer_count = map_count(&ch->consumers) + (ch->reply != NULL),
        .prefetch_count = ch->prefetch,
        .messages_unacknowledged = ch->unacked.count,
        .messages_unconfirmed = ch->is_confirming && ch->publisher ? publisher_unconfirmed(ch->publisher) : 0,
        .state = !channel_is_open(ch)         ? "closing"
                 : c->pauses || c->throttles  ? "flow"
                                              : "running",
    };
    i->counters.confirmed = ch->is_confirming ? ch->numbered - i->messages_unconfirmed : 0;
    channel_tx_counts(ch, &i->messages_uncommitted, &i->acks_uncommitted);
}

void amqp09_channels_each(struct amqp09 *s, amqp09_channel_fn *each, void *ctx)
{
    list_each(item, &s->connections)
    {
        struct connection *c = list_entry(item, struct connection, link);
        list_each(child, &c->channel_list)
        {
            struct amqp09_channel_info info;
            channel_describe(list_entry(child, struct channel, link), &info);
            each(ctx, &info);
        }
    }
}

static void consumers_of(const struct channel *ch, amqp09_consumer_fn *each, void *ctx)
{
    struct amqp09_channel_info channel;
    channel_describe(ch, &channel);
    uint32_t pos = 0;
    const struct consumer *k;
    while ((k = map_next(&ch->consumers, &pos, NULL, NULL))) {
        struct amqp09_consumer_info info = {
            .channel = &channel,
            .queue_name = k->queue->base.name,
            .consumer_tag = k->tag,
            .group = k->queue->base.group,
            .session = k->queue->base.session,
            .is_ack_required = !k->is_no_ack,
            .is_exclusive = k->is_exclusive,
            .prefetch_count = k->prefetch,
            .arguments = k->arguments,
        };
        each(ctx, &info);
    }
}

void amqp09_consumers_each(struct amqp09 *s, amqp09_consumer_fn *each, void *ctx)
{
    list_each(item, &s->connections)
    {
        struct connection *c = list_entry(item, struct connection, link);
        list_each(child, &c->channel_list)
        {
            consumers_of(list_entry(child, struct channel, link), each, ctx);
        }
    }
}
