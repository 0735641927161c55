// SPDX-License-Identifier: Apache-2.0
// links: world
// A worker without confirms waits for a stopped queue only if its result has nowhere else to go, and only for
// ten seconds. It is never disconnected for it (docs/start/guarantees.md, "While a queue's node is stopped").
#include "tests/sim/pipelines/pipeline.h"
#include "tests/unit/node/standby/sites_fixture.h"
#include "tests/unit/parts.h"

enum { WORKER_NODE = 1, COPIES_NODE = 2, RESULTS_NODE = 3 };
enum { TWO_CHANNELS = DEFAULT_STOMP + 1, WORKERS };

static struct pipeline pipeline;

static void place(const char *queue, uint32_t node)
{
    RUN(1, "move_queue", queue, world_node_name(fixture.world, node));
}

static const char CLASSIC[] = "{\"x-queue-type\": \"classic\"}";

static void begin_with(const char *config, const char *jobs, unsigned extras)
{
    fixture_begin(3, config);
    ck_assert_msg(ask(1, pipeline_declaration(jobs, CLASSIC, extras)), "%s", last_answer());
    if (jobs == CLASSIC) {
        place("jobs", WORKER_NODE);
    }
    place("results", RESULTS_NODE);
    if (extras & PIPELINE_COPIES) {
        place("copies", COPIES_NODE);
    }
}

static void begin(unsigned extras)
{
    begin_with(NULL, CLASSIC, extras);
}

// For the tests of what happens during a wait.
static void begin_without_bound(unsigned extras)
{
    begin_with("warren.stopped_queue_wait = infinity", CLASSIC, extras);
}

static const struct pipeline_application *start_worker(int kind)
{
    pipeline = (struct pipeline){
        .world = fixture.world, .result_bytes = 100, .tick_ns = 50 * SIM_MS, .is_feeding = true};
    pipeline_add(&pipeline, PIPELINE_FEEDER, DEFAULT_AMQP09, WORKER_NODE);
    const enum default_protocol protocol =
        kind == TWO_CHANNELS ? DEFAULT_AMQP09 : (enum default_protocol)kind;
    struct pipeline_application *worker = pipeline_add(&pipeline, PIPELINE_WORKER, protocol, WORKER_NODE);
    worker->setup.has_two_channels = kind == TWO_CHANNELS;
    pipeline_start(&pipeline);
    wait_ms(1000);
    return worker;
}

static void stop(uint32_t node, uint64_t down_s)
{
    ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, down_s * SIM_S));
    AWAIT(!world_node_is_up(fixture.world, node));
}

// A move that begins during the shutdown makes the queue count as replicated, but its restart still ends all
// sessions. The slow disk keeps the node running for that long.
static void stop_and_move(uint32_t node, const char *queue, uint32_t to)
{
    world_slow_disk(fixture.world, node, 300 * SIM_MS, 20 * SIM_S);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, node, 0, 10 * SIM_S));
    wait_ms(200);
    json_t *move = world_request("move_queue", queue, world_node_name(fixture.world, to), NULL);
    world_command(fixture.world, WORKER_NODE, move, NULL, NULL);
}

static bool is_blocked(void)
{
    TRY_RUN(WORKER_NODE, "list_connections", "state");  // It fails if it misses a node that may be running.
    ck_assert_msg(json_object_get(answer, "rows"), "%s", last_answer());
    return strstr(last_answer(), "\"blocked\"") != NULL;
}

static void await_all_jobs(void)
{
    pipeline.is_feeding = false;
    wait_ms(1000);
    AWAIT(figure(WORKER_NODE, "jobs", "messages") == 0);
}

static void expect_undisturbed(const struct pipeline_application *worker)
{
    ck_assert_uint_eq(worker->connects, 1);
    for (uint32_t job = 1; job <= pipeline.jobs; job++) {
        ck_assert_uint_eq(pipeline.runs[job], 1);
    }
    ck_assert(!is_blocked());
}

