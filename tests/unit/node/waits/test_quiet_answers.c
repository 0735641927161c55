// SPDX-License-Identifier: Apache-2.0
// links: world
// The outcome of a call's request wakes no worker (node/queue/queue_quiet.h). A client that later begins to
// wait for it must still get it as soon as one that is no caller.
#include "tests/unit/node/waits/wait_table.h"

// The two clients and their queues lie on different workers, which adds wake-ups to each request of a step. A
// wait for the check of the clocks would add about fifty.
enum { CHANNEL = 2, PLACEMENT_WAKE_UPS = 20 };

enum { WORKERS = 4, REQUESTS = 100 };

static bool is_caller;

static void consume(struct trial *t, const char *queue, const char *tag)
{
    amqp_send_basic_consume(&t->peer->out, CHANNEL,
                            &(struct amqp_basic_consume){
                                .queue = span_str(queue), .consumer_tag = span_str(tag), .no_ack = true});
    amqp09_await(t->peer, AMQP_BASIC_CONSUME_OK_ID, 0);
}

static void open_channel(struct trial *t)
{
    amqp_send_channel_open(&t->peer->out, CHANNEL, &(struct amqp_channel_open){});
    amqp09_await(t->peer, AMQP_CHANNEL_OPEN_OK_ID, 0);
    if (is_caller) {
        consume(t, "amq.rabbitmq.reply-to", "replies");
    }
}

// The worker goes to sleep before the next request arrives.
static void send_request(struct trial *t)
{
    amqp09_put_message(t, t->peer, CHANNEL);
    world_socket_send(t->peer->socket, buf_span(&t->peer->out));
    t->peer->out.len = 0;
    sim_run_until(world_sim(fixture.world), world_sim(fixture.world)->now + 10 * WAKE_NS);
}

static void request_and_close(struct trial *t)
{
    send_request(t);
    amqp_send_channel_close(&t->peer->out, CHANNEL, &(struct amqp_channel_close){.reply_code = 200});
    amqp09_await(t->peer, AMQP_CHANNEL_CLOSE_OK_ID, 0);
    open_channel(t);
}

static void request_and_get(struct trial *t)
{
    send_request(t);
    amqp_send_basic_get(&t->peer->out, CHANNEL,
                        &(struct amqp_basic_get){.queue = span_str(t->queue), .no_ack = true});
    amqp09_await(t->peer, AMQP_BASIC_GET_OK_ID, 0);
}

static void request_and_cancel(struct trial *t)
{
    consume(t, t->queue, "c");
    send_request(t);
    amqp_send_basic_cancel(&t->peer->out, CHANNEL,
                           &(struct amqp_basic_cancel){.consumer_tag = span_str("c")});
    amqp09_await(t->peer, AMQP_BASIC_CANCEL_OK_ID, 0);
}

static const struct wait_row ROWS[] = {
    {"close", .step = request_and_close, .prepare = open_channel, .content = EMPTY},
    {"get", .step = request_and_get, .prepare = open_channel, .content = EMPTY},
    {"cancel", .step = request_and_cancel, .prepare = open_channel, .content = EMPTY},
};

START_TEST(a_caller_waits_no_longer_than_another_client)
{
    fixture_begin(3, "warren.workers = 4");
    struct peer *admin = peer_open(DIALECT_AMQP09, 0);
    world_set_delays(fixture.world, SYNC_NS, WAKE_NS);
    for (enum queue_kind kind = ON_SOLO; kind <= QUORUM; kind++) {
        is_caller = false;
        const struct waits other = measure_cell(&ROWS[_i], kind, admin);
        is_caller = true;
        const struct waits caller = measure_cell(&ROWS[_i], kind, admin);
        ck_assert_msg(caller.commits == other.commits &&
                          caller.wake_ups <= other.wake_ups + PLACEMENT_WAKE_UPS,
                      "%s, %s: {%u, %u} against {%u, %u}", ROWS[_i].name, KIND_NAMES[kind], caller.commits,
                      caller.wake_ups, other.commits, other.wake_ups);
    }
    fixture_end();
}
END_TEST

// Returns how often the workers of the node run for the requests of a new channel.
static uint64_t runs_for_requests(struct trial *t)
{
    open_channel(t);
    send_request(t);
    uint64_t runs = 0;
    char names[WORKERS][16];
    for (int worker = 0; worker < WORKERS; worker++) {
        snprintf(names[worker], sizeof(names[worker]), "worker-%d", worker);
        runs -= world_thread_runs(fixture.world, 1, names[worker]);
    }
    for (int i = 0; i < REQUESTS; i++) {
        send_request(t);
    }
    for (int worker = 0; worker < WORKERS; worker++) {
        runs += world_thread_runs(fixture.world, 1, names[worker]);
    }
    amqp_send_channel_close(&t->peer->out, CHANNEL, &(struct amqp_channel_close){.reply_code = 200});
    amqp09_await(t->peer, AMQP_CHANNEL_CLOSE_OK_ID, 0);
    return runs;
}

START_TEST(the_queue_does_not_wake_the_worker_of_a_caller)
{
    fixture_begin(1, "warren.workers = 4");
    struct trial t = {.row = &(struct wait_row){.is_transient = true}, .kind = ON_SOLO, .queue = "calls"};
    trial_make_queue(&t, peer_open(DIALECT_AMQP09, 0));
    world_set_delays(fixture.world, WAKE_NS, WAKE_NS);
    int spared = 0;
    for (int worker = 0; worker < WORKERS; worker++) {
        t.peer = peer_open(DIALECT_AMQP09, 0);
        is_caller = false;
        const uint64_t other = runs_for_requests(&t);
        is_caller = true;
        spared += runs_for_requests(&t) + REQUESTS / 2 < other;
    }
    ck_assert_int_eq(spared, WORKERS - 1);  // One client shares its worker with the queue.
    buf_deinit(&t.arguments);
    fixture_end();
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("quiet");
    tcase_set_timeout(tests, 120);
    tcase_add_loop_test(tests, a_caller_waits_no_longer_than_another_client, 0,
                        sizeof(ROWS) / sizeof(ROWS[0]));
    tcase_add_test(tests, the_queue_does_not_wake_the_worker_of_a_caller);
    return suite_run("quiet answers", tests);
}
