// SPDX-License-Identifier: Apache-2.0
// A limit delays publishes and nothing else (docs/reference/quotas.md).
//
// The vhost or the user has a slow rate. Several clients first send a minute's worth of it that is forbidden,
// has no route or never ends, and a witness must still get its receipt at once. A worker then takes the
// witness's message, writes a minute's worth of publishes and goes away, sometimes during an alarm. The
// witness must get the message within 30 s. A fault excuses both deadlines, unless it is that alarm.
#include "node/base/mem.h"
#include "proto/amqp09/content.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/method.h"
#include "tests/sim/clients/workload.h"
#include <stdlib.h>

enum { BYTES_PER_S = 2000, BODY_BYTES = 1000, BACKLOG_S = 60, WASTERS = 3, FRAME_MAX = 131072 };
enum { WORKER = WASTERS, WITNESS, CALLERS };
#define JOB "the job"

enum step { SETTING_UP, WASTING, PUBLISHING, TAKING, FLOODING, LEAVING, REDELIVERING, ENDED };

struct caller {
    struct world_socket *socket;
    enum world_port port;
    struct buf in;
};

struct scene {
    struct world *world;
    struct sim *sim;
    enum step step;
    uint64_t step_ns;  // When it began.
    uint32_t node, answers;
    uint32_t own_alarm;  // The kind that the worker meets, or 0.
    bool vanishes;       // The worker's machine does, without a word.
    struct caller callers[CALLERS];
    struct buf out;
};

// ---- clients ----

static void on_received(void *ctx, struct span bytes)
{
    buf_span_bytes(&((struct caller *)ctx)->in, bytes);
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)ctx;
    (void)how;  // What matters is whether the expected answer has come.
}

static bool has_received(const struct caller *c, const char *text)
{
    return c->in.len > 0 && memmem(c->in.ptr, c->in.len, text, strlen(text));
}

static void flush(struct scene *h, const struct caller *c)
{
    world_socket_send(c->socket, buf_span(&h->out));
    h->out.len = 0;
}

// The heartbeats are too slow for the deadline. They only clear away a client that was never held.
static void log_in(struct scene *h, struct caller *c, enum world_port port)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    static const char MQTT_CONNECT[] = "\x10\x1a\0\4MQTT\4\xc2\0\0\0\0\0\5guest\0\5guest";
    struct buf *out = &h->out;
    c->port = port;
    c->socket = world_connect(h->world, h->node, port, &HANDLER, c);
    if (port == WORLD_MQTT) {
        buf_bytes(out, MQTT_CONNECT, sizeof(MQTT_CONNECT) - 1);
    } else if (port == WORLD_STOMP) {
        buf_printf(out, "CONNECT\naccept-version:1.2\nlogin:guest\npasscode:guest\nheart-beat:30000,0\n\n%c",
                   0);
    } else {
        buf_bytes(out, amqp_header_091, AMQP_HEADER_BYTES);
        amqp_send_connection_start_ok(
            out, 0,
            &(struct amqp_connection_start_ok){.mechanism = span_str("PLAIN"),
                                               .response = span_of("\0guest\0guest", 12)});
        amqp_send_connection_tune_ok(
            out, 0,
            &(struct amqp_connection_tune_ok){.channel_max = 1, .frame_max = FRAME_MAX, .heartbeat = 30});
        amqp_send_connection_open(out, 0, &(struct amqp_connection_open){.virtual_host = span_str("/")});
        amqp_send_channel_open(out, 1, &(struct amqp_channel_open){});
    }
}

