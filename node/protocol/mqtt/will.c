// SPDX-License-Identifier: Apache-2.0
// Wills: their stored form, and publishing them when their client is gone. Like any other message, a will
// waits while there is a resource alarm.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/protocol/mqtt/client.h"

enum { WILLS_PER_TURN = 256 };

struct will_job {
    struct list link;  // mqtt_service.wills
    struct mqtt_service *service;
    struct buf bytes;  // What the spans point into.
    struct span vhost, client_id, user;
    struct mqtt_message message;
};

static void job_free(struct will_job *job)
{
    budget_release(job->service->shared->budget, BUDGET_ROUTES, sizeof(*job) + job->bytes.len);
    buf_deinit(&job->bytes);
    free(job);
}

static void drop(struct will_job *job, const char *why)
{
    log_warning("the will of MQTT client '%s' is dropped: %s", escape_name(job->client_id).text, why);
    job_free(job);
}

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
    struct session_error error;
    const enum rc rc = mqtt_route(s, p, &job->message, false, &result, &error);
    publisher_destroy(p);
    if (rc == RC_OK) {
        s->counters[MQTT_COUNT_WILLS]++;
        job_free(job);
    } else {
        drop(job, error.text);
    }
}

// The broker publishes the will in its own name, so the checks of a client's publisher are made here.
static void publish(struct will_job *job)
{
    struct mqtt_service *s = job->service;
    struct broker_vhost *v = broker_vhost_find(s->shared->broker, job->vhost);
    const struct broker_caller user = {.name = job->user, .client_id = (const char *)job->client_id.ptr};
    job->message.published_at_ms = mqtt_wall_ms(s);
    if (!mqtt_exchange_takes_messages(s, v)) {
        drop(job, "mqtt.exchange does not exist or is internal");
    } else if (user.name.len > 0 && !mqtt_may_publish(s, v, user, job->message.topic)) {
        drop(job, "its user may not publish it");
    } else if (!job->message.is_retained) {
        route_will(job, NULL);
    } else if (!mqtt_retain(s, job->vhost, &job->message, route_will, job)) {
        route_will(job, &(struct meta_result){.rc = RC_FULL});
    }
}

void mqtt_will_publish(struct mqtt_service *s, struct span vhost, struct span client_id, struct span will)
{
    struct will_job *job = mem_zalloc(sizeof(*job));
    job->service = s;
    buf_str8(&job->bytes, vhost);
    buf_str16(&job->bytes, client_id);
    buf_u8(&job->bytes, '\0');
    buf_span_bytes(&job->bytes, will);
    struct reader r = reader_of(buf_span(&job->bytes));
    job->vhost = reader_str8(&r);
    job->client_id = reader_str16(&r);
    reader_u8(&r);
    budget_charge(s->shared->budget, BUDGET_ROUTES, sizeof(*job) + job->bytes.len);
    const bool is_alarmed = session_service_alarms(s->sessions) != 0;
    if (!mqtt_will_read(reader_span(&r, reader_left(&r)), &job->user, &job->message)) {
        drop(job, "it is damaged");
    } else if (is_alarmed && budget_is_spent(s->shared->budget, BUDGET_ROUTES)) {
        drop(job, "there is a resource alarm, and no memory for it to wait in");
    } else if (is_alarmed || !list_is_empty(&s->wills)) {
        list_add_tail(&s->wills, &job->link);
    } else {
        publish(job);
    }
}

bool mqtt_wills_are_ready(const struct mqtt_service *s)
{
    return !list_is_empty(&s->wills) && session_service_alarms(s->sessions) == 0;
}

void mqtt_wills_turn(struct mqtt_service *s)
{
    for (int i = 0; i < WILLS_PER_TURN && mqtt_wills_are_ready(s); i++) {
        publish(list_entry(list_pop(&s->wills), struct will_job, link));
    }
}
