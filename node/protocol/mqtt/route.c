// SPDX-License-Identifier: Apache-2.0
// Taking an MQTT message or a will to the exchange.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/protocol/mqtt/client.h"
#include "node/session/publisher_queue.h"

bool mqtt_may_publish(struct mqtt_service *s, struct broker_vhost *v, struct broker_caller user,
                      struct span topic)
{
    uint8_t key[MQTT_TOPIC_BYTES_MAX];
    const struct span exchange = span_str(s->settings.exchange);
    return v && broker_allowed(s->shared->broker, user, v, ACCESS_WRITE, SUBJECT_EXCHANGE, exchange) &&
           broker_topic_allowed(s->shared->broker, user, v, ACCESS_WRITE, exchange,
                                mqtt_key_of(topic, MQTT_KEY_PLAIN, key));
}

// A topic with a dot gets a second, hidden routing key in the form that the bindings of MQTT subscribers
// have.
enum rc mqtt_route(struct mqtt_service *s, struct publisher *p, const struct mqtt_message *m, bool may_wait,
                   struct publish_result *result)
{
    static const bool hidden[] = {false, true};
    uint8_t plain[MQTT_TOPIC_BYTES_MAX], escaped[MQTT_TOPIC_BYTES_MAX];
    struct span keys[2] = {mqtt_key_of(m->topic, MQTT_KEY_PLAIN, plain)};
    s->own_header.len = 0;
    mqtt_message_put_header(&s->own_header, m);
    const struct client_message in = {.exchange = span_str(s->settings.exchange),
                                      .routing_key = keys[0],
                                      .properties = buf_span(&s->own_header),
                                      .body = m->payload,
                                      .properties_max = s->properties_bytes_max};
    struct publication publication;
    struct session_error error;
    const bool is_prepared =
        publication_prepare_encoded(s->sessions, MESSAGE_MQTT, &in, &publication, &error);
    if (is_prepared && memchr(m->topic.ptr, '.', m->topic.len)) {
        keys[1] = mqtt_key_of(m->topic, MQTT_KEY_ESCAPED, escaped);
        publication.message.routing_keys = keys;
        publication.message.bcc = hidden;
        publication.message.routing_keys_count = 2;
    }
    struct publisher_route route;
    if (!is_prepared || publisher_route(p, &publication, &route, &error) != PUBLISH_OK) {
        log_warning("an MQTT message for the topic '%s' is refused: %s", escape_name(m->topic).text,
                    error.text);
        return RC_MALFORMED;
    }
    result->routed = route.count + route.replies;
    if (result->routed == 0 && may_wait && s->shared->is_current && !s->shared->is_current(s->shared->ctx)) {
        return RC_PENDING;
    }
    result->number = publisher_send(p, &route, &publication.message, NULL);
    return RC_OK;
}

// ---- wills ----

void mqtt_will_put(struct buf *to, uint32_t delay_s, struct span user, const struct mqtt_message *m)
{
    struct buf own_header = {0};
    mqtt_message_put_header(&own_header, m);
    buf_u32(to, delay_s);
    buf_str8(to, user);
    buf_str32(to, buf_span(&own_header));
    buf_str32(to, m->payload);
    buf_deinit(&own_header);
}

uint32_t mqtt_will_delay_s(struct span will)
{
    struct reader r = reader_of(will);
    return reader_u32(&r);
}

struct will_job {
    struct mqtt_service *service;
    struct buf bytes;  // The vhost (str8) and the will.
    struct span vhost;
    struct mqtt_message message;
};

static void route_will(void *ctx, const struct meta_result *retained)
{
    struct will_job *job = ctx;
    struct mqtt_service *s = job->service;
    if (retained && retained->rc != RC_OK) {
        log_warning("the MQTT will for the topic '%s' is not retained: %s",
                    escape_name(job->message.topic).text, rc_text(retained->rc));
    }
    struct publisher *p = publisher_create(s->sessions, &(struct publisher_config){.vhost = job->vhost});
    struct publish_result result;
    s->counters[MQTT_COUNT_WILLS] += mqtt_route(s, p, &job->message, false, &result) == RC_OK;
    publisher_destroy(p);
    buf_deinit(&job->bytes);
    free(job);
}

void mqtt_will_publish(struct mqtt_service *s, struct span vhost, struct span client_id, struct span will)
{
    struct will_job *job = mem_zalloc(sizeof(*job));
    job->service = s;
    buf_str8(&job->bytes, vhost);
    buf_span_bytes(&job->bytes, will);
    struct reader r = reader_of(buf_span(&job->bytes));
    job->vhost = reader_str8(&r);
    reader_u32(&r);
    char *id = mem_strndup(client_id.ptr, client_id.len);
    const struct broker_caller user = {.name = reader_str8(&r), .client_id = id};
    const struct span own_header = reader_str32(&r), payload = reader_str32(&r);
    struct broker_vhost *v = broker_vhost_find(s->shared->broker, vhost);
    const bool is_allowed = v && mqtt_message_read(own_header, payload, &job->message) &&
                            (user.name.len == 0 || mqtt_may_publish(s, v, user, job->message.topic));
    free(id);
    job->message.published_at_ms = mqtt_wall_ms(s);
    if (!is_allowed) {
        log_warning("the will of MQTT client '%s' is dropped, because its user may not publish it",
                    escape_name(client_id).text);
        buf_deinit(&job->bytes);
        free(job);
    } else if (!job->message.is_retained) {
        route_will(job, NULL);
    } else if (!mqtt_retain(s, vhost, &job->message, route_will, job)) {
        route_will(job, &(struct meta_result){.rc = RC_FULL});
    }
}