static json_int_t missed_copies(void)
{
    RUN(WORKER_NODE, "local_metrics");
    json_t *protocols = json_object_get(json_object_get(answer, "object"), "protocols");
    json_int_t sum = 0;
    const char *name;
    json_t *counters;
    json_object_foreach(protocols, name, counters)
    {
        sum += json_integer_value(json_object_get(counters, "missed_copies"));
    }
    return sum;
}

static void end(void)
{
    pipeline_end(&pipeline);
    fixture_end();
}

// ---- workers of each protocol ----

START_TEST(a_worker_goes_on_while_another_subscriber_is_stopped)
{
    begin(PIPELINE_COPIES);
    const struct pipeline_application *worker = start_worker(_i);
    stop(COPIES_NODE, 600);
    wait_ms(5000);
    await_all_jobs();
    expect_undisturbed(worker);
    ck_assert_int_eq(figure(RESULTS_NODE, "results", "messages"), pipeline.jobs);
    end();
}
END_TEST

START_TEST(a_worker_goes_on_after_another_subscribers_node_has_crashed)
{
    begin(PIPELINE_COPIES);
    const struct pipeline_application *worker = start_worker(_i);
    ck_assert(world_inject(fixture.world, WORLD_KILL, COPIES_NODE, 0, 600 * SIM_S));
    wait_ms(15000);
    await_all_jobs();
    expect_undisturbed(worker);
    ck_assert_int_eq(figure(RESULTS_NODE, "results", "messages"), pipeline.jobs);
    end();
}
END_TEST

// The stop is longer than any of a connection's deadlines.
START_TEST(a_worker_waits_for_the_only_queue_of_its_results)
{
    begin_without_bound(0);
    const struct pipeline_application *worker = start_worker(_i);
    stop(RESULTS_NODE, 70);
    wait_ms(3000);
    pipeline.is_feeding = false;
    ck_assert(is_blocked());
    RUN(WORKER_NODE, "list_connections", "blocked_reason");
    ck_assert_msg(strstr(last_answer(), "queue 'results'"), "%s", last_answer());
    TRY_RUN(COPIES_NODE, "doctor");
    json_t *findings = json_object_get(json_object_get(answer, "object"), "findings");
    char *text = json_dumps(findings ? findings : answer, JSON_COMPACT);
    ck_assert_msg(strstr(text, "publishers_waiting"), "%.3000s", text);
    free(text);
    await_all_jobs();
    expect_undisturbed(worker);
    AWAIT(figure(WORKER_NODE, "results", "messages") == pipeline.jobs);
    end();
}
END_TEST

START_TEST(a_result_that_has_waited_arrives_although_its_queue_is_being_moved)
{
    begin_without_bound(0);
    start_worker(_i);
    stop_and_move(RESULTS_NODE, "results", COPIES_NODE);
    pipeline.is_feeding = false;
    AWAIT(is_blocked());
    await_all_jobs();
    AWAIT(figure(WORKER_NODE, "results", "messages") == pipeline.jobs);
    end();
}
END_TEST

START_TEST(a_worker_goes_on_when_another_subscriber_returns_during_its_move)
{
    begin(PIPELINE_COPIES);
    const struct pipeline_application *worker = start_worker(_i);
    stop_and_move(COPIES_NODE, "copies", RESULTS_NODE);
    wait_ms(25000);
    await_all_jobs();
    expect_undisturbed(worker);
    ck_assert_int_eq(figure(RESULTS_NODE, "results", "messages"), pipeline.jobs);
    // A copy that was in transit at the stop can have arrived and still be counted.
    ck_assert_int_ge(figure(RESULTS_NODE, "copies", "messages") + missed_copies(), pipeline.jobs);
    end();
}
END_TEST

