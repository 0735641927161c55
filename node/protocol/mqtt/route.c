// SPDX-License-Identifier: Apache-2.0
// Taking an MQTT message to the exchange.
#include "node/protocol/mqtt/client.h"
#include "node/session/publisher_queue.h"

#define CLIENT_ID_ANNOTATION "x-opt-mqtt-client-id"

bool mqtt_exchange_takes_messages(const struct mqtt_service *s, struct broker_vhost *v)
{
    const struct broker_exchange *x = v ? broker_exchange_find(v, span_str(s->settings.exchange)) : NULL;
    return x && !x->is_internal;
}

// A user property becomes a header or an annotation in the other protocols. The client cannot forge it.
struct span mqtt_annotate(struct mqtt_service *s, struct span properties, const char *client_id)
{
    if (!s->settings.adds_client_id) {
        return properties;
    }
    const struct mqtt_property own = {
        .id = MQTT_USER_PROPERTY, .bytes = span_str(CLIENT_ID_ANNOTATION), .value = span_str(client_id)};
    struct buf *annotated = &s->annotated_properties;
    annotated->len = 0;
    struct reader r = reader_of(properties);
    for (struct mqtt_property p; mqtt_property_next(&r, &p);) {
        if (p.id != own.id || !span_equal(p.bytes, own.bytes)) {
            mqtt_property_put(annotated, &p);
        }
    }
    mqtt_property_put(annotated, &own);
    return buf_span(annotated);
}

// A topic with a dot gets a second, hidden routing key in the form that the bindings of MQTT subscribers
// have. A message is routed by its whole keys, and stored with as much of them as AMQP 0-9-1 can carry.
enum rc mqtt_route(struct mqtt_service *s, struct publisher *p, const struct mqtt_message *m, bool may_wait,
                   struct publish_result *result, struct session_error *error)
{
    static const bool hidden[] = {false, true};
    struct mqtt_key_storage plain, escaped;
    struct span keys[2] = {mqtt_routing_key(s, m->topic, MQTT_KEY_PLAIN, &plain)};
    keys[1] = memchr(m->topic.ptr, '.', m->topic.len)
                  ? mqtt_routing_key(s, m->topic, MQTT_KEY_ESCAPED, &escaped)
                  : keys[0];
    s->own_header.len = 0;
    mqtt_message_put_header(&s->own_header, m);
    const struct client_message in = {.exchange = span_str(s->settings.exchange),
                                      .routing_key = mqtt_key_cut(keys[0]),
                                      .properties = buf_span(&s->own_header),
                                      .body = m->payload,
                                      .properties_max = s->properties_bytes_max};
    struct publication publication;
    if (!publication_prepare_encoded(s->sessions, MESSAGE_MQTT, &in, &publication, error)) {
        return RC_MALFORMED;
    }
    publication.message.routing_keys = keys;
    if (keys[1].ptr != keys[0].ptr && !span_equal(keys[0], keys[1])) {
        publication.message.bcc = hidden;
        publication.message.routing_keys_count = 2;
    }
    struct publisher_route route;
    if (publisher_route(p, &publication, &route, error) != PUBLISH_OK) {
        return RC_DENIED;
    }
    result->routed = publisher_route_destinations(&route);
    if (result->routed == 0 && may_wait && s->shared->is_current && !s->shared->is_current(s->shared->ctx)) {
        return RC_PENDING;
    }
    keys[0] = in.routing_key;
    keys[1] = mqtt_key_cut(keys[1]);
    result->number = publisher_send(p, &route, &publication.message, NULL);
    return RC_OK;
}
