// SPDX-License-Identifier: Apache-2.0
// The messages of a node that was silent or stalled while a subscription changed its way.
//
// The change does not wait for that node, which may still have messages for the former way. They need only
// precede the later ones of their own publishers, and those come through the same node. So its flush is put
// off until it is heard again, or until one of its messages comes by another way. The former way then gets
// another backlog.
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
    add_ways(o, o->oldest_ways);
    add_ways(o, o->late_ways & ~o->oldest_ways);
    o->holds_direct = true;
    forget(o);
    mqtt_schedule(o->client);
}

void mqtt_late_watch(struct mqtt_outbox *o)
{
    const struct mqtt_client *c = o->client;
    if (o->late_ways == 0 || (c->request && c->request->open_ways != 0)) {
        return;
    }
    bool is_back = false;
    uint64_t node;
    for (uint32_t pos = 0; map_next(&o->late_nodes, &pos, &node, NULL);) {
        // One that has ended may have been back for a moment.
        is_back |= mqtt_node_is_awaited(c->service, (uint32_t)node, false) ||
                   mqtt_node_has_ended(c->service, (uint32_t)node);
    }
    if (is_back) {
        add_backlogs(o);
    } else if (o->late_ways != o->oldest_ways) {
        // The next message would be too late, because it could be counted into the first backlog.
        mqtt_schedule_at(o->client, mqtt_now_ns(c->service) + retry_longest_ns(RETRY_FAILED));
    }
}

// A node can reach the queue's leader before it reaches this one.
void mqtt_late_note_message(struct mqtt_outbox *o, enum mqtt_way way, uint32_t origin_node)
{
    mqtt_late_watch(o);
    if (o->entries_count == 0 && (o->late_ways & ~MQTT_WAY(way)) && map_get(&o->late_nodes, origin_node) &&
        mqtt_node_is_awaited(o->client->service, origin_node, true)) {
        o->awaits_silent = true;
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
