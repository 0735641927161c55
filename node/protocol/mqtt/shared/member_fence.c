// SPDX-License-Identifier: Apache-2.0
// The deliveries that wait for a fence, and the renewal of a member's condition after another's fence.
#include "node/protocol/mqtt/outbox/outbox.h"

// The spans lie behind this struct.
struct held {
    struct list link;
    size_t bytes;  // They count in mqtt_flights_unsent_bytes.
    uint64_t
        write;  // The number of the first write that began after it came, or 0 if it only keeps its place.
    struct queue_message message;
};

// A source has one while it holds deliveries or renews its condition.
struct mqtt_fence {
    struct list link;            // mqtt_client.fences.all
    struct mqtt_source *source;  // NULL if it has ended during a write. The answer then frees this.
    struct list held;
    uint64_t begun, passed;  // The numbers of the last write, and of the last that has succeeded.
    bool is_writing, is_releasing;
    struct retry retry;
    enum { IDLE, PROVING, PROVEN } renewal;
    uint64_t version;  // Of the record of joins, when the renewal began.
    struct queue_wait wait;
};

void mqtt_fences_init(struct mqtt_client *c)
{
    list_init(&c->fences.all);
}

static struct mqtt_fence *fence_of(struct mqtt_source *source)
{
    assert(source->way == MQTT_BY_SHARED_QUEUE);
    if (!source->fence) {
        struct mqtt_fence *f = source->fence = mem_zalloc(sizeof(*f));
        f->source = source;
        list_init(&f->held);
        list_init(&f->wait.link);
        list_add_tail(&source->client->fences.all, &f->link);
    }
    return source->fence;
}

// ---- the condition ----

static uint64_t stored_version(const struct mqtt_source *source)
{
    const struct mqtt_client *c = source->client;
    const struct mqtt_record *joins =
        mqtt_store_find(c->service, c->session.vhost_name, MQTT_JOINS, &source->joins.key);
    return joins ? joins->version : 0;
}

void mqtt_fence_start(struct mqtt_source *source)
{
    source->joins.key = mqtt_key_for(source->client->session.vhost_name, buf_span(&source->shared_filter));
    source->joins.version = stored_version(source);
}

bool mqtt_fence_is_current(const struct mqtt_source *source)
{
    return source->joins.version == stored_version(source);
}

// The wait also ends if the queue's session does. The next turn knows of that.
static void on_proven(struct queue_wait *w)
{
    struct mqtt_fence *f = container_of(w, struct mqtt_fence, wait);
    assert(f->renewal == PROVING);
    list_init(&w->link);
    f->renewal = PROVEN;
    mqtt_schedule(f->source->client);
}

// A queue that applies any command of the consumer has not taken its messages back.
void mqtt_fence_renew(struct mqtt_source *source)
{
    assert(mqtt_source_is_member(source));
    struct mqtt_fence *f = fence_of(source);
    if (f->renewal != IDLE) {
        return;
    }
    f->renewal = PROVING;
    f->version = stored_version(source);
    f->wait.done = on_proven;
    subscription_set_prefetch(&source->consumer, mqtt_window_size(&source->client->window));
    if (!queue_session_sync(source->consumer.queue, &f->wait)) {
        on_proven(&f->wait);
    }
}

// ---- the deliveries ----

bool mqtt_fence_holds(struct mqtt_source *source, const struct queue_message *m, bool needs_fence)
{
    struct mqtt_client *c = source->client;
    if (source->fence && source->fence->is_releasing) {
        return false;
    }
    const bool has_earlier = source->fence && !list_is_empty(&source->fence->held);
    if (!has_earlier && !needs_fence) {
        return false;
    }
    struct mqtt_fence *f = fence_of(source);
    const size_t bytes = sizeof(struct held) + mqtt_delivery_bytes(m);
    struct held *h = mem_alloc(bytes);
    *h = (struct held){
        .bytes = bytes, .write = needs_fence ? f->begun + 1 : 0, .message = mqtt_copy_delivery(h + 1, m)};
    list_add_tail(&f->held, &h->link);
    mqtt_flights_add_unsent(c, bytes);
    return true;
}

static void unhold(struct mqtt_client *c, struct held *h)
{
    list_remove(&h->link);
    mqtt_flights_remove_unsent(c, h->bytes);
}

static void on_written(void *ctx, const struct meta_result *result)
{
    struct mqtt_fence *f = ctx;
    f->is_writing = false;
    if (!f->source) {
        free(f);
        return;
    }
    // Even a full store is waited for, since it may have room again when another member's write arrives.
    if (result->rc == RC_OK) {
        f->passed = f->begun;
    } else {
        retry_later(&f->retry, RETRY_FAILED, mqtt_now_ns(f->source->client->service));
    }
    mqtt_schedule(f->source->client);
}

static void write_fence(struct mqtt_fence *f)
{
    struct mqtt_client *c = f->source->client;
    if (!retry_is_due(&f->retry, mqtt_now_ns(c->service))) {
        mqtt_schedule_at(c, f->retry.at_ns);
    } else if (!f->is_writing) {
        f->is_writing = true;
        f->begun++;
        mqtt_store_join(c->service, c->session.vhost_name, buf_span(&f->source->shared_filter), on_written,
                        f);
    }
}

static void release(struct mqtt_fence *f)
{
    struct mqtt_client *c = f->source->client;
    list_each(item, &f->held)
    {
        struct held *h = list_entry(item, struct held, link);
        if (c->state != MQTT_OPEN) {
            return;
        }
        if (h->write > f->passed) {
            write_fence(f);
            return;
        }
        unhold(c, h);
        f->is_releasing = true;
        mqtt_deliver_queued(f->source, &h->message);
        f->is_releasing = false;
        free(h);
    }
}

void mqtt_fences_turn(struct mqtt_client *c)
{
    list_each(item, &c->fences.all)
    {
        struct mqtt_fence *f = list_entry(item, struct mqtt_fence, link);
        if (!mqtt_source_is_member(f->source)) {
            continue;
        }
        if (f->renewal == PROVEN) {
            f->renewal = IDLE;
            f->source->joins.version = f->version;
        }
        release(f);
        if (f->renewal == IDLE && list_is_empty(&f->held)) {
            mqtt_fence_end(f->source);
        }
    }
}

void mqtt_fence_end(struct mqtt_source *source)
{
    struct mqtt_fence *f = source->fence;
    if (!f) {
        return;
    }
    list_each(item, &f->held)
    {
        struct held *h = list_entry(item, struct held, link);
        unhold(source->client, h);
        free(h);
    }
    list_remove(&f->link);
    list_remove(&f->wait.link);
    source->fence = NULL;
    f->source = NULL;
    if (!f->is_writing) {
        free(f);
    }
}
