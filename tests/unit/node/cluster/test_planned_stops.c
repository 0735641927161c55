// SPDX-License-Identifier: Apache-2.0
// links: world
// A planned stop loses nothing of clients that use no confirms (docs/start/guarantees.md).
#include "tests/sim/pipelines/pipeline.h"
#include "tests/unit/node/standby/sites_fixture.h"
#include "tests/unit/parts.h"

#define QUORUM "{\"x-queue-type\": \"quorum\"}"
#define CLASSIC "{\"x-queue-type\": \"classic\"}"
// For the tests of whether a stop is noticed at all, whose nodes are away for more than ten seconds.
#define LONG_WAIT "warren.stopped_queue_wait = 60000"
enum { WORKER_NODE = 1, OTHER_NODE = 2, RESULTS_NODE = 3 };
enum { PROTOCOLS = DEFAULT_STOMP + 1 };

static struct pipeline pipeline;

static void declare(const char *jobs_arguments)
{
    ck_assert_msg(ask(1, pipeline_declaration(jobs_arguments, CLASSIC, 0)), "%s", last_answer());
    RUN(1, "move_queue", "results", world_node_name(fixture.world, RESULTS_NODE));
}

// The results cannot pass as fast as the worker makes them, so they are seconds behind its acknowledgements.
static void start_lagging_clients(int protocol, uint32_t jobs_node)
{
    world_set_link(fixture.world, WORKER_NODE, RESULTS_NODE,
                   (struct world_link){.bits_per_s = 4000000, .queue_ns = 20 * SIM_MS});
    pipeline = (struct pipeline){
        .world = fixture.world, .result_bytes = 16000, .tick_ns = 15 * SIM_MS, .is_feeding = true};
    pipeline_add(&pipeline, PIPELINE_FEEDER, DEFAULT_AMQP09, jobs_node);
    pipeline_add(&pipeline, PIPELINE_WORKER, (enum default_protocol)protocol, WORKER_NODE);
    pipeline_start(&pipeline);
    wait_ms(2000);
    const json_int_t results = figure(RESULTS_NODE, "results", "messages");
    ck_assert_int_lt(results + figure(jobs_node, "jobs", "messages") + 20, pipeline.jobs);
}

static void start_lagging_pipeline(int protocol)
{
    declare(QUORUM);
    RUN(1, "transfer_leadership", "jobs", world_node_name(fixture.world, OTHER_NODE));
    start_lagging_clients(protocol, OTHER_NODE);
}

static void expect_all_results(void)
{
    pipeline.is_feeding = false;
    pipeline_add(&pipeline, PIPELINE_COLLECTOR, DEFAULT_AMQP09, RESULTS_NODE);
    struct buf why = {0};
    for (const uint64_t end_ms = now_ms() + 60000; !pipeline_is_done(&pipeline, &why); why.len = 0) {
        ck_assert_msg(now_ms() < end_ms, "%.*s", (int)why.len, why.ptr);
        wait_ms(100);
    }
    buf_deinit(&why);
    pipeline_end(&pipeline);
}

static void restart(uint32_t node, uint64_t down_ms)
{
    const uint64_t starts = world_node_starts(fixture.world, node);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, down_ms * SIM_MS));
    AWAIT(world_node_starts(fixture.world, node) > starts);
}

static void stop(uint32_t node)
{
    ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, 600 * SIM_S));
    AWAIT(!world_node_is_up(fixture.world, node));
}

static void publish_transient_result(struct peer *p)
{
    amqp_send_basic_publish(&p->out, 1, &(struct amqp_basic_publish){.routing_key = span_str("results")});
    content_frames_put(&p->out, 1, 131072, span_of("\0\0", 2), span_str("m"));
    peer_flush(p);
}

static bool is_any_client_blocked(void)
{
    (void)TRY_RUN(WORKER_NODE, "list_connections", "state");  // It fails if a stopped node is asked too.
    ck_assert_msg(json_array_size(json_object_get(answer, "rows")) > 0, "%s", last_answer());
    return strstr(last_answer(), "\"blocked\"") != NULL;
}

