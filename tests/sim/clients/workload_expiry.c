// SPDX-License-Identifier: Apache-2.0
// Nothing expires early or late while one wall clock is wrong and the monotonic clocks differ in speed.
//
// An item is a message in a queue or stream of its own, an MQTT session, or a retained message. It is stored
// through one node and looked for once, through any node: either while it must still be there, or when it
// must be gone. A look for a message sends a marker after it, and reads up to that. An item proves nothing
// if one of its two connections is refused or lost.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/reader.h"
#include "tests/sim/clients/workload.h"
#include "tests/sim/node/clocks.h"
#include <stdlib.h>

enum { ITEMS = 20, SHORT_LIFE_S = 8, LONG_LIFE_S = 3600, LONG_SESSION_S = 365 * 86400 };
#define FAULTS_NS (10 * SIM_S)
#define PATIENCE_NS (15 * SIM_S)
#define EARLY_NS (3 * SIM_S)
#define LATE_NS (4 * SIM_S)
#define RECOVERY_NS (15 * SIM_S)  // A failure can put off the start of a life, or a deletion, by this much.
#define PAYLOAD "the-item"
#define MARKER "the-marker"

enum kind { CLASSIC, QUORUM, STREAM, SESSION, RETAINED, KINDS };
static const char *const KIND_NAMES[KINDS] = {"classic", "quorum", "stream", "session", "retained"};

enum item_state { ITEM_NEW, ITEM_STORING, ITEM_STORED, ITEM_LOOKING, ITEM_DONE };

struct item {
    struct world *world;
    enum kind kind;
    enum item_state state;
    char name[24];
    uint32_t life_s, node;
    bool awaits_end;  // It is looked for when it must be gone.
    uint64_t sent_ns, stored_ns, looked_ns;
    struct world_socket *socket;
    struct buf in;
};

struct expiry {
    struct item items[ITEMS];
};

// ---- STOMP ----

static void stomp_put_connect(struct buf *out)
{
    buf_printf(out, "CONNECT\naccept-version:1.2\nhost:/\nlogin:guest\npasscode:guest\n\n%c", 0);
}

// Each chunk of a stream gets a segment. Retention never removes the newest, so a second message follows.
static void stomp_put_store(const struct item *it, struct buf *out)
{
    buf_printf(out, "SEND\ndestination:/queue/%s\nx-queue-type:%s\npersistent:true\nreceipt:%s\n", it->name,
               KIND_NAMES[it->kind], it->kind == STREAM ? "first" : "stored");
    if (it->kind == STREAM) {
        buf_printf(out, "x-max-age:%us\nx-stream-max-segment-size-bytes:1\n", it->life_s);
    } else {
        buf_printf(out, "expiration:%u\n", it->life_s * 1000);
    }
    buf_printf(out, "\n" PAYLOAD "%c", 0);
}

static void stomp_send_second(const struct item *it)
{
    struct buf out = {0};
    buf_printf(&out, "SEND\ndestination:/amq/queue/%s\nreceipt:stored\n\nsecond%c", it->name, 0);
    world_socket_send(it->socket, buf_span(&out));
    buf_deinit(&out);
}

static void stomp_put_look(const struct item *it, struct buf *out)
{
    buf_printf(out, "SEND\ndestination:/amq/queue/%s\npersistent:true\n\n" MARKER "%c", it->name, 0);
    buf_printf(out, "SUBSCRIBE\nid:1\ndestination:/amq/queue/%s\nack:client\nprefetch-count:9\n%s\n%c",
               it->name, it->kind == STREAM ? "x-stream-offset:first\n" : "", 0);
}

// ---- MQTT 5.0 ----

enum { CONNECT = 0x10, CONNACK = 0x20, PUBLISH_QOS_1 = 0x32, RETAIN = 1, PUBACK = 0x40, SUBSCRIBE = 0x82 };
enum { MESSAGE_EXPIRY = 0x02, SESSION_EXPIRY = 0x11 };

static void put_text(struct buf *to, const char *text)
{
    buf_u16be(to, (uint16_t)strlen(text));
    buf_span_bytes(to, span_str(text));
}

static void put_only_property(struct buf *to, uint8_t id, uint32_t value)
{
    buf_u8(to, 5);
    buf_u8(to, id);
    buf_u32be(to, value);
}

// Takes `rest`. All packets here are shorter than 128 bytes, in both directions.
static void put_packet(struct buf *out, uint8_t first_byte, struct buf *rest)
{
    buf_u8(out, first_byte);
    buf_str8(out, buf_span(rest));
    buf_deinit(rest);
}

static void mqtt_put_connect(const struct item *it, struct buf *out)
{
    struct buf rest = {0};
    put_text(&rest, "MQTT");
    buf_u8(&rest, 5);
    buf_u8(&rest, it->kind == SESSION ? 0xC0 : 0xC2);  // A user, a password, and perhaps a clean start.
    buf_u16be(&rest, 0);
    put_only_property(&rest, SESSION_EXPIRY, it->kind == SESSION ? it->life_s : 0);
    put_text(&rest, it->name);
    put_text(&rest, "guest");
    put_text(&rest, "guest");
    put_packet(out, CONNECT, &rest);
}