START_TEST(an_older_mqtt_publisher_waits_for_a_stopped_queue_that_is_being_moved)
{
    begin_without_bound(0);
    place("jobs", RESULTS_NODE);
    pipeline = (struct pipeline){.world = fixture.world, .tick_ns = 50 * SIM_MS, .is_feeding = true};
    const struct pipeline_application *feeder =
        pipeline_add(&pipeline, PIPELINE_FEEDER, DEFAULT_MQTT, WORKER_NODE);
    pipeline_start(&pipeline);
    wait_ms(1000);
    pipeline.is_feeding = false;  // A message that is in transit at the stop may be refused.
    wait_ms(1000);
    world_slow_disk(fixture.world, RESULTS_NODE, 300 * SIM_MS, 20 * SIM_S);
    amqp09_publish(peer_open(DIALECT_AMQP09, 0), "results", 100);  // The shutdown has to store it.
    stop_and_move(RESULTS_NODE, "jobs", COPIES_NODE);
    AWAIT(!world_node_is_up(fixture.world, RESULTS_NODE));
    pipeline.is_feeding = true;
    wait_ms(25000);
    pipeline.is_feeding = false;
    AWAIT(pipeline.is_confirmed[pipeline.jobs]);
    ck_assert_uint_eq(feeder->connects, 1);
    AWAIT(figure(WORKER_NODE, "jobs", "messages") == pipeline.jobs);
    end();
}
END_TEST

// Earlier copies are outstanding at the queue that returns first, and it is the only one to get the result.
START_TEST(a_result_that_has_waited_for_two_queues_arrives_in_the_one_that_is_being_moved)
{
    begin_without_bound(PIPELINE_COPIES);
    start_worker(_i);
    stop_and_move(COPIES_NODE, "copies", WORKER_NODE);
    AWAIT(!world_node_is_up(fixture.world, COPIES_NODE));
    stop(RESULTS_NODE, 60);
    AWAIT(is_blocked());
    await_all_jobs();
    AWAIT(TRY_RUN(RESULTS_NODE, "check_ready"));
    pipeline_add(&pipeline, PIPELINE_COLLECTOR, DEFAULT_AMQP09, WORKER_NODE);
    pipeline_add(&pipeline, PIPELINE_COLLECTOR, DEFAULT_AMQP09, WORKER_NODE)->setup.queue = "copies";
    struct buf why = {0};
    AWAIT(pipeline_is_done(&pipeline, &why));
    buf_deinit(&why);
    end();
}
END_TEST

START_TEST(the_wait_ends_when_the_queue_is_deleted)
{
    begin_without_bound(0);
    const struct pipeline_application *worker = start_worker(_i);
    stop(RESULTS_NODE, 600);
    AWAIT(is_blocked());
    RUN(WORKER_NODE, "delete_queue", "results");
    await_all_jobs();
    expect_undisturbed(worker);
    end();
}
END_TEST

// Nothing behind the result that waits may be handled when the connection ends, or its job would be gone.
enum { BY_RESTART, BY_DRAIN, BY_OPERATOR, BY_HANGUP, ENDS };

START_TEST(the_jobs_of_a_waiting_worker_return_when_its_connection_ends)
{
    begin_without_bound(0);
    start_worker(_i % WORKERS);
    stop(RESULTS_NODE, 100);
    AWAIT(is_blocked());
    pipeline.is_feeding = false;
    wait_ms(1000);
    pipeline.applications[1].rests_until = UINT64_MAX;
    const int how = _i / WORKERS;
    if (how == BY_RESTART) {
        stop(WORKER_NODE, 1);
    } else if (how == BY_DRAIN) {
        RUN(WORKER_NODE, "drain");
        RUN(WORKER_NODE, "revive");
    } else if (how == BY_OPERATOR) {
        RUN(WORKER_NODE, "close_all_connections", "a test");
    } else {
        default_close(&pipeline.applications[1].client);
    }
    pipeline_end(&pipeline);
    wait_ms(10000);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages_unacknowledged"), 0);
    AWAIT(figure(WORKER_NODE, "results", "messages") > 0);
    wait_ms(1000);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages") + figure(WORKER_NODE, "results", "messages"),
                     pipeline.jobs);
    fixture_end();
}
END_TEST