// It holds a job, and publishes a result without confirms.
static void expect_that_a_worker_waits(void)
{
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_publish(p, "jobs", 100);
    amqp09_put_consume(p, "jobs");
    peer_flush(p);
    AWAIT(peer_has_received(p, span_str("mmmm")));
    amqp09_publish(p, "results", 100);
    ck_assert(is_any_client_blocked());
}

// ---- results that lag behind ----

START_TEST(a_node_stores_the_results_of_its_workers_before_it_ends)
{
    fixture_begin(3, NULL);
    start_lagging_pipeline(_i);
    restart(WORKER_NODE, 1000);
    expect_all_results();
    fixture_end();
}
END_TEST

START_TEST(no_job_is_acknowledged_whose_result_went_to_a_stopped_node)
{
    fixture_begin(3, NULL);
    start_lagging_pipeline(_i);
    restart(RESULTS_NODE, 8000);
    expect_all_results();
    fixture_end();
}
END_TEST

START_TEST(a_node_that_has_missed_the_stop_of_another_protects_its_workers_too)
{
    fixture_begin(3, LONG_WAIT);
    start_lagging_pipeline(DEFAULT_AMQP09);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, RESULTS_NODE, 0, 30 * SIM_S));
    AWAIT(!world_node_is_up(fixture.world, RESULTS_NODE));
    restart(WORKER_NODE, 1000);
    expect_all_results();
    fixture_end();
}
END_TEST

// The stop comes a little later in each run, so that it meets every step of the other node's start.
enum { START_TIMES = 16, START_STEP_MS = 20 };

START_TEST(a_node_that_starts_during_the_stop_of_another_protects_its_workers_too)
{
    fixture_begin(3, NULL);
    declare(QUORUM);
    ck_assert(world_inject(fixture.world, WORLD_KILL, WORKER_NODE, 0, SIM_S));
    wait_ms(900 + (uint64_t)_i * START_STEP_MS);
    stop(RESULTS_NODE);
    AWAIT(TRY_RUN(WORKER_NODE, "check_ready"));
    expect_that_a_worker_waits();
    fixture_end();
}
END_TEST

// The second stop comes a little later in each run. In every other one, the node starts on a slow disk.
START_TEST(a_node_that_is_stopped_again_during_its_start_still_counts_as_stopped)
{
    fixture_begin(3, NULL);
    declare(QUORUM);
    if (_i % 2 == 1) {
        world_slow_disk(fixture.world, RESULTS_NODE, 100 * SIM_MS, 10 * SIM_S);
    }
    restart(RESULTS_NODE, 1000);
    const uint64_t step = (uint64_t)_i / 2;
    wait_ms(step * step);
    stop(RESULTS_NODE);
    expect_that_a_worker_waits();
    fixture_end();
}
END_TEST

// A run can be so short that it ends while its connections are still being made. In every other test, the
// worker's node has started in between, so that this is the only run that it meets.
static const uint64_t DELAYS_MS[] = {5, 9, 15};
enum { STOP_TIMES = 8, SHORT_RUNS = 2 * STOP_TIMES * sizeof(DELAYS_MS) / sizeof(DELAYS_MS[0]) };

START_TEST(a_run_that_is_too_short_to_announce_its_stop_counts_as_stopped)
{
    fixture_begin(3, LONG_WAIT);
    declare(QUORUM);
    const uint64_t starts = world_node_starts(fixture.world, RESULTS_NODE);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, RESULTS_NODE, 0, 8 * SIM_S));
    AWAIT(!world_node_is_up(fixture.world, RESULTS_NODE));
    if (_i % 2 == 1) {
        restart(WORKER_NODE, 100);
        AWAIT(TRY_RUN(WORKER_NODE, "check_ready"));
    }
    const uint64_t step = (uint64_t)_i / 2 % STOP_TIMES, delay_ms = DELAYS_MS[_i / 2 / STOP_TIMES];
    world_set_link(fixture.world, WORKER_NODE, RESULTS_NODE,
                   (struct world_link){
                       .bits_per_s = 1000000000, .delay_ns = delay_ms * SIM_MS, .queue_ns = 20 * SIM_MS});
    while (world_node_starts(fixture.world, RESULTS_NODE) == starts) {
        wait_ms(1);
    }
    wait_ms(step * 15);
    stop(RESULTS_NODE);
    wait_ms(2000);
    expect_that_a_worker_waits();
    fixture_end();
}
END_TEST

