// SPDX-License-Identifier: Apache-2.0
// MQTT's records in a backup. What is restored from a valid batch must be valid again.
// links: node/message proto/mqtt proto/amqp10 proto/amqp09 node/base
#include "node/message/mqtt_record.h"
#include "tests/fuzz/fuzz_main.h"

static void restore(struct span bytes)
{
    static struct buf payload, again;
    struct mqtt_batch batch, restored;
    if (!mqtt_batch_read(bytes, &batch)) {
        return;
    }
    again.len = 0;
    mqtt_batch_put_head(&again, &batch);
    for (struct reader r = reader_of(batch.records); reader_left(&r) > 0;) {
        payload.len = 0;
        assert(mqtt_batch_restore(&batch, reader_str32(&r), 1000000, &payload).len > 0);
        buf_str32(&again, buf_span(&payload));
    }
    assert(mqtt_batch_read(buf_span(&again), &restored) && restored.count == batch.count);
}

// The input is also tried as each part of a session, which a fuzzer would take long to reach.
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct buf payload, batch;
    restore(span_of(data, size));
    for (size_t i = 0; i < 5; i++) {
        struct mqtt_session_record r = {.vhost = span_str("/"), .client_id = span_str("c")};
        struct span *const parts[] = {&r.will, &r.subscriptions, &r.receipts, &r.flights, &r.outbox};
        *parts[i] = span_of(data, size);
        payload.len = batch.len = 0;
        mqtt_session_record_put(&payload, &r);
        mqtt_batch_put_head(&batch, &(struct mqtt_batch){.vhost = r.vhost, .kind = MQTT_SESSIONS});
        buf_str32(&batch, buf_span(&payload));
        restore(buf_span(&batch));
    }
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static struct buf will, subscriptions, payload;
    will.len = subscriptions.len = payload.len = 0;
    const struct mqtt_batch batch = {.vhost = span_str("/"), .kind = rng_below(rng, 2), .saved_at_ms = 5000};
    const struct mqtt_message m = {.topic = span_str("a/b"), .has_expiry = true, .payload = span_str("x")};
    if (batch.kind == MQTT_RETAINED) {
        mqtt_retained_put(&payload, batch.vhost, &m);
    } else {
        mqtt_will_put(&will, 1, span_str("user"), &m);
        mqtt_terms_put(&subscriptions, &(struct mqtt_terms){.filter = span_str("a/+"), .options = 1});
        mqtt_session_record_put(&payload,
                                &(struct mqtt_session_record){.vhost = batch.vhost,
                                                              .client_id = span_str("c"),
                                                              .will = buf_span(&will),
                                                              .subscriptions = buf_span(&subscriptions)});
    }
    mqtt_batch_put_head(to, &batch);
    buf_str32(to, buf_span(&payload));
}
#endif