// Without a topic, the message goes to the queue `results`.
static void put_message(struct scene *h, const struct caller *c, const char *topic, size_t bytes)
{
    static const uint8_t BODY[BYTES_PER_S * BACKLOG_S + 1];
    struct buf *out = &h->out;
    const char *key = topic ? topic : "results";
    if (c->port == WORLD_MQTT) {
        buf_u8(out, 0x30);
        for (size_t left = 2 + strlen(key) + bytes; left > 0; left /= 128) {
            buf_u8(out, (uint8_t)(left % 128 + (left >= 128 ? 128 : 0)));
        }
        buf_u16be(out, (uint16_t)strlen(key));
        buf_span_bytes(out, span_str(key));
        buf_bytes(out, BODY, bytes);
    } else if (c->port == WORLD_STOMP) {
        buf_printf(out, "SEND\ndestination:/%s/%s\ncontent-length:%zu\n\n", topic ? "topic" : "queue", key,
                   bytes);
        buf_bytes(out, BODY, bytes + 1);
    } else {
        amqp_send_basic_publish(out, 1,
                                &(struct amqp_basic_publish){.exchange = span_str(topic ? "amq.topic" : ""),
                                                             .routing_key = span_str(key)});
        content_frames_put(out, 1, FRAME_MAX, span_of("\0\0", 2), span_of(BODY, bytes));
    }
}

static void consume(struct scene *h, const struct caller *c)
{
    if (c->port == WORLD_STOMP) {
        buf_printf(&h->out, "SUBSCRIBE\nid:1\ndestination:/amq/queue/jobs\nack:client\n\n%c", 0);
    } else {
        amqp_send_basic_consume(&h->out, 1, &(struct amqp_basic_consume){.queue = span_str("jobs")});
    }
    flush(h, c);
}

// ---- the steps ----

static void waste(struct scene *h)
{
    static const enum world_port PORTS[] = {WORLD_AMQP, WORLD_MQTT, WORLD_STOMP};
    static const char *const TOPICS[] = {"forbidden", "nowhere", NULL};
    for (struct caller *c = h->callers; c < h->callers + WASTERS; c++) {
        const char *topic = TOPICS[sim_range(h->sim, 0, 3)];
        log_in(h, c, PORTS[sim_range(h->sim, 0, 3)]);
        put_message(h, c, topic, (size_t)BYTES_PER_S * BACKLOG_S);
        h->out.len -= topic ? 0 : sim_range(h->sim, 1, (uint64_t)BYTES_PER_S * BACKLOG_S);
        flush(h, c);
    }
}

static void end(struct scene *h)
{
    h->step = ENDED;
    for (struct caller *c = h->callers; c < h->callers + CALLERS; c++) {
        if (c->socket) {
            world_socket_reset(c->socket);
        }
    }
    world_command(h->world, h->node, world_request("clear_quota", NULL), NULL, NULL);
    world_command(h->world, h->node, world_request("clear_quota", "--user=guest", NULL), NULL, NULL);
}

static void begin_next_step(struct scene *h)
{
    static void (*const WAYS[])(struct world_socket *) = {world_socket_kill, world_socket_reset,
                                                          world_socket_abandon};
    struct caller *worker = &h->callers[WORKER], *witness = &h->callers[WITNESS];
    h->step_ns = h->sim->now;
    switch (++h->step) {
    case WASTING:
        world_begin_faults(h->world, (h->own_alarm ? 45 : 10) * SIM_S);
        waste(h);
        break;
    case PUBLISHING:
        log_in(h, witness, WORLD_STOMP);
        buf_printf(&h->out,
                   "SEND\ndestination:/queue/results\n\n%cSEND\ndestination:/queue/jobs\nreceipt:1\n\n" JOB
                   "%c",
                   0, 0);
        flush(h, witness);
        break;
    case TAKING:
        world_count(h->world, "held_receipts", 1);
        log_in(h, worker, sim_chance(h->sim, 2) ? WORLD_AMQP : WORLD_STOMP);
        consume(h, worker);
        break;
    case FLOODING:
        for (int i = 0; i < BACKLOG_S * BYTES_PER_S / BODY_BYTES; i++) {
            put_message(h, worker, NULL, BODY_BYTES);
        }
        flush(h, worker);
        if (h->own_alarm) {
            world_inject(h->world, h->own_alarm, world_any_node(h->world), 0, 40 * SIM_S);
        }
        break;
    case LEAVING:
        WAYS[h->vanishes ? 2 : sim_range(h->sim, 0, 2)](worker->socket);
        worker->socket = NULL;
        break;
    case REDELIVERING:
        consume(h, witness);
        break;
    default:
        world_count(h->world, "held_redeliveries", 1);
        end(h);
    }
}