// Libraries publish without a delivery mode, and these types store such a message like any other.
START_TEST(a_transient_result_for_a_replicated_queue_is_protected_too)
{
    fixture_begin(3, "queue_leader_locator = client-local");
    wait_ms(3000);  // All nodes become voters.
    struct peer *p = peer_open_at(WORKER_NODE, DIALECT_AMQP09, 0);
    amqp09_declare(p, "jobs", "classic", 0);
    amqp09_declare(p, "results", _i ? "stream" : "quorum", 0);
    amqp09_publish(p, "jobs", 100);
    amqp09_put_consume(p, "jobs");
    peer_flush(p);
    AWAIT(peer_has_received(p, span_str("mmmm")));
    for (uint32_t node = OTHER_NODE; node <= RESULTS_NODE; node++) {
        ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, 40 * SIM_S));
        AWAIT(!world_node_is_up(fixture.world, node));
    }
    publish_transient_result(p);
    amqp_send_basic_ack(&p->out, 1, &(struct amqp_basic_ack){.delivery_tag = 1});
    peer_flush(p);
    wait_ms(3000);
    restart(WORKER_NODE, 1000);
    wait_ms(50000);
    ck_assert_int_ge(figure(WORKER_NODE, "jobs", "messages") + figure(WORKER_NODE, "results", "messages"), 1);
    fixture_end();
}
END_TEST

START_TEST(a_planned_promotion_carries_the_results)
{
    sites_begin((struct sites_setup){.primary_nodes = 3, .standby_nodes = 1});
    follow();
    start_lagging_pipeline(_i);
    RUN(STANDBY, "promote_standby");
    expect_all_results();
    sites_end();
}
END_TEST

START_TEST(a_planned_promotion_beside_a_node_that_is_down_carries_the_results)
{
    sites_begin((struct sites_setup){.primary_nodes = 3, .standby_nodes = 1});
    declare(CLASSIC);
    RUN(1, "move_queue", "jobs", world_node_name(fixture.world, WORKER_NODE));
    struct plain_client *c = client_at(OTHER_NODE);
    plain_declare(c, "lone", "x-queue-type=classic");
    publish(c, "lone", (struct plain_message){0}, 1);
    follow();
    ck_assert(
        world_inject(fixture.world, _i < PROTOCOLS ? WORLD_RESTART : WORLD_KILL, OTHER_NODE, 0, 100 * SIM_S));
    AWAIT(status_has(STANDBY, "last_error", "the other queues follow without it"));
    start_lagging_clients(_i % PROTOCOLS, WORKER_NODE);
    RUN(STANDBY, "promote_standby", "--accept-incomplete");
    ck_assert_msg(strstr(last_answer(), "queue 'lone' had no leader"), "%s", last_answer());
    expect_all_results();
    sites_end();
}
END_TEST

START_TEST(a_planned_promotion_loses_no_job_whose_result_is_for_a_stopped_node)
{
    sites_begin((struct sites_setup){.primary_nodes = 3, .standby_nodes = 1});
    follow();
    start_lagging_pipeline(_i);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, RESULTS_NODE, 0, 60 * SIM_S));
    AWAIT(!world_node_is_up(fixture.world, RESULTS_NODE));
    RUN(STANDBY, "promote_standby", "--accept-incomplete");
    ck_assert(!world_node_is_up(fixture.world, RESULTS_NODE));
    pipeline.is_feeding = false;
    AWAIT(TRY_RUN(STANDBY, "recover_standby"));
    expect_all_results();
    sites_end();
}
END_TEST