static void mqtt_put_publish(const struct item *it, bool is_marker, struct buf *out)
{
    struct buf rest = {0};
    put_text(&rest, it->name);
    buf_u16be(&rest, 1);
    put_only_property(&rest, MESSAGE_EXPIRY, it->life_s);
    buf_span_bytes(&rest, span_str(is_marker ? MARKER : PAYLOAD));
    put_packet(out, PUBLISH_QOS_1 | (is_marker ? 0 : RETAIN), &rest);
}

static void mqtt_put_subscribe(const struct item *it, struct buf *out)
{
    struct buf rest = {0};
    buf_u16be(&rest, 2);
    buf_u8(&rest, 0);
    put_text(&rest, it->name);
    buf_u8(&rest, 1);
    put_packet(out, SUBSCRIBE, &rest);
}

// Whether that packet has come with no error in its reason code, which is its byte `reason_at`.
static bool mqtt_has_success(const struct item *it, uint8_t first_byte, size_t reason_at)
{
    for (struct reader r = reader_of(buf_span(&it->in)); !r.is_bad;) {
        const uint8_t found = reader_u8(&r);
        const struct span rest = reader_str8(&r);
        if (!r.is_bad && found == first_byte) {
            return rest.len <= reason_at || rest.ptr[reason_at] < 0x80;
        }
    }
    return false;
}

// ---- the checks ----

static uint64_t gone_by_ns(const struct item *it)
{
    const uint64_t fault_ns = world_last_fault_ns(it->world, RUN_FAILURES | WORLD_TRANSFER, 0);
    const uint64_t from_ns = max_u64(it->stored_ns, fault_ns != 0 ? fault_ns + RECOVERY_NS : 0);
    return from_ns + it->life_s * SIM_S * 6 / 5 + LATE_NS;
}

static void judge(const struct item *it, bool is_there)
{
    struct sim *s = world_sim(it->world);
    const bool must_be_there = s->now + EARLY_NS < it->sent_ns + it->life_s * SIM_S;
    const bool must_be_gone = it->looked_ns >= gone_by_ns(it);
    if (is_there ? must_be_gone : must_be_there) {
        sim_violation(s, "%s has a life of %u s, but after %llu ms it is %s on node %u", it->name, it->life_s,
                      (unsigned long long)((s->now - it->sent_ns) / SIM_MS),
                      is_there ? "still there" : "gone", it->node);
    }
    sim_log(s, "%s is %s on node %u", it->name, is_there ? "there" : "gone", it->node);
    world_count(it->world, "kept_until_expiry", must_be_there);
    world_count(it->world, "gone_after_expiry", must_be_gone);
}

// No run lasts until a long session ends, so the expiry that CONNACK grants stands for it. No cap is set.
static void judge_grant(const struct item *it)
{
    enum { FIRST_PROPERTY_AT = 5 };
    struct reader r = reader_of(span_of(it->in.ptr + FIRST_PROPERTY_AT, it->in.len - FIRST_PROPERTY_AT));
    const uint32_t granted_s = reader_u8(&r) == SESSION_EXPIRY ? reader_u32be(&r) : 0;
    if (granted_s != it->life_s) {
        sim_violation(world_sim(it->world), "%s has asked for an expiry of %u s, and was granted %u s",
                      it->name, it->life_s, granted_s);
    }
}

// ---- an item's life ----

static void on_look_due(struct sim *s, void *arg, uint64_t unused);

static void hang_up(struct item *it, enum item_state next)
{
    assert(it->state == ITEM_STORING || it->state == ITEM_LOOKING);
    world_socket_reset(it->socket);
    it->socket = NULL;
    it->in.len = 0;
    it->state = next;
}

static bool has_received(const struct item *it, const char *text)
{
    return memmem(it->in.ptr, it->in.len, text, strlen(text)) != NULL;
}

static bool is_answered(const struct item *it)
{
    if (it->kind == SESSION) {
        return mqtt_has_success(it, CONNACK, 1);
    }
    if (it->state == ITEM_LOOKING) {
        return has_received(it, MARKER);
    }
    return it->kind == RETAINED ? mqtt_has_success(it, PUBACK, 2)
                                : has_received(it, "RECEIPT\nreceipt-id:stored");
}

