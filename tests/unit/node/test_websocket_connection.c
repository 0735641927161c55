// SPDX-License-Identifier: Apache-2.0
// links: world
// The deadlines of slow clients over WebSocket, with STOMP inside, on a real node with a simulated clock.
#include "tests/unit/node/protocol_fixture.h"

#define CONFIG "web_stomp.tcp.port = 15674\nvm_memory_high_watermark.absolute = 32MiB"
enum { WEB_STOMP_PORT = 15674, SMALL_BYTES = 4000, SMALL_COUNT = 150 };

// ---- helpers ----

// Sends `out` as one binary message. A mask of zeros leaves the payload as it is.
static void send_message(struct peer *p)
{
    struct buf payload = p->out;
    ck_assert_uint_lt(payload.len, 126);
    p->out = (struct buf){0};
    buf_u8(&p->out, 0x82);
    buf_u8(&p->out, (uint8_t)(0x80 | payload.len));
    buf_u32be(&p->out, 0);
    buf_span_bytes(&p->out, buf_span(&payload));
    buf_deinit(&payload);
    peer_flush(p);
}

static struct peer *open_web_stomp(uint16_t heartbeat_s)
{
    struct peer *p = peer_connect_to(1, (enum world_port)WEB_STOMP_PORT);
    buf_printf(&p->out, "GET /ws HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n");
    peer_flush(p);
    stomp_log_in(p, "guest", heartbeat_s);
    send_message(p);
    ck_assert(peer_has_received(p, span_str("CONNECTED\n")));
    return p;
}

// ---- tests ----

// The SUBSCRIBE has already stopped the reading when the SEND meets the alarm.
START_TEST(a_client_that_an_alarm_blocks_need_not_read)
{
    fixture_begin(1, CONFIG);
    struct peer *admin = peer_open(DIALECT_AMQP09, 0), *p = open_web_stomp(0);
    amqp09_declare(admin, "q", "classic", 0);
    for (int i = 0; i < SMALL_COUNT; i++) {
        amqp09_publish(admin, "q", SMALL_BYTES);
    }
    ck_assert(world_inject(fixture.world, WORLD_DISK_ALARM, 1, 0, 80 * SIM_S));
    wait_ms(15000);
    world_socket_set_reading(p->socket, false);
    stomp_put_consume(p, "q");
    buf_printf(&p->out, "SEND\ndestination:/topic/nobody\nreceipt:1\n\n%c", 0);
    send_message(p);
    wait_ms(50000);
    world_socket_set_reading(p->socket, true);
    wait_ms(1000);
    ck_assert(!p->has_ended && !peer_has_received(p, span_str("RECEIPT\n")));
    ck_assert_uint_gt(p->received.len, (size_t)SMALL_COUNT * SMALL_BYTES);
    wait_ms(30000);
    ck_assert(peer_has_received(p, span_str("RECEIPT\n")));
    fixture_end();
}
END_TEST

START_TEST(a_stuck_reader_is_closed_for_a_consumer_that_needs_the_memory)
{
    fixture_begin(1, CONFIG);
    struct peer *admin = peer_open(DIALECT_AMQP09, 0), *stuck = open_web_stomp(0);
    struct peer *healthy = peer_open_consumer(DIALECT_AMQP09, 0, admin, "other");
    amqp09_declare(admin, "q", "classic", 0);
    stomp_put_consume(stuck, "q");
    send_message(stuck);
    world_socket_set_reading(stuck->socket, false);
    amqp09_publish(admin, "q", 2 * fixture_budget()->accounts[BUDGET_OUTPUT].limit);
    wait_ms(3000);
    amqp09_publish(admin, "other", 200000);
    wait_ms(25000);
    ck_assert_uint_eq(healthy->received.len, 0);
    wait_ms(10000);
    ck_assert_uint_gt(healthy->received.len, 200000);
    world_socket_set_reading(stuck->socket, true);
    wait_ms(1000);
    ck_assert(stuck->has_ended);
    fixture_end();
}
END_TEST

START_TEST(a_client_stays_while_it_sends_heartbeats_and_is_closed_when_they_stop)
{
    fixture_begin(1, CONFIG);
    struct peer *p = open_web_stomp(1);
    for (int i = 0; i < 20; i++) {
        wait_ms(900);
        stomp_put_heartbeat(p);
        send_message(p);
    }
    ck_assert(!p->has_ended);
    ck_assert_uint_le(now_ms() - p->received_at, 1000);
    wait_ms(6000);
    ck_assert(p->has_ended);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("websocket");
    tcase_set_timeout(tests, 60);
    tcase_add_test(tests, a_client_that_an_alarm_blocks_need_not_read);
    tcase_add_test(tests, a_stuck_reader_is_closed_for_a_consumer_that_needs_the_memory);
    tcase_add_test(tests, a_client_stays_while_it_sends_heartbeats_and_is_closed_when_they_stop);
    return suite_run("websocket_connection", tests);
}