START_TEST(the_deliveries_that_a_promotion_takes_back_push_nothing_out)
{
    sites_begin((struct sites_setup){.primary_nodes = 3, .standby_nodes = 1});
    struct plain_client *c =
        fill("q", _i ? "x-queue-type=quorum x-max-length=5" : "x-max-length=5 auto-delete", 5);
    hold(OTHER_NODE, "q", 5);
    publish(c, "q", (struct plain_message){.number = 5}, 5);
    follow();
    RUN(STANDBY, "promote_standby");
    ck_assert_int_eq(figure(STANDBY, "q", "messages"), 10);
    sites_end();
}
END_TEST

// A cutover moves the messages as soon as that check has passed.
START_TEST(a_vhost_counts_as_closed_only_when_the_results_are_stored)
{
    fixture_begin(3, NULL);
    start_lagging_pipeline(_i);
    pipeline.is_feeding = false;
    wait_ms(200);
    RUN(OTHER_NODE, "set_vhost_state", "/", "moving_out", "1", "elsewhere");
    AWAIT(TRY_RUN(OTHER_NODE, "check_vhost_closed", "/"));
    ck_assert_int_ge(figure(OTHER_NODE, "results", "messages") + figure(OTHER_NODE, "jobs", "messages"),
                     pipeline.jobs);
    pipeline_end(&pipeline);
    fixture_end();
}
END_TEST

// ---- other clients ----

START_TEST(publishes_that_wait_behind_a_request_are_stored)
{
    fixture_begin(1, NULL);
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(p, "q", "classic", 0);
    world_slow_disk(fixture.world, 1, SIM_S, 3 * SIM_S);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("other"), .durable = true});
    amqp09_publish(p, "q", 100);
    restart(1, 1000);
    AWAIT(figure(1, "q", "messages") >= 0);
    ck_assert_int_eq(figure(1, "q", "messages"), 1);
    fixture_end();
}
END_TEST

// After an orderly close, its next write would succeed.
START_TEST(a_publisher_that_never_reads_is_reset_soon)
{
    fixture_begin(1, NULL);
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_publish(p, "q", 100);
    ck_assert(world_inject(fixture.world, _i ? WORLD_RESTART : WORLD_MAINTENANCE, 1, 0, 10 * SIM_S));
    wait_ms(1000);
    ck_assert(p->has_ended);
    ck_assert_int_eq(p->how, WORLD_RESET);
    fixture_end();
}
END_TEST

START_TEST(a_planned_stop_is_no_failed_delivery)
{
    fixture_begin(1, NULL);
    struct plain_client *publisher = fill("q", "x-queue-type=quorum x-delivery-limit=1", 1);
    plain_close(publisher);
    for (int round = 0; round < 3; round++) {
        struct peer *p = peer_open(_i, 0);
        DIALECTS[_i].put_consume(p, "q");
        peer_flush(p);
        AWAIT(figure(1, "q", "messages_unacknowledged") == 1);
        RUN(1, "drain");
        RUN(1, "revive");
        ck_assert_int_eq(figure(1, "q", "messages_ready"), 1);
    }
    fixture_end();
}
END_TEST

// ---- a full queue with drop-head ----

enum { BY_DRAIN, BY_RESTART, BY_RESTART_OF_THE_QUEUE, BY_CUTOVER, STOPS };
static const char *const LIMITED[] = {"x-max-length=5", "x-queue-type=quorum x-max-length=5"};

// Five messages are ready, and the returned client of that node holds five more. The first node leads.
static struct plain_client *hold_beside_full_queue(const char *arguments, uint32_t node)
{
    struct plain_client *c = fill("q", arguments, 5), *holder = hold(node, "q", 5);
    publish(c, "q", (struct plain_message){.number = 5}, 5);
    return holder;
}