static void on_received(void *ctx, struct span bytes)
{
    struct item *it = ctx;
    struct sim *s = world_sim(it->world);
    buf_span_bytes(&it->in, bytes);
    if (it->kind == STREAM && it->state == ITEM_STORING && has_received(it, "RECEIPT\nreceipt-id:first")) {
        it->in.len = 0;
        stomp_send_second(it);
    }
    if (!is_answered(it)) {
        return;
    }
    if (it->kind == SESSION) {
        judge_grant(it);
    }
    if (it->state == ITEM_LOOKING) {
        judge(it, it->kind == SESSION ? it->in.ptr[2] == 1 : has_received(it, PAYLOAD));
        hang_up(it, ITEM_DONE);
        return;
    }
    sim_log(s, "%s is stored through node %u, for %u s", it->name, it->node, it->life_s);
    it->stored_ns = s->now;
    hang_up(it, ITEM_STORED);
    const uint64_t latest_ns = min_u64(it->life_s * SIM_S - EARLY_NS, FAULTS_NS);
    sim_at(s, sim_range(s, latest_ns / 2, latest_ns / 2), on_look_due, it, 0);
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    hang_up(ctx, ITEM_DONE);
}

static void on_overdue(struct sim *s, void *arg, uint64_t state)
{
    struct item *it = arg;
    if (it->state != state) {
        return;
    }
    if (world_last_fault_ns(it->world, RUN_FAILURES | RUN_ALARMS, 0) == 0) {
        sim_violation(s, "a request for %s is not answered, although nothing has failed", it->name);
    }
    hang_up(it, ITEM_DONE);
}

static void ask(struct item *it, enum item_state state)
{
    static const struct world_socket_handler HANDLER = {.received = on_received, .ended = on_ended};
    const bool is_mqtt = it->kind == SESSION || it->kind == RETAINED, is_look = state == ITEM_LOOKING;
    struct buf out = {0};
    if (is_mqtt) {
        mqtt_put_connect(it, &out);
    } else {
        stomp_put_connect(&out);
        (is_look ? stomp_put_look : stomp_put_store)(it, &out);
    }
    if (it->kind == RETAINED && is_look) {
        mqtt_put_subscribe(it, &out);
    }
    if (it->kind == RETAINED) {
        mqtt_put_publish(it, is_look, &out);
    }
    it->state = state;
    it->node = world_any_node(it->world);
    it->socket = world_connect(it->world, it->node, is_mqtt ? WORLD_MQTT : WORLD_STOMP, &HANDLER, it);
    world_socket_send(it->socket, buf_span(&out));
    buf_deinit(&out);
    sim_at(world_sim(it->world), PATIENCE_NS, on_overdue, it, state);
}

static void on_look_due(struct sim *s, void *arg, uint64_t unused)
{
    struct item *it = arg;
    if (it->awaits_end && s->now < gone_by_ns(it)) {
        sim_at(s, gone_by_ns(it) - s->now, on_look_due, it, unused);
        return;
    }
    it->looked_ns = s->now;
    ask(it, ITEM_LOOKING);
}

static void on_store_due(struct sim *s, void *arg, uint64_t unused)
{
    struct item *it = arg;
    (void)unused;
    it->sent_ns = s->now;
    ask(it, ITEM_STORING);
}

// ---- the workload ----

static void *create(struct world *w)
{
    struct expiry *e = mem_zalloc(sizeof(*e));
    struct sim *s = world_sim(w);
    for (uint32_t i = 0; i < ITEMS; i++) {
        struct item *it = &e->items[i];
        *it = (struct item){.world = w, .kind = i % KINDS, .awaits_end = sim_chance(s, 3)};
        const uint32_t long_life_s = it->kind == SESSION ? LONG_SESSION_S : LONG_LIFE_S;
        it->life_s = it->awaits_end || sim_chance(s, 3) ? SHORT_LIFE_S : long_life_s;
        snprintf(it->name, sizeof(it->name), "%s-%u", KIND_NAMES[it->kind], i);
    }
    world_configure(w, "consumer_disconnected_timeout = 1000");
    world_step_a_wall_clock(w);
    if (sim_chance(s, 2)) {
        world_vary_clock_speeds(w);
    }
    if (sim_chance(s, 3)) {
        world_forbid(w, WORLD_ALL_FAULTS);
    }
    return e;
}

static void start(void *state)
{
    struct item *items = ((struct expiry *)state)->items;
    struct sim *s = world_sim(items->world);
    world_begin_faults(items->world, FAULTS_NS);
    for (struct item *it = items; it < items + ITEMS; it++) {
        sim_at(s, sim_range(s, 0, FAULTS_NS * 2 / 3), on_store_due, it, 0);
    }
}

static void do_nothing(void *state)
{
    (void)state;
}

static bool is_done(void *state, struct buf *why)
{
    const struct item *items = ((struct expiry *)state)->items;
    for (const struct item *it = items; it < items + ITEMS; it++) {
        if (it->state != ITEM_DONE) {
            buf_printf(why, "%s has not been looked for", it->name);
            return false;
        }
    }
    return true;
}

static void destroy(void *state)
{
    struct expiry *e = state;
    for (struct item *it = e->items; it < e->items + ITEMS; it++) {
        buf_deinit(&it->in);
    }
    free(e);
}

const struct world_workload workload_expiry = {.name = "expiry",
                                               .create = create,
                                               .start = start,
                                               .calm = do_nothing,
                                               .is_done = is_done,
                                               .finish = do_nothing,
                                               .destroy = destroy};
