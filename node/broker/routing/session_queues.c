// SPDX-License-Identifier: Apache-2.0
// The two queues of an MQTT session are a pair (node/queue/queue_pair.h). They are known by their names.
#include "node/broker/routing/session_queues.h"
#include "node/broker/internal.h"
#include "node/queue/queue_pair.h"

// Returns NULL if there is none.
static const struct queue *other_queue_of(const struct queue *q)
{
    const struct span name = q->pub.name;
    uint8_t other[UINT8_MAX];
    if (!span_starts_with(name, MQTT_SESSION_QUEUE_PREFIX) || name.len > sizeof(other)) {
        return NULL;
    }
    const struct span suffix = span_of(name.ptr + name.len - strlen("qos0"), strlen("qos0"));
    const bool is_qos0 = span_equal(suffix, span_str("qos0"));
    if (!is_qos0 && !span_equal(suffix, span_str("qos1"))) {
        return NULL;
    }
    memcpy(other, name.ptr, name.len);
    other[name.len - 1] = is_qos0 ? '1' : '0';
    return vhost_queue(q->vhost, span_of(other, name.len));
}

void session_queues_note_binding(const struct binding *binding)
{
    const struct broker *b = binding->source->vhost->broker;
    if (!binding->is_to_queue || binding->is_waiting || b->is_closing) {
        return;
    }
    const struct queue *q = binding_queue(binding), *other = other_queue_of(q);
    if (!other || (q->visited == 0 && other->visited == 0) || queue_type_traits(q->pub.type)->has_driver ||
        queue_type_traits(other->pub.type)->has_driver) {
        return;
    }
    const struct queue_pair_member members[] = {{q->pub.target, q->visited != 0},
                                                {other->pub.target, other->visited != 0}};
    queue_pair_rebound(b->config.queues, members, b->version);
}
