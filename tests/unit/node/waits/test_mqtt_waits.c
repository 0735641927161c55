// SPDX-License-Identifier: Apache-2.0
// links: world
// The table of the commits and wake-ups that each request of an MQTT client waits for. wait_table.h has the
// method. A session makes its own queues, so each row has one cell, and its configuration gives their engine.
#include "tests/unit/node/mqtt/mqtt_fixture.h"
#include "tests/unit/node/waits/wait_table.h"

enum { FILTERS = 30, ALL_STEPS = WARM_UP_STEPS + MEASURED_STEPS };

#define REPLICATED "warren.default_engine = raft\n"

// ---- steps ----

// The earlier connections stay, because the commits of their ends would be in the way.
static void connect_as(struct trial *t, uint32_t number, struct login l)
{
    char id[32];
    snprintf(id, sizeof(id), "%s-%u", t->queue, number);
    l.node = t->node;
    l.id = id;
    t->peer = mqtt_open(l);
}

static void connect_clean(struct trial *t)
{
    connect_as(t, t->steps, (struct login){0});
}

static void connect_with_will(struct trial *t)
{
    connect_as(t, t->steps, (struct login){.will = "off"});
}

static void connect_persistent(struct trial *t)
{
    connect_as(t, t->steps, (struct login){.is_lasting = true});
}

static void change_filters(struct trial *t, enum mqtt_type type, uint32_t set, uint8_t qos)
{
    struct buf rest = {0};
    buf_bytes(&rest, "\0\1\0", 3);
    for (int i = 0; i < FILTERS; i++) {
        char filter[48];
        snprintf(filter, sizeof(filter), "%s/%u/%d", t->queue, set, i);
        mqtt_put_text(&rest, filter);
        if (type == MQTT_SUBSCRIBE) {
            buf_u8(&rest, qos);
        }
    }
    mqtt_add(t->peer, (uint8_t)(type << 4 | 2), &rest);
    ck_assert_uint_eq(mqtt_expect(t->peer, type == MQTT_SUBSCRIBE ? MQTT_SUBACK : MQTT_UNSUBACK), qos);
}

static void subscribe_at_qos0(struct trial *t)
{
    change_filters(t, MQTT_SUBSCRIBE, t->steps, 0);
}

static void subscribe(struct trial *t)
{
    change_filters(t, MQTT_SUBSCRIBE, t->steps, 1);
}

static void unsubscribe(struct trial *t)
{
    change_filters(t, MQTT_UNSUBSCRIBE, t->steps, 0);
}

static void change_qos(struct trial *t)
{
    change_filters(t, MQTT_SUBSCRIBE, 0, t->steps % 2);
}

static void begin_with_filters(struct trial *t)
{
    connect_persistent(t);
    for (uint32_t set = 0; set < ALL_STEPS; set++) {
        change_filters(t, MQTT_SUBSCRIBE, set, 1);
    }
}

static void leave_sessions(struct trial *t)
{
    struct peer *first = t->peer;
    for (uint32_t number = 0; number < MEASURED_STEPS; number++) {
        connect_as(t, number, (struct login){.is_lasting = true});
        change_filters(t, MQTT_SUBSCRIBE, number, 1);
        peer_close(t->peer);
    }
    t->peer = first;
}

static void retain(struct trial *t)
{
    ck_assert_uint_lt(mqtt_publish(t->peer, "state", "on", true), MQTT_FAILED);
}

static void subscribe_to_own_topic(struct trial *t)
{
    connect_as(t, 0, (struct login){.is_lasting = true, .receive_max = 1});
    mqtt_add_subscribe(t->peer, "own", 1);
    ck_assert_uint_eq(mqtt_expect(t->peer, MQTT_SUBACK), 1);
    for (int i = 0; i < ALL_STEPS; i++) {
        ck_assert_uint_lt(mqtt_publish(t->peer, "own", "m", false), MQTT_FAILED);
    }
}