START_TEST(a_rolling_restart_loses_no_result_and_repeats_little)
{
    begin(0);
    start_worker(_i);
    for (uint32_t node = 3; node >= 1; node--) {
        stop(node, 9);
        AWAIT(TRY_RUN(node, "check_ready"));
    }
    await_all_jobs();
    pipeline_add(&pipeline, PIPELINE_COLLECTOR, DEFAULT_AMQP09, RESULTS_NODE);
    struct buf why = {0};
    AWAIT(pipeline_is_done(&pipeline, &why));
    buf_deinit(&why);
    ck_assert_uint_eq(pipeline_find_repeated_job(&pipeline), 0);
    end();
}
END_TEST

// ---- the end of the wait ----

static bool are_all_nodes_running(void)
{
    RUN(WORKER_NODE, "cluster_status");
    return json_array_size(json_object_get(json_object_get(answer, "object"), "running_nodes")) == 3;
}

// A shutdown that takes its time does not shorten the wait.
START_TEST(a_worker_goes_on_ten_seconds_after_the_stop)
{
    begin(0);
    const struct pipeline_application *worker = start_worker(_i);
    world_slow_disk(fixture.world, RESULTS_NODE, 600 * SIM_MS, 20 * SIM_S);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, RESULTS_NODE, 0, 600 * SIM_S));
    AWAIT(!are_all_nodes_running());
    const uint64_t stopped_at = now_ms();
    wait_ms(9000);
    ck_assert(is_blocked());
    ck_assert_int_eq(missed_copies(), 0);
    ck_assert_uint_lt(now_ms(), stopped_at + 10500);
    wait_ms(stopped_at + 10500 - now_ms());
    ck_assert(!is_blocked());
    await_all_jobs();
    expect_undisturbed(worker);
    ck_assert_int_gt(missed_copies(), 0);
    end();
}
END_TEST

// Its library repeats the message on each new connection, until the queue is back.
START_TEST(an_older_mqtt_publisher_is_closed_without_an_acknowledgement_after_ten_seconds)
{
    begin(0);
    place("jobs", RESULTS_NODE);
    pipeline = (struct pipeline){.world = fixture.world, .tick_ns = 50 * SIM_MS};
    const struct pipeline_application *feeder =
        pipeline_add(&pipeline, PIPELINE_FEEDER, DEFAULT_MQTT, WORKER_NODE);
    pipeline_start(&pipeline);
    wait_ms(1000);
    stop(RESULTS_NODE, 20);
    pipeline.is_feeding = true;
    wait_ms(9000);
    ck_assert_uint_eq(feeder->connects, 1);
    wait_ms(3000);
    pipeline.is_feeding = false;
    ck_assert_uint_gt(feeder->connects, 1);
    for (uint32_t job = 1; job <= pipeline.jobs; job++) {
        ck_assert(!pipeline.is_confirmed[job]);
    }
    AWAIT(pipeline.is_confirmed[pipeline.jobs]);
    AWAIT(figure(WORKER_NODE, "jobs", "messages") >= pipeline.jobs);
    end();
}
END_TEST

// One failure sends a job to the queue "failed".
static void begin_with_delivery_limit(void)
{
    begin_with(NULL,
               "{\"x-queue-type\": \"quorum\", \"x-delivery-limit\": 0, \"x-dead-letter-exchange\": \"\", "
               "\"x-dead-letter-routing-key\": \"failed\"}",
               0);
    amqp09_declare(peer_open(DIALECT_AMQP09, 0), "failed", "quorum", 0);
}

// The last of these comes so late that some protocols act on it only after the wait.
enum { CLOSED_BY_OPERATOR, CLOSED_BY_CLIENT, CLOSED_AT_THE_LAST_MOMENT, CLOSES };