static void on_tick(struct sim *s, void *arg, uint64_t unused)
{
    // A step ends with the text, which must come within the time. Without a text it takes that time.
    static const struct {
        uint32_t seconds, caller;
        const char *text, *problem;
    } ENDS[ENDED] = {
        [WASTING] = {.seconds = 2},
        [PUBLISHING] = {10, WITNESS, "RECEIPT", "a publish waits for messages that were not stored"},
        [TAKING] = {10, WORKER, JOB, "a consumer gets nothing under a publish rate"},
        [FLOODING] = {.seconds = 2},
        [REDELIVERING] = {30, WITNESS, JOB, "a client that was held back and has gone keeps its delivery"},
    };
    (void)unused;
    struct scene *h = arg;
    const char *text = ENDS[h->step].text;
    const bool is_over = s->now >= h->step_ns + ENDS[h->step].seconds * SIM_S;
    if (text ? has_received(&h->callers[ENDS[h->step].caller], text) : is_over) {
        begin_next_step(h);
    } else if (is_over) {
        if (world_last_fault_ns(h->world, (RUN_FAILURES | RUN_ALARMS) & ~h->own_alarm, 0) == 0) {
            sim_violation(s, "%s", ENDS[h->step].problem);
        }
        end(h);
    }
    if (h->step != ENDED) {
        sim_at(s, sim_range(s, 20 * SIM_MS, 200 * SIM_MS), on_tick, h, 0);
    }
}

// ---- the workload ----

static void *create(struct world *w)
{
    struct scene *h = mem_zalloc(sizeof(*h));
    h->world = w;
    h->sim = world_sim(w);
    // With small buffers, little of the backlog would have arrived, and the worker would not be held for
    // long.
    h->vanishes = sim_chance(h->sim, 3);
    world_set_steady(w, h->vanishes ? 512 << 10 : 8192u << sim_range(h->sim, 0, 6));
    world_configure(w, "default_queue_type = %s", sim_chance(h->sim, 2) ? "quorum" : "classic");
    if (!sim_chance(h->sim, 4)) {
        world_forbid(w, RUN_FAILURES | RUN_ALARMS);
        if (sim_chance(h->sim, 4)) {
            h->own_alarm = sim_chance(h->sim, 2) ? WORLD_MEMORY_ALARM : WORLD_DISK_ALARM;
        }
    }
    return h;
}

static void on_set_up(void *ctx, const json_t *answer)
{
    struct scene *h = ctx;
    if (!answer || json_integer_value(json_object_get(answer, "exit")) != 0) {
        sim_violation(h->sim, "the quota or the permission cannot be set");
    } else if (++h->answers == 2) {
        sim_at(h->sim, 200 * SIM_MS, on_tick, h, 0);
    }
}

static void start(void *state)
{
    struct scene *h = state;
    char quota[96];
    snprintf(quota, sizeof(quota), "{\"publish-bytes-rate-per-node\": %d, \"publish-rate-per-node\": %d}",
             BYTES_PER_S, (int)sim_range(h->sim, 1, 4));
    h->node = world_any_node(h->world);
    const char *owner = sim_chance(h->sim, 2) ? "--user=guest" : NULL;
    world_command(h->world, h->node, world_request("set_quota", quota, owner, NULL), on_set_up, h);
    world_command(h->world, h->node,
                  world_request("set_topic_permissions", "guest", "amq.topic", "^(?!forbidden)", ".*", NULL),
                  on_set_up, h);
}

static void do_nothing(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    const struct scene *h = state;
    buf_printf(why, "the clients are at step %d", (int)h->step);
    return h->step == ENDED;
}

static void destroy(void *state)
{
    struct scene *h = state;
    for (struct caller *c = h->callers; c < h->callers + CALLERS; c++) {
        buf_deinit(&c->in);
    }
    buf_deinit(&h->out);
    free(h);
}

const struct world_workload workload_held = {.name = "held",
                                             .create = create,
                                             .start = start,
                                             .calm = do_nothing,
                                             .is_done = is_done,
                                             .finish = do_nothing,
                                             .destroy = destroy};
