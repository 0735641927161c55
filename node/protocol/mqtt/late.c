// SPDX-License-Identifier: Apache-2.0
// The messages of a node that was silent or stalled while a subscription changed its way.
//
// The change does not wait for that node, which may still have messages for the former way. They need only
// precede the later ones of their own publishers, and those come through the same node. So its flush is put
// off until it is heard again, or until one of its messages comes by another way. The former way then gets
// another backlog.
//
// A node whose metadata stands still answers a flush, but goes on routing as before. So it stays late, and
// each of its messages in another queue waits for a flush, until one shows that it has the change. Direct
// messages tell that themselves.
#include "node/protocol/mqtt/outbox.h"
#include "node/queue/queue_slow.h"

bool mqtt_node_is_awaited(const struct mqtt_service *s, uint32_t node, bool awaits_silent)
{
    struct queue_service *queues = s->shared->queues;
    if (queue_node_is_stalled(queues, node)) {
        return false;
    }
    return awaits_silent ? !queue_node_is_down(queues, node) : queue_node_is_heard(queues, node);
}

static void forget(struct mqtt_outbox *o)
{
    o->late_ways = o->oldest_ways = 0;
    map_deinit(&o->late_nodes);
    map_init_u64(&o->late_nodes);
}

// After several changes, a silent node still routes as before the first. So its ways go first, but a later
// change may have moved other topics.
void mqtt_late_note_flush(struct mqtt_outbox *o, unsigned changed_ways)
{
    if (o->late_ways == 0) {
        o->oldest_ways = changed_ways;
    }
    o->late_ways |= changed_ways;
    if (o->late_ways == 0 || map_count(&o->late_nodes) == 0) {
        forget(o);
    }
}

static void add_ways(struct mqtt_outbox *o, unsigned ways)
{
    for (enum mqtt_way way = 0; way < MQTT_WAYS; way++) {
        if (ways & MQTT_WAY(way)) {
            mqtt_backlog_add(o->client, way);
        }
    }
}

static void add_backlogs(struct mqtt_outbox *o)
{
    const uint64_t index = o->flush_index;  // A slow node might never reach the latest one.
    add_ways(o, o->oldest_ways);
    add_ways(o, o->late_ways & ~o->oldest_ways);
    o->flush_index = index;
    o->holds_direct = true;
    forget(o);
    mqtt_schedule(o->client);
}

static bool may_be_back(const struct mqtt_outbox *o, uint32_t node, bool is_request)
{
    const struct mqtt_service *s = o->client->service;
    if (!mqtt_node_is_awaited(s, node, false)) {
        return mqtt_node_has_ended(s, node);  // It may have been back for a moment.
    }
    const uint64_t lacked = mqtt_index_of(&o->late_nodes, node);
    return is_request || lacked == MQTT_NO_ANSWER || mqtt_index_of(&s->peers.indexes, node) >= lacked;
}

static void watch(struct mqtt_outbox *o, bool is_request)
{
    const struct mqtt_client *c = o->client;
    if (o->late_ways == 0 || (c->request && c->request->open_ways != 0)) {
        return;
    }
    bool is_back = false;
    uint64_t node;
    for (uint32_t pos = 0; map_next(&o->late_nodes, &pos, &node, NULL);) {
        is_back |= may_be_back(o, (uint32_t)node, is_request);
    }
    if (is_back) {
        add_backlogs(o);
    } else if (o->late_ways != o->oldest_ways) {
        // The next message would be too late, because it could be counted into the first backlog.
        mqtt_schedule_at(o->client, mqtt_now_ns(c->service) + retry_longest_ns(RETRY_FAILED));
    }
}

void mqtt_late_watch(struct mqtt_outbox *o)
{
    watch(o, false);
}

void mqtt_late_note_request(struct mqtt_outbox *o)
{
    watch(o, true);
}

// A node can reach the queue's leader before it reaches this one.
void mqtt_late_note_message(struct mqtt_outbox *o, enum mqtt_way way, uint32_t origin_node)
{
    mqtt_late_watch(o);
    if (o->checked_ways & MQTT_WAY(way)) {
        o->checked_ways &= ~MQTT_WAY(way);
        return;
    }
    if (o->entries_count == 0 && (o->late_ways & ~MQTT_WAY(way)) && map_get(&o->late_nodes, origin_node) &&
        mqtt_node_is_awaited(o->client->service, origin_node, true)) {
        o->awaits_silent = true;
        o->checked_ways |= MQTT_WAY(way);
        add_backlogs(o);
    }
}

static void put_ways(struct buf *to, unsigned ways)
{
    for (unsigned way = 0; way < MQTT_SESSION_QUEUES; way++) {
        if (ways & MQTT_WAY(way)) {
            mqtt_owed_put(
                to, &(struct mqtt_owed){.filter_hash = way, .until = UINT64_MAX, .fingerprint = UINT64_MAX});
        }
    }
}

// They are stored as backlogs without an end, so the next connection begins with a flush.
void mqtt_late_put(const struct mqtt_outbox *o, struct buf *to)
{
    put_ways(to, o->oldest_ways);
    put_ways(to, o->late_ways & ~o->oldest_ways);
}