START_TEST(a_close_during_the_wait_is_no_failure_of_the_jobs)
{
    begin_with_delivery_limit();
    start_worker(_i % WORKERS);
    const int how = _i / WORKERS;
    stop(RESULTS_NODE, 8);
    wait_ms(how == CLOSED_AT_THE_LAST_MOMENT ? 7000 : 1000);
    ck_assert(is_blocked());
    pipeline.is_feeding = false;
    wait_ms(200);
    pipeline.applications[1].rests_until = UINT64_MAX;
    if (how == CLOSED_BY_OPERATOR) {
        RUN(WORKER_NODE, "close_all_connections", "a test");
    }
    pipeline_end(&pipeline);
    wait_ms(15000);
    ck_assert_int_eq(figure(WORKER_NODE, "failed", "messages"), 0);
    ck_assert_int_ge(figure(WORKER_NODE, "jobs", "messages_ready") +
                         figure(WORKER_NODE, "results", "messages"),
                     pipeline.jobs);
    fixture_end();
}
END_TEST

// ---- single frames ----

// It holds a job on its second channel.
static struct peer *open_holder(void)
{
    struct peer *p = peer_open(DIALECT_AMQP09, 0);
    amqp09_publish(p, "jobs", 100);
    amqp_send_channel_open(&p->out, 2, &(struct amqp_channel_open){});
    amqp_send_basic_consume(&p->out, 2, &(struct amqp_basic_consume){.queue = span_str("jobs")});
    peer_flush(p);
    AWAIT(peer_has_received(p, span_str("mmmm")));
    return p;
}

static void acknowledge(struct peer *p)
{
    amqp_send_basic_ack(&p->out, 2, &(struct amqp_basic_ack){.delivery_tag = 1});
    peer_flush(p);
}

START_TEST(the_ten_seconds_count_from_the_stop_and_not_for_each_connection)
{
    begin(0);
    struct peer *early = open_holder(), *late;
    stop(RESULTS_NODE, 600);
    wait_ms(7000);
    amqp09_publish(early, "results", 100);
    acknowledge(early);
    ck_assert(is_blocked());
    wait_ms(3500);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages"), 0);
    peer_close(early);
    late = open_holder();
    amqp09_publish(late, "results", 100);
    acknowledge(late);
    ck_assert(!is_blocked());
    ck_assert_int_eq(missed_copies(), 2);
    fixture_end();
}
END_TEST

// It cannot know when the other node was stopped.
START_TEST(a_node_that_starts_during_the_stop_counts_from_its_own_start)
{
    begin(0);
    stop(RESULTS_NODE, 600);
    wait_ms(30000);
    stop(WORKER_NODE, 1);
    AWAIT(TRY_RUN(WORKER_NODE, "check_ready"));
    struct peer *p = open_holder();
    amqp09_publish(p, "results", 100);
    acknowledge(p);
    ck_assert(is_blocked());
    wait_ms(10000);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages"), 0);
    fixture_end();
}
END_TEST

START_TEST(a_close_counts_as_a_failure_again_after_the_wait)
{
    begin_with_delivery_limit();
    struct peer *p = open_holder();
    stop(RESULTS_NODE, 3);
    amqp09_publish(p, "results", 100);
    ck_assert(is_blocked());
    wait_ms(8000);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages"), 1);
    peer_close(p);
    AWAIT(figure(WORKER_NODE, "failed", "messages") == 1);
    fixture_end();
}
END_TEST

// As the Java client does when its write blocks, it neither reads nor sends a heartbeat.
START_TEST(a_waiting_worker_with_a_backlog_is_not_closed_for_missed_heartbeats)
{
    begin(0);
    struct peer *feeder = peer_open(DIALECT_AMQP09, 0), *p = peer_open(DIALECT_AMQP09, 2);
    amqp09_put_consume(p, "jobs");
    peer_flush(p);
    world_socket_set_reading(p->socket, false);
    amqp09_publish(feeder, "jobs", 2000000);
    stop(RESULTS_NODE, 8);
    amqp09_publish(p, "results", 100);
    wait_ms(7000);
    ck_assert(is_blocked());
    world_socket_set_reading(p->socket, true);
    AWAIT(figure(WORKER_NODE, "results", "messages") == 1);
    fixture_end();
}
END_TEST

