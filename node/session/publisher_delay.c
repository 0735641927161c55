// SPDX-License-Identifier: Apache-2.0
// The headers x-delay and x-opt-delivery-time (docs/reference/delayed-messages.md). Each counts only if the
// route has a queue that acts on it.
#include "node/base/cluster_time.h"
#include "node/base/reply_code.h"
#include "node/message/delivery_time.h"
#include "node/session/publisher_parts.h"
#include "node/session/session.h"
#include "proto/amqp09/table.h"

static const char *const DELAY_HEADER = "x-delay";
static const int64_t DELAY_MAX_MS = 315360000000;  // Ten years, as for a TTL.

// Whether the message is a dead letter, or comes from a link of Warren or RabbitMQ, which both name their
// connections so. Its publisher could not be told of a refusal, and the link would try again for ever.
static bool is_passed_on(const struct publication *m, const struct session *session)
{
    struct session_details d = {0};
    if (session) {
        session_describe(session, &d);
    }
    const struct span name = d.client_name.len > 0 ? d.client_name : d.container_id;
    return m->message.annotations.len > 0 || span_starts_with(name, "Shovel ") ||
           span_starts_with(name, "Federation link");
}

static bool refuse_value(const struct table_value *v, struct session_error *error)
{
    struct buf text = {0};
    table_value_print(v, &text);
    session_refuse(error, REPLY_PRECONDITION_FAILED,
                   "invalid header '%s': expected a number of milliseconds up to %lld, got %.*s",
                   DELAY_HEADER, (long long)DELAY_MAX_MS, text.len < 64 ? (int)text.len : 64,
                   (const char *)text.ptr);
    buf_deinit(&text);
    return false;
}

static bool refuse_queue(const struct publisher_queue *q, const char *header, struct session_error *error)
{
    const struct queue_traits *traits = queue_type_traits(q->type);
    return session_refuse(error, REPLY_PRECONDITION_FAILED,
                          "cannot delay a message for %s '%.*s': %s do not support '%s'", traits->name,
                          SPAN_TEXT(q->name), traits->plural, header);
}

bool publisher_find_delay(const struct publication *m, const struct session *session,
                          struct publisher_route *route, struct session_error *error)
{
    struct table_value v;
    int64_t delay = 0;
    if (!table_find(m->headers, DELAY_HEADER, &v)) {
        return true;
    }
    // Nobody could be told that a dead letter was refused, so it goes on without a delay that it cannot have.
    const bool is_dead_letter = m->message.annotations.len > 0;
    if (!message_read_ms(&v, &delay) || delay > DELAY_MAX_MS) {
        return is_passed_on(m, session) || refuse_value(&v, error);
    }
    for (uint32_t i = route->count - route->delaying; delay > 0 && !is_dead_letter && i < route->count; i++) {
        if (!queue_type_traits(route->queues[i]->type)->has_delays) {
            return refuse_queue(route->queues[i], DELAY_HEADER, error);
        }
    }
    route->delay_ms = delay;
    return true;
}

// JMS promises that no message is delivered before its time.
static bool check_jms_delay(const struct publisher_route *route, struct session_error *error)
{
    for (uint32_t i = 0; i < route->count; i++) {
        if (!queue_type_traits(route->queues[i]->type)->has_delays) {
            return refuse_queue(route->queues[i], MESSAGE_DELIVERY_TIME, error);
        }
    }
    if (route->replies > 0) {
        return session_refuse(error, REPLY_PRECONDITION_FAILED, "cannot delay a direct reply by '%s'",
                              MESSAGE_DELIVERY_TIME);
    }
    return true;
}

bool publisher_check_delivery_time(const struct publication *m, const struct session *session,
                                   const struct publisher_route *route, struct session_error *error)
{
    if (m->headers.len == 0) {
        return true;
    }
    int64_t time_ms;
    const bool is_valid = message_read_delivery_time(m->message.header, m->message.body, &time_ms);
    if ((is_valid && time_ms == 0) || is_passed_on(m, session)) {
        return true;
    }
    if (is_valid) {
        const bool is_jms_delay = session && message_is_from_jms(m->message.header) &&
                                  time_ms > cluster_time_ms(session->service->config.clock);
        return !is_jms_delay || check_jms_delay(route, error);
    }
    for (uint32_t i = 0; i < route->count; i++) {
        if (queue_type_traits(route->queues[i]->type)->has_delivery_times) {
            return session_refuse(error, REPLY_PRECONDITION_FAILED,
                                  "invalid '%s' for queue '%.*s': expected a timestamp or a number of "
                                  "milliseconds since 1970",
                                  MESSAGE_DELIVERY_TIME, SPAN_TEXT(route->queues[i]->name));
        }
    }
    return true;
}

// A negative x-delay tells consumers that the message was delayed, and keeps it from being delayed again.
void publisher_mark_delayed(struct queue_publish *m, int64_t delay_ms, struct buf *properties)
{
    const struct span headers = message_headers_of(m->header);
    struct span key;
    struct buf table = {0};
    struct table_value v;
    for (struct table_reader entries = table_reader_of(headers); table_next(&entries, &key, &v);) {
        if (span_equal(key, span_str(DELAY_HEADER))) {
            const bool is_signed = v.type == TABLE_I8 || v.type == TABLE_I16 || v.type == TABLE_I64;
            const enum table_type wide_enough = delay_ms <= INT32_MAX ? TABLE_I32 : TABLE_I64;
            v = (struct table_value){.type = is_signed ? v.type : wide_enough, .i = -delay_ms};
        }
        table_put(&table, key, &v);
    }
    message_put_with_headers(properties, m->header, buf_span(&table));
    buf_deinit(&table);
    m->header = buf_span(properties);
    m->delay_ms = delay_ms;
}