START_TEST(the_deliveries_that_a_planned_stop_takes_back_push_nothing_out)
{
    const int how = _i / 2;
    fixture_begin(3, NULL);
    hold_beside_full_queue(LIMITED[_i % 2], 2);
    if (how == BY_DRAIN) {
        RUN(2, "drain");
    } else if (how == BY_CUTOVER) {
        RUN(1, "set_vhost_state", "/", "moving_out", "1", "elsewhere");
    } else {
        restart(how == BY_RESTART ? 2 : 1, 1000);
    }
    wait_ms(5000);
    if (how != BY_CUTOVER) {
        publish(client_at(3), "q", (struct plain_message){.number = 10}, 1);  // This pushes one out.
    }
    ck_assert_int_eq(figure(3, "q", "messages"), 10);
    fixture_end();
}
END_TEST

START_TEST(the_limit_returns_as_the_queue_is_consumed)
{
    fixture_begin(1, NULL);
    hold_beside_full_queue(LIMITED[_i], 1);
    restart(1, 1000);
    AWAIT(figure(1, "q", "messages") >= 0);
    publish(client_at(1), "q", (struct plain_message){.number = 10}, 1);
    ck_assert_int_eq(figure(1, "q", "messages"), 10);
    struct plain_client *consumer = drain(1, "q");
    AWAIT(figure(1, "q", "messages") == 0);  // The close is a reset, which drops acknowledgements under way.
    plain_close(consumer);
    AWAIT(figure(1, "q", "consumers") == 0);
    publish(client_at(1), "q", (struct plain_message){.number = 11}, 10);
    ck_assert_int_eq(figure(1, "q", "messages"), 5);
    fixture_end();
}
END_TEST

// RabbitMQ 4.3 does the same.
START_TEST(the_deliveries_of_a_client_that_closes_do_push_messages_out)
{
    fixture_begin(1, NULL);
    plain_close(hold_beside_full_queue(LIMITED[_i], 1));
    wait_ms(1000);
    ck_assert_int_eq(figure(1, "q", "messages"), 5);
    fixture_end();
}
END_TEST

// ---- quotas ----

static const char *const QUOTAS[] = {"{\"publish-rate-per-node\": 1}",
                                     "{\"publish-rate-per-node\": 1, \"max-messages\": 2}"};

// The results wait behind a request of their channel, so the other channel's acknowledgement passes them.
START_TEST(results_that_wait_for_a_quota_are_stored)
{
    enum { RESULTS = 30 };
    fixture_begin(1, NULL);
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(p, "jobs", "classic", 0);
    amqp09_declare(p, "results", "classic", 0);
    amqp09_publish(p, "jobs", 100);
    amqp_send_channel_open(&p->out, 2, &(struct amqp_channel_open){});
    amqp_send_basic_consume(&p->out, 2, &(struct amqp_basic_consume){.queue = span_str("jobs")});
    peer_flush(p);
    world_slow_disk(fixture.world, 1, SIM_S, 3 * SIM_S);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("other"), .durable = true});
    for (int n = 0; n < RESULTS; n++) {
        amqp_send_basic_publish(&p->out, 1, &(struct amqp_basic_publish){.routing_key = span_str("results")});
        content_frames_put(&p->out, 1, 131072, span_of("\x10\0\2", 3), span_str("persistent"));
    }
    amqp_send_basic_ack(&p->out, 2, &(struct amqp_basic_ack){.delivery_tag = 1});
    RUN(1, "set_quota", QUOTAS[_i]);
    peer_flush(p);
    AWAIT(figure(1, "jobs", "messages") == 0);
    wait_ms(4000);
    restart(1, 1000);
    AWAIT(figure(1, "results", "messages") >= 0);
    ck_assert_int_eq(figure(1, "results", "messages"), RESULTS);
    fixture_end();
}
END_TEST

// ---- clients that are left alone ----

enum { HOLDS_NOTHING, SENDS_TRANSIENT, USES_CONFIRMS, SPARED_CLIENTS };

START_TEST(a_client_that_can_lose_no_job_goes_on)
{
    fixture_begin(3, NULL);
    declare(QUORUM);
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_publish(p, "jobs", 100);
    if (_i != HOLDS_NOTHING) {
        amqp09_put_consume(p, "jobs");
    }
    if (_i == USES_CONFIRMS) {
        amqp_send_confirm_select(&p->out, 1, &(struct amqp_confirm_select){0});
    }
    peer_flush(p);
    stop(RESULTS_NODE);
    if (_i == SENDS_TRANSIENT) {
        publish_transient_result(p);
    } else {
        amqp09_publish(p, "results", 100);
    }
    wait_ms(2000);
    ck_assert(!is_any_client_blocked());
    ck_assert(!p->has_ended);
    fixture_end();
}
END_TEST