static void receive_and_acknowledge(struct trial *t)
{
    struct packet packet = {0};
    for (const uint64_t began_ns = world_sim(fixture.world)->now;; trial_run_briefly(began_ns)) {
        if ((packet = mqtt_next(t->peer, &(size_t){0})).type == MQTT_PUBLISH) {
            break;
        }
    }
    t->peer->received.len = 0;
    struct buf rest = {0};
    buf_u16be(&rest, packet.publish.id);
    mqtt_add(t->peer, MQTT_PUBACK << 4, &rest);
    mqtt_send(t->peer);
}

static void publish_at_qos2(struct trial *t)
{
    mqtt_add_publish(t->peer, message(t->queue, "m", 2));
    ck_assert_uint_eq(mqtt_expect(t->peer, MQTT_PUBREC), MQTT_SUCCESS);
    struct buf rest = {0};
    buf_u16be(&rest, 1);
    mqtt_add(t->peer, MQTT_PUBREL << 4 | 2, &rest);
    ck_assert_uint_eq(mqtt_expect(t->peer, MQTT_PUBCOMP), MQTT_SUCCESS);
}

// ---- the table ----

// Each cell is {commits, wake-ups}.
// clang-format off
#define MQTT_ROW(text, kind, commits, wake_ups) \
    .name = (text), .expected[kind] = {commits, wake_ups}, .dialect = DIALECT_MQTT, .content = EMPTY, \
    .config = (kind) == ON_RAFT ? REPLICATED : NULL
static const struct wait_row ROWS[] = {
    {MQTT_ROW("connect with a clean start", ON_RAFT, 0, 6), .step = connect_clean},
    {MQTT_ROW("connect with a will", ON_RAFT, 1, 25), .step = connect_with_will},
    {MQTT_ROW("connect with a new persistent session", ON_RAFT, 1, 21), .step = connect_persistent},
    {MQTT_ROW("resume a session with 30 filters", ON_RAFT, 1, 26),
     .step = connect_persistent, .prepare = leave_sessions, .is_rare = true},
    {MQTT_ROW("publish a retained message", ON_RAFT, 1, 15), .step = retain, .prepare = connect_clean},
    {MQTT_ROW("clean: publish at QoS 2", ON_RAFT, 1, 11), .step = publish_at_qos2, .prepare = connect_clean},
    {MQTT_ROW("persistent: publish at QoS 2", ON_RAFT, 3, 65), .step = publish_at_qos2, .prepare = connect_persistent},
    {MQTT_ROW("persistent: acknowledge, receive the next", ON_SOLO, 0, 5),
     .step = receive_and_acknowledge, .prepare = subscribe_to_own_topic},
    {MQTT_ROW("persistent: acknowledge, receive the next", ON_RAFT, 0, 5),
     .step = receive_and_acknowledge, .prepare = subscribe_to_own_topic},
    {MQTT_ROW("clean: 30 filters at QoS 0", ON_SOLO, 0, 6), .step = subscribe_at_qos0, .prepare = connect_clean},
    {MQTT_ROW("clean: 30 filters at QoS 1", ON_SOLO, 1, 15), .step = subscribe, .prepare = connect_clean},
    {MQTT_ROW("persistent: 30 filters", ON_SOLO, 2, 26), .step = subscribe, .prepare = connect_persistent},
    {MQTT_ROW("persistent: 30 filters", ON_RAFT, 2, 26), .step = subscribe, .prepare = connect_persistent},
    {MQTT_ROW("persistent: change the QoS of 30 filters", ON_RAFT, 4, 48),
     .step = change_qos, .prepare = connect_persistent},
    {MQTT_ROW("persistent: unsubscribe from 30 filters", ON_RAFT, 2, 23),
     .step = unsubscribe, .prepare = begin_with_filters},
};
// clang-format on

START_TEST(a_request_waits_for_what_its_row_says)
{
    check_row(&ROWS[_i]);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("waits");
    tcase_set_timeout(tests, 120);
    tcase_add_loop_test(tests, a_request_waits_for_what_its_row_says, 0, sizeof(ROWS) / sizeof(ROWS[0]));
    return suite_run("MQTT waits", tests);
}