START_TEST(a_worker_waits_if_all_its_queues_are_stopped)
{
    begin_without_bound(PIPELINE_COPIES);
    place("copies", RESULTS_NODE);
    struct peer *p = open_holder();
    stop(RESULTS_NODE, 10);
    amqp09_publish(p, "results", 100);
    acknowledge(p);
    ck_assert_int_eq(figure(WORKER_NODE, "jobs", "messages"), 1);
    AWAIT(figure(WORKER_NODE, "jobs", "messages") == 0);
    AWAIT(figure(WORKER_NODE, "results", "messages") == 1 && figure(WORKER_NODE, "copies", "messages") == 1);
    fixture_end();
}
END_TEST

START_TEST(a_result_that_has_waited_arrives_in_a_moving_queue_that_its_channel_has_read)
{
    begin_without_bound(0);
    struct peer *p = open_holder();
    const struct span tag = span_str("reader");
    amqp_send_basic_consume(&p->out, 1,
                            &(struct amqp_basic_consume){.queue = span_str("results"), .consumer_tag = tag});
    amqp_send_basic_cancel(&p->out, 1, &(struct amqp_basic_cancel){.consumer_tag = tag});
    peer_flush(p);
    wait_ms(500);
    world_slow_disk(fixture.world, RESULTS_NODE, 300 * SIM_MS, 20 * SIM_S);
    amqp09_publish(p, "results", 100);  // The shutdown has to store it.
    stop_and_move(RESULTS_NODE, "results", COPIES_NODE);
    AWAIT(!world_node_is_up(fixture.world, RESULTS_NODE));
    amqp09_publish(p, "results", 100);
    acknowledge(p);
    AWAIT(figure(WORKER_NODE, "jobs", "messages") == 0);
    AWAIT(figure(WORKER_NODE, "results", "messages") == 2);
    fixture_end();
}
END_TEST

// The result is put aside behind a slow request of its channel, and the acknowledgement passes it.
START_TEST(a_result_waits_although_its_acknowledgement_has_overtaken_it)
{
    begin_without_bound(0);
    struct peer *p = open_holder();
    stop(RESULTS_NODE, 20);
    world_slow_disk(fixture.world, COPIES_NODE, SIM_S, 3 * SIM_S);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str("other"), .durable = true});
    amqp09_publish(p, "results", 100);
    acknowledge(p);
    AWAIT(is_blocked());
    AWAIT(figure(WORKER_NODE, "results", "messages") == 1);
    fixture_end();
}
END_TEST

START_TEST(the_consumer_timeout_takes_the_jobs_of_a_waiting_worker_back)
{
    begin_without_bound(0);
    RUN(1, "delete_queue", "jobs");
    struct peer *admin = peer_open(DIALECT_AMQP09, 0);
    amqp09_declare(admin, "jobs", "quorum", 0);
    RUN(1, "set_policy", "p", "^jobs$", "{\"consumer-timeout\": 20000}");
    struct peer *p = open_holder();
    stop(RESULTS_NODE, 600);
    amqp09_publish(p, "results", 100);
    acknowledge(p);
    ck_assert(is_blocked());
    AWAIT(figure(WORKER_NODE, "jobs", "messages_ready") == 1);
    fixture_end();
}
END_TEST

// The slow disk keeps the queue's node running for a while after it has closed the first consumer.
START_TEST(a_stopping_node_does_not_deliver_the_jobs_that_it_takes_back)
{
    begin(0);
    open_holder();
    struct peer *other = peer_open_at(COPIES_NODE, DIALECT_AMQP09, 0);
    amqp09_put_consume(other, "jobs");
    peer_flush(other);
    if (_i == 1) {  // During a move the queue runs on raft, although only one replica votes.
        world_slow_disk(fixture.world, RESULTS_NODE, 3 * SIM_S, 10 * SIM_S);
        json_t *move =
            world_request("move_queue", "jobs", world_node_name(fixture.world, RESULTS_NODE), NULL);
        world_command(fixture.world, WORKER_NODE, move, NULL, NULL);
        wait_ms(500);
    }
    world_slow_disk(fixture.world, WORKER_NODE, 300 * SIM_MS, 5 * SIM_S);
    stop(WORKER_NODE, 20);
    ck_assert(!peer_has_received(other, span_str("mmmm")));
    if (_i == 0) {
        AWAIT(figure(COPIES_NODE, "jobs", "messages_ready") == 1);
    } else {
        AWAIT(peer_has_received(other, span_str("mmmm")));
    }
    fixture_end();
}
END_TEST

