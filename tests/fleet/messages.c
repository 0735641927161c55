// SPDX-License-Identifier: Apache-2.0
// Publishes numbered messages with QoS 1, and records which were acknowledged and which were received.
// A payload starts with the message's number, and its other bytes follow from that number.
#include "node/base/minmax.h"
#include "tests/fleet/fleet.h"

static uint32_t number_of(const struct device *d, uint32_t index)
{
    const struct group *g = d->group;
    return g->batch.first + (uint32_t)(d - g->devices) * g->batch.count + index;
}

static void enlist(struct fleet *f, struct device *d)
{
    if (d->is_sender || d->sent == d->group->batch.count) {
        return;
    }
    d->is_sender = true;
    d->next_sender = NULL;
    *(f->senders ? &f->last_sender->next_sender : &f->senders) = d;
    f->last_sender = d;
}

void messages_begin(struct fleet *f, struct group *g, const struct batch *batch)
{
    const size_t total = (size_t)batch->count * g->count;
    g->batch = *batch;
    g->batch.first = (uint32_t)f->messages.len;
    memset(buf_extend(&f->messages, total), 0, total);
    f->unacknowledged += total;
    for (struct device *d = g->devices; d < g->devices + g->count; d++) {
        d->sent = d->oldest = 0;
        enlist(f, d);
    }
}

void messages_forget(struct fleet *f, bool only_receipts)
{
    if (f->unacknowledged > 0) {
        fleet_fail("some messages are still being published");
    }
    f->messages.len = only_receipts ? f->messages.len : 0;
    for (size_t i = 0; i < f->messages.len; i++) {
        f->messages.ptr[i] = MESSAGE_ACKNOWLEDGED;
    }
    f->sent = f->missing = f->messages.len;
    f->received = 0;
}

void messages_resume(struct fleet *f, struct device *d)
{
    f->sent -= d->sent - d->oldest;
    d->sent = d->oldest;
    enlist(f, d);
}

static void put_message(struct device *d, struct buf *topic, struct buf *payload)
{
    const struct batch *b = &d->group->batch;
    const uint32_t number = number_of(d, d->sent);
    topic->len = payload->len = 0;
    fleet_put_name(topic, b->topic, d->number, (number - b->first) % b->topics);
    if (b->size > 0) {
        buf_u32be(payload, number);
        memset(buf_extend(payload, b->size - 4), (uint8_t)number, b->size - 4);
    }
    const struct mqtt_publish p = {.qos = 1,
                                   .is_retained = b->is_retained,
                                   .id = (uint16_t)(d->sent % UINT16_MAX + 1),
                                   .topic = buf_span(topic),
                                   .payload = buf_span(payload)};
    mqtt_put_publish(&d->out, MQTT_5, &p);
}

static bool is_too_far_ahead(const struct fleet *f, const struct batch *b)
{
    return b->ahead > 0 && f->sent >= f->received + b->ahead;
}

void messages_send_some(struct fleet *f)
{
    struct buf topic = {0}, payload = {0};
    while (f->senders && !is_too_far_ahead(f, &f->senders->group->batch)) {
        struct device *d = f->senders;
        const struct batch *b = &d->group->batch;
        f->senders = d->next_sender;
        d->is_sender = false;
        if (d->state != DEVICE_READY) {
            continue;
        }
        const uint32_t end = (uint32_t)min_u64(b->count, d->oldest + min_u64(b->window, d->receive_max));
        for (; d->sent < end && !is_too_far_ahead(f, b); d->sent++, f->sent++) {
            put_message(d, &topic, &payload);
        }
        if (d->sent < end) {
            enlist(f, d);
        }
        device_flush(f, d);
    }
    buf_deinit(&topic);
    buf_deinit(&payload);
}

// Not every broker acknowledges in the order of the messages.
void messages_on_puback(struct fleet *f, struct device *d, uint16_t id)
{
    const uint32_t index = d->oldest + (id - 1U + UINT16_MAX - d->oldest % UINT16_MAX) % UINT16_MAX;
    if (index >= d->sent) {
        fleet_fail("the broker has acknowledged the packet id %u, which is not in use", id);
    }
    uint8_t *flags = &f->messages.ptr[number_of(d, index)];
    if (!(*flags & MESSAGE_ACKNOWLEDGED)) {
        f->missing += !(*flags & MESSAGE_RECEIVED);
        f->unacknowledged--;
        f->progress++;
    }
    *flags |= MESSAGE_ACKNOWLEDGED;
    while (d->oldest < d->sent && f->messages.ptr[number_of(d, d->oldest)] & MESSAGE_ACKNOWLEDGED) {
        d->oldest++;
    }
    enlist(f, d);
}

void messages_on_payload(struct fleet *f, struct span payload)
{
    struct reader r = reader_of(payload);
    const uint32_t number = reader_u32be(&r);
    bool is_whole = !r.is_bad && number < f->messages.len;
    while (is_whole && reader_left(&r) > 0) {
        is_whole = reader_u8(&r) == (uint8_t)number;
    }
    if (!is_whole) {
        f->tally.damaged++;
        return;
    }
    uint8_t *flags = &f->messages.ptr[number];
    if (*flags & MESSAGE_RECEIVED) {
        f->tally.repeated++;
        return;
    }
    f->missing -= *flags & MESSAGE_ACKNOWLEDGED;
    *flags |= MESSAGE_RECEIVED;
    f->received++;
    f->progress++;
}