// Each worker has its own session lane, so several clients try.
START_TEST(a_crash_does_not_count_as_a_stop)
{
    fixture_begin(3, _i ? "warren.workers = 2" : NULL);
    declare(QUORUM);
    ck_assert(world_inject(fixture.world, WORLD_KILL, RESULTS_NODE, 0, 600 * SIM_S));
    wait_ms(2000);
    for (int i = 0; i < 4; i++) {
        struct peer *p = peer_open(DIALECT_AMQP09, 0);
        amqp09_publish(p, "jobs", 100);
        amqp09_put_consume(p, "jobs");
        peer_flush(p);
        AWAIT(peer_has_received(p, span_str("mmmm")));
        amqp09_publish(p, "results", 100);
        ck_assert(!is_any_client_blocked());
        peer_close(p);
    }
    fixture_end();
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("planned stops");
    TCase *quick = add_part(suite, "quick", 600), *rest = add_long_part(suite, "rest", 600);
    tcase_add_loop_test(quick, a_node_stores_the_results_of_its_workers_before_it_ends, 0, PROTOCOLS);
    add_sweep(quick, rest, no_job_is_acknowledged_whose_result_went_to_a_stopped_node, PROTOCOLS, 2);
    tcase_add_test(quick, a_node_that_has_missed_the_stop_of_another_protects_its_workers_too);
    tcase_add_loop_test(quick, a_node_that_starts_during_the_stop_of_another_protects_its_workers_too, 0,
                        START_TIMES);
    tcase_add_loop_test(quick, a_node_that_is_stopped_again_during_its_start_still_counts_as_stopped, 0,
                        START_TIMES);
    add_sweep(quick, rest, a_run_that_is_too_short_to_announce_its_stop_counts_as_stopped, SHORT_RUNS, 5);
    tcase_add_loop_test(quick, a_transient_result_for_a_replicated_queue_is_protected_too, 0, 2);
    add_sweep(quick, rest, a_planned_promotion_carries_the_results, PROTOCOLS, 3);
    add_sweep(quick, rest, a_planned_promotion_beside_a_node_that_is_down_carries_the_results, 2 * PROTOCOLS,
              4);
    add_sweep(quick, rest, a_planned_promotion_loses_no_job_whose_result_is_for_a_stopped_node, PROTOCOLS, 3);
    tcase_add_loop_test(quick, the_deliveries_that_a_promotion_takes_back_push_nothing_out, 0, 2);
    tcase_add_loop_test(quick, a_vhost_counts_as_closed_only_when_the_results_are_stored, 0, PROTOCOLS);
    tcase_add_test(quick, publishes_that_wait_behind_a_request_are_stored);
    tcase_add_loop_test(quick, a_publisher_that_never_reads_is_reset_soon, 0, 2);
    tcase_add_loop_test(quick, a_planned_stop_is_no_failed_delivery, DIALECT_AMQP09, DIALECT_AMQP10 + 1);
    tcase_add_loop_test(quick, the_deliveries_that_a_planned_stop_takes_back_push_nothing_out, 0, 2 * STOPS);
    tcase_add_loop_test(quick, the_limit_returns_as_the_queue_is_consumed, 0, 2);
    tcase_add_loop_test(quick, the_deliveries_of_a_client_that_closes_do_push_messages_out, 0, 2);
    tcase_add_loop_test(quick, results_that_wait_for_a_quota_are_stored, 0, 2);
    tcase_add_loop_test(quick, a_client_that_can_lose_no_job_goes_on, 0, SPARED_CLIENTS);
    tcase_add_loop_test(quick, a_crash_does_not_count_as_a_stop, 0, 2);
    return run_parts(suite);
}
