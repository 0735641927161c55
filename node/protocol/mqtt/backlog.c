// SPDX-License-Identifier: Apache-2.0
// The messages that wait in a session's queues when its client repeats a SUBSCRIBE, as most do after every
// reconnect. They are older than the retained messages that this brings, and so go first.
//
// The queues are paused since the subscription was granted. They are counted before it begins
// (retained_send.c), and each then delivers that many. A queue that does not answer in time is left out.
#include "node/protocol/mqtt/client.h"

enum {
    COUNTING_MS = 1000,  // So long SUBACK may wait for the counts.
    POLL_MS = 2,
    QUIET_MS = 2000,  // Counted messages may have expired or been purged.
    BARRIER_TIMEOUT_MS = 1000,
};

// It goes through the first two for each queue, and otherwise only down this list.
enum state {
    SETTLING,  // A count is only exact once the queue has applied the client's acknowledgements.
    COUNTING,
    DELIVERING,
    // If the queue had fewer messages than were counted, later ones have passed in their place. A read
    // barrier lets the scans see the retained values that those have replaced.
    CATCHING_UP,
};

struct mqtt_backlog {
    struct mqtt_client *client;  // NULL once that has ended.
    enum state state;
    uint8_t qos;         // Of the queue that is being counted.
    uint32_t unsettled;  // Those of its source, when it was asked.
    uint64_t until_ns;   // The end of the counting, and then of the wait for a message.
    uint64_t left[MQTT_SESSION_QUEUES];
};

static void move(struct mqtt_backlog *b, enum state next)
{
    assert(next > b->state || (b->state == COUNTING && next == SETTLING));
    b->state = next;
    mqtt_schedule(b->client);
}

bool mqtt_backlog_is_open(const struct mqtt_client *c)
{
    return c->backlog && c->backlog->state == DELIVERING;
}

static uint64_t *left_of(const struct mqtt_source *source)
{
    const struct mqtt_client *c = source->client;
    for (uint8_t qos = 0; mqtt_backlog_is_open(c) && qos < MQTT_SESSION_QUEUES; qos++) {
        if (c->own[qos] == source) {
            return &c->backlog->left[qos];
        }
    }
    return NULL;
}

bool mqtt_backlog_stops(const struct mqtt_source *source)
{
    const uint64_t *left = left_of(source);
    return mqtt_backlog_is_open(source->client) && !(left && *left > 0);
}

void mqtt_backlog_end(struct mqtt_client *c)
{
    struct mqtt_backlog *b = c->backlog;
    c->backlog = NULL;
    if (b && (b->state == COUNTING || b->state == CATCHING_UP)) {
        b->client = NULL;  // The answer frees it.
    } else {
        free(b);
    }
}

// ---- delivering ----

static void on_caught_up(void *ctx, const struct meta_result *result)
{
    (void)result;  // Without a majority, no retained value has been replaced.
    struct mqtt_backlog *b = ctx;
    if (b->client) {
        b->client->backlog = NULL;
        mqtt_schedule(b->client);
    }
    free(b);
}

static void catch_up(struct mqtt_backlog *b)
{
    const struct mqtt_service *s = b->client->service;
    move(b, CATCHING_UP);
    mqtt_deliveries_pause_if_full(b->client);
    metastore_fence(s->metastore, s->shared->cluster.worker, BARRIER_TIMEOUT_MS, on_caught_up, b);
}

static void expect_message(struct mqtt_backlog *b)
{
    b->until_ns = mqtt_now_ns(b->client->service) + QUIET_MS * NS_PER_MS;
}

void mqtt_backlog_note_delivery(struct mqtt_source *source)
{
    uint64_t *left = left_of(source);
    if (left && *left > 0) {
        expect_message(source->client->backlog);
        if (--*left == 0) {
            subscription_pause(&source->consumer, true);
        }
    }
}

// The time only runs while the client could take a message.
static void watch_deliveries(struct mqtt_backlog *b)
{
    struct mqtt_client *c = b->client;
    if (c->sent_count >= c->window || !connection_has_room(&c->conn)) {
        b->until_ns = 0;
    } else if (b->until_ns == 0) {
        expect_message(b);
    }
    const bool is_quiet = b->until_ns != 0 && mqtt_now_ns(c->service) >= b->until_ns;
    if (is_quiet || (b->left[0] == 0 && b->left[1] == 0)) {
        catch_up(b);
    } else if (b->until_ns != 0) {
        mqtt_schedule_at(c, b->until_ns);
    }
}

// ---- counting ----

static void on_counted(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct mqtt_backlog *b = ctx;
    if (!b->client) {
        free(b);
        return;
    }
    const struct mqtt_source *source = b->client->own[b->qos];
    move(b, SETTLING);
    if (source && rc == RC_OK && info->consumers <= 1) {
        if (source->unsettled != b->unsettled) {
            return;  // It is counted again.
        }
        const uint64_t messages = info->ready + info->unacked;
        b->left[b->qos] = messages - min_u64(messages, source->unsettled);
    }
    b->qos++;
}

static void count_next(struct mqtt_backlog *b)
{
    struct mqtt_client *c = b->client;
    const uint64_t now_ns = mqtt_now_ns(c->service);
    for (; b->qos < MQTT_SESSION_QUEUES && now_ns < b->until_ns; b->qos++) {
        struct mqtt_source *source = c->own[b->qos];
        // New messages of the queue for QoS 1 must not overtake unacknowledged retained ones.
        if (!source || (b->qos == 1 && mqtt_retained_is_resending(c))) {
            continue;
        }
        if (subscription_is_settling(&source->consumer)) {
            mqtt_schedule_at(c, now_ns + POLL_MS * NS_PER_MS);
            return;
        }
        b->unsettled = source->unsettled;
        move(b, COUNTING);
        if (subscription_ask_counts(&source->consumer, COUNTING_MS, on_counted, b)) {
            return;
        }
        move(b, SETTLING);
    }
    mqtt_unblock(c);
    if (b->left[0] == 0 && b->left[1] == 0) {
        mqtt_backlog_end(c);
    } else {
        move(b, DELIVERING);
        expect_message(b);
    }
}

void mqtt_backlog_count_then(struct mqtt_client *c, mqtt_step_fn *step)
{
    assert(!c->backlog);
    c->backlog = mem_alloc(sizeof(*c->backlog));
    *c->backlog =
        (struct mqtt_backlog){.client = c, .until_ns = mqtt_now_ns(c->service) + COUNTING_MS * NS_PER_MS};
    mqtt_deliveries_pause_if_full(c);
    mqtt_block(c, step);
    count_next(c->backlog);
}

void mqtt_backlog_turn(struct mqtt_client *c)
{
    if (c->backlog && c->backlog->state == SETTLING) {
        count_next(c->backlog);
    } else if (mqtt_backlog_is_open(c)) {
        watch_deliveries(c->backlog);
    }
}