// Its channel would wait for the answer, and so hold up the shutdown.
START_TEST(a_stopping_node_answers_a_get_with_a_job_that_it_has_taken_back)
{
    begin(0);
    open_holder();
    struct peer *other = peer_open_at(COPIES_NODE, DIALECT_AMQP09, 0);
    world_slow_disk(fixture.world, WORKER_NODE, 300 * SIM_MS, 5 * SIM_S);
    ck_assert(world_inject(fixture.world, WORLD_RESTART, WORKER_NODE, 0, 20 * SIM_S));
    wait_ms(50);
    amqp_send_basic_get(&other->out, 1, &(struct amqp_basic_get){.queue = span_str("jobs")});
    peer_flush(other);
    AWAIT(!world_node_is_up(fixture.world, WORKER_NODE));
    ck_assert(peer_has_received(other, span_str("mmmm")));
    fixture_end();
}
END_TEST

// A slow disk makes the node close the other consumers later than the first. Either they wait for the answer
// to a request, or their thread has yet to hand the metadata store over.
enum { BEHIND_A_REQUEST, BEHIND_A_HANDOVER, DELAYS };

START_TEST(a_job_that_a_drain_takes_back_goes_to_no_other_client_of_that_node)
{
    const bool has_requests = _i % DELAYS == BEHIND_A_REQUEST, is_quorum = _i >= DELAYS;
    const char *type = is_quorum ? "{\"x-queue-type\": \"quorum\"}" : "{\"x-queue-type\": \"classic\"}";
    fixture_begin(3, has_requests ? "warren.workers = 1" : "warren.workers = 2");
    ck_assert_msg(ask(1, pipeline_declaration(type, type, 0)), "%s", last_answer());
    RUN(1, is_quorum ? "transfer_leadership" : "move_queue", "jobs",
        world_node_name(fixture.world, COPIES_NODE));
    if (has_requests) {
        RUN(WORKER_NODE, "drain");  // So nothing is left to hand over.
        RUN(WORKER_NODE, "revive");
    } else {
        peer_open(DIALECT_AMQP09, 0);  // The next client gets the other thread.
    }
    open_holder();
    struct peer *others[4];
    for (int i = 0; i < 4; i++) {
        others[i] = peer_open(DIALECT_AMQP09, 0);
        amqp09_put_consume(others[i], "jobs");
        peer_flush(others[i]);
    }
    wait_ms(500);
    world_slow_disk(fixture.world, has_requests ? WORKER_NODE : RESULTS_NODE, 900 * SIM_MS, 5 * SIM_S);
    for (int i = 0; has_requests && i < 4; i++) {
        amqp_send_queue_declare(&others[i]->out, 1, &(struct amqp_queue_declare){.durable = true});
        amqp09_publish(others[i], "results", 100);
    }
    RUN(WORKER_NODE, "drain");
    for (int i = 0; i < 4; i++) {
        ck_assert(!peer_has_received(others[i], span_str("mmmm")));
    }
    AWAIT(figure(COPIES_NODE, "jobs", "messages_ready") == 1);
    RUN(WORKER_NODE, "revive");
    struct peer *next = peer_open(DIALECT_AMQP09, 0);
    amqp09_put_consume(next, "jobs");
    peer_flush(next);
    AWAIT(peer_has_received(next, span_str("mmmm")));
    fixture_end();
}
END_TEST

// A receipt stands for all earlier messages, so none may follow a missing copy.
START_TEST(a_stomp_worker_gets_no_receipt_after_a_missing_copy)
{
    begin(PIPELINE_COPIES);
    start_worker(DEFAULT_STOMP);
    stop(COPIES_NODE, 600);
    wait_ms(1000);
    await_all_jobs();
    struct default_client *c = &pipeline.applications[1].client;
    ck_assert_uint_eq(pipeline.applications[1].connects, 1);
    static const char FRAME[] = "BEGIN\ntransaction:t\nreceipt:r\n\n";
    world_socket_send(c->socket, span_of(FRAME, sizeof(FRAME)));
    wait_ms(1000);
    ck_assert_uint_gt(pipeline.applications[1].connects, 1);
    end();
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("stopped queues");
    TCase *quick = add_part(suite, "quick", 600), *rest = add_long_part(suite, "rest", 600);
    tcase_add_loop_test(quick, a_worker_goes_on_while_another_subscriber_is_stopped, 0, WORKERS);
    tcase_add_loop_test(quick, a_worker_goes_on_after_another_subscribers_node_has_crashed, 0, WORKERS);
    tcase_add_loop_test(quick, a_worker_waits_for_the_only_queue_of_its_results, 0, WORKERS);
    tcase_add_loop_test(quick, a_result_that_has_waited_arrives_although_its_queue_is_being_moved, 0,
                        WORKERS);
    tcase_add_loop_test(quick, a_worker_goes_on_when_another_subscriber_returns_during_its_move, 0, WORKERS);
    tcase_add_test(quick, an_older_mqtt_publisher_waits_for_a_stopped_queue_that_is_being_moved);
    tcase_add_loop_test(quick, a_result_that_has_waited_for_two_queues_arrives_in_the_one_that_is_being_moved,
                        0, WORKERS);
    tcase_add_loop_test(quick, the_wait_ends_when_the_queue_is_deleted, 0, WORKERS);
    add_sweep(quick, rest, the_jobs_of_a_waiting_worker_return_when_its_connection_ends, WORKERS * ENDS, 5);
    tcase_add_loop_test(quick, a_rolling_restart_loses_no_result_and_repeats_little, 0, WORKERS);
    tcase_add_loop_test(quick, a_worker_goes_on_ten_seconds_after_the_stop, 0, WORKERS);
    tcase_add_test(quick, an_older_mqtt_publisher_is_closed_without_an_acknowledgement_after_ten_seconds);
    add_sweep(quick, rest, a_close_during_the_wait_is_no_failure_of_the_jobs, WORKERS * CLOSES, 5);
    tcase_add_test(quick, the_ten_seconds_count_from_the_stop_and_not_for_each_connection);
    tcase_add_test(quick, a_node_that_starts_during_the_stop_counts_from_its_own_start);
    tcase_add_test(quick, a_close_counts_as_a_failure_again_after_the_wait);
    tcase_add_test(quick, a_waiting_worker_with_a_backlog_is_not_closed_for_missed_heartbeats);
    tcase_add_test(quick, a_worker_waits_if_all_its_queues_are_stopped);
    tcase_add_test(quick, a_result_that_has_waited_arrives_in_a_moving_queue_that_its_channel_has_read);
    tcase_add_test(quick, a_result_waits_although_its_acknowledgement_has_overtaken_it);
    tcase_add_test(quick, the_consumer_timeout_takes_the_jobs_of_a_waiting_worker_back);
    tcase_add_loop_test(quick, a_stopping_node_does_not_deliver_the_jobs_that_it_takes_back, 0, 2);
    tcase_add_test(quick, a_stopping_node_answers_a_get_with_a_job_that_it_has_taken_back);
    tcase_add_loop_test(quick, a_job_that_a_drain_takes_back_goes_to_no_other_client_of_that_node, 0,
                        2 * DELAYS);
    tcase_add_test(quick, a_stomp_worker_gets_no_receipt_after_a_missing_copy);
    return run_parts(suite);
}
