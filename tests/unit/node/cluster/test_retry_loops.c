// SPDX-License-Identifier: Apache-2.0
// Dead letters while nodes fail or stay away for long, on the simulated clock. In a retry loop, a worker
// rejects the messages of `work` into `retry`, from which they expire back.
// links: world
#include "node/base/units.h"
#include "tests/unit/node/protocol_fixture.h"

enum { NODES = 3, JOBS = 60, BULK = 10240, AWAY_MS = 10 * 60 * 1000, SYNC_MS = 20 };
enum kind { CLASSIC, QUORUM, CLASSIC_ON_RAFT, KINDS };
enum { TRANSIENT = 1, PERSISTENT = 2 };

static void set_up(void)
{
    fixture_begin(NODES, NULL);
}

// ---- queues ----

struct queue {
    const char *name, *target;  // Without a target it does not dead-letter.
    enum kind kind;
    uint32_t node;
    const char *strategy;
    int32_t ttl_ms, max_length;  // 0: none. A negative TTL stands for 0 ms.
};

static void declare(struct queue q)
{
    struct buf arguments = {0};
    table_put_text(&arguments, "x-queue-type", q.kind == QUORUM ? "quorum" : "classic");
    if (q.kind == CLASSIC_ON_RAFT) {
        table_put_text(&arguments, "x-consensus-engine", "raft");
    }
    if (q.target) {
        table_put_text(&arguments, "x-dead-letter-exchange", "");
        table_put_text(&arguments, "x-dead-letter-routing-key", q.target);
    }
    if (q.strategy) {
        table_put_text(&arguments, "x-dead-letter-strategy", q.strategy);
    }
    if (q.ttl_ms != 0) {
        table_put_i32(&arguments, "x-message-ttl", q.ttl_ms < 0 ? 0 : q.ttl_ms);
    }
    if (q.max_length != 0) {
        table_put_i32(&arguments, "x-max-length", q.max_length);
    }
    struct peer *p = peer_open_at(q.node, DIALECT_AMQP09, 0);
    amqp_send_queue_declare(&p->out, 1,
                            &(struct amqp_queue_declare){.queue = span_str(q.name),
                                                         .durable = true,
                                                         .arguments = buf_span(&arguments)});
    peer_flush(p);
    wait_ms(500);
    ck_assert_uint_eq(world_queue_leader(fixture.world, "/", q.name), q.node);
    peer_close(p);
    buf_deinit(&arguments);
}

// The body of each is its number. Every `transient_one_in`th is transient, unless that is 0.
static void publish(const char *queue, uint32_t count, uint32_t transient_one_in)
{
    struct peer *p = peer_open_at(1, DIALECT_AMQP09, 0);
    for (uint32_t i = 0; i < count; i++) {
        const bool is_transient = transient_one_in != 0 && i % transient_one_in == 0;
        struct buf properties = {0};
        content_properties_put(&properties, &(struct content_properties){
                                                .flags = PROPERTY_DELIVERY_MODE,
                                                .delivery_mode = is_transient ? TRANSIENT : PERSISTENT});
        amqp_send_basic_publish(&p->out, 1, &(struct amqp_basic_publish){.routing_key = span_str(queue)});
        content_frames_put(&p->out, 1, 131072, buf_span(&properties), span_of(&i, sizeof(i)));
        buf_deinit(&properties);
    }
    peer_flush(p);
    wait_ms(1000);
    peer_close(p);
}

static void keep_answer(void *ctx, const json_t *answer)
{
    *(json_t **)ctx = answer ? json_deep_copy(answer) : json_null();
}

// Takes the request and gives the answer.
static json_t *ask(json_t *request)
{
    json_t *answer = NULL;
    world_command(fixture.world, 1, request, keep_answer, &answer);
    while (!answer) {
        wait_ms(1);
    }
    return answer;
}

static json_int_t exit_of(json_t *request)
{
    json_t *answer = ask(request);
    ck_assert_ptr_nonnull(json_object_get(answer, "exit"));
    const json_int_t status = json_integer_value(json_object_get(answer, "exit"));
    json_decref(answer);
    return status;
}

static json_int_t count_of(const char *queue, const char *column)
{
    json_t *answer = ask(world_request("list_queues", "name", column, NULL));
    const json_t *rows = json_object_get(answer, "rows");
    json_int_t count = -1;
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        if (strcmp(json_string_value(json_array_get(row, 0)), queue) == 0) {
            count = json_integer_value(json_array_get(row, 1));
        }
    }
    json_decref(answer);
    return count;
}

// ---- the worker ----

struct worker {
    struct peer *peer;
    bool rejects;  // Otherwise it acknowledges.
    uint64_t tag;
    struct buf got;  // The numbers (uint32_t) of its deliveries.
};

static struct worker start_worker(uint32_t node, const char *queue, bool rejects)
{
    struct worker w = {.peer = peer_open_at(node, DIALECT_AMQP09, 0), .rejects = rejects};
    amqp09_put_consume(w.peer, queue);
    return w;
}

static uint32_t deliveries_of(const struct worker *w)
{
    return (uint32_t)(w->got.len / sizeof(uint32_t));
}

static uint32_t number_at(const struct worker *w, uint32_t position)
{
    uint32_t number;
    memcpy(&number, w->got.ptr + position * sizeof(number), sizeof(number));
    return number;
}

static void settle_received(struct worker *w)
{
    struct peer *p = w->peer;
    struct amqp_frame f;
    struct amqp_frame_fault fault;
    struct amqp_method m;
    size_t at = 0;
    for (size_t size; at < p->received.len; at += size) {
        if (amqp_frame_read(span_of(p->received.ptr + at, p->received.len - at), UINT32_MAX, &f, &size,
                            &fault) != RC_OK) {
            break;
        }
        if (f.type == AMQP_FRAME_METHOD && amqp_method_read(f.payload, &m) == RC_OK &&
            m.id == AMQP_BASIC_DELIVER_ID) {
            w->tag = m.basic_deliver.delivery_tag;
        } else if (f.type == AMQP_FRAME_BODY && w->rejects) {
            buf_span_bytes(&w->got, f.payload);
            amqp_send_basic_reject(&p->out, 1, &(struct amqp_basic_reject){.delivery_tag = w->tag});
        } else if (f.type == AMQP_FRAME_BODY) {
            buf_span_bytes(&w->got, f.payload);
            amqp_send_basic_ack(&p->out, 1, &(struct amqp_basic_ack){.delivery_tag = w->tag});
        }
    }
    buf_consume(&p->received, at);
    if (p->out.len > 0) {
        world_socket_send(p->socket, buf_span(&p->out));
        p->out.len = 0;
    }
}

static void work_for(struct worker *w, uint64_t ms)
{
    for (uint64_t i = 0; i < ms; i++) {
        settle_received(w);
        wait_ms(1);
    }
}

static void stop_worker(struct worker *w)
{
    peer_close(w->peer);
    buf_deinit(&w->got);
    wait_ms(100);
}

// ---- retry loops ----

static void declare_loop(enum kind work, enum kind retry, int32_t ttl_ms, const char *strategy)
{
    declare((struct queue){"work", "retry", work, 1, .strategy = strategy});
    declare((struct queue){"retry", "work", retry, 2, strategy, .ttl_ms = ttl_ms});
}

// The fault comes when the worker has just rejected all jobs, so that they are on their way.
static void interrupt_loop(enum world_fault fault, uint32_t victim, uint64_t duration_ms)
{
    publish("work", JOBS, 0);
    struct worker w = start_worker(victim == 3 ? 1 : 3, "work", true);
    while (deliveries_of(&w) < 2 * JOBS) {
        work_for(&w, 1);
    }
    while (count_of("work", "messages_dlx") == 0) {
        work_for(&w, 1);
    }
    ck_assert(world_inject(fixture.world, fault, victim, 0, duration_ms * NS_PER_MS));
    work_for(&w, 3000);
    stop_worker(&w);
    wait_ms(duration_ms + 10000);
}

// Returns how many jobs it has got more than once.
static uint32_t finish_jobs(void)
{
    struct worker w = start_worker(1, "work", false);
    work_for(&w, 3000);
    bool is_done[JOBS] = {0};
    for (uint32_t i = 0; i < deliveries_of(&w); i++) {
        is_done[number_at(&w, i)] = true;
    }
    for (uint32_t job = 0; job < JOBS; job++) {
        ck_assert_msg(is_done[job], "job %u is lost", job);
    }
    const uint32_t doubled = deliveries_of(&w) - JOBS;
    stop_worker(&w);
    ck_assert_int_eq(count_of("work", "messages") + count_of("retry", "messages"), 0);
    return doubled;
}

// Slow syncs keep the letters on their way for long enough that a fault meets them.
static void slow_disks(uint64_t duration_ms)
{
    for (uint32_t node = 1; node <= NODES; node++) {
        ck_assert(world_slow_disk(fixture.world, node, SYNC_MS * NS_PER_MS, duration_ms * NS_PER_MS));
    }
}

START_TEST(a_loop_loses_nothing_when_a_node_is_killed)
{
    declare_loop(_i % KINDS, _i / KINDS % KINDS, 200, NULL);
    slow_disks(4000);
    interrupt_loop(_i % 2 ? WORLD_KILL : WORLD_POWER_CUT, (uint32_t)_i / (KINDS * KINDS) + 1, 2000);
    finish_jobs();
}
END_TEST

START_TEST(a_loop_loses_nothing_when_a_node_is_away_for_ten_minutes)
{
    static const struct {
        enum kind work, retry;
        enum world_fault fault;
        uint32_t victim;
    } cases[] = {{QUORUM, CLASSIC, WORLD_KILL, 2},
                 {CLASSIC, QUORUM, WORLD_POWER_CUT, 1},
                 {CLASSIC, CLASSIC, WORLD_CUT_OFF, 2},
                 {CLASSIC_ON_RAFT, CLASSIC, WORLD_RESTART, 2}};
    declare_loop(cases[_i].work, cases[_i].retry, 200, NULL);
    slow_disks(4000);
    interrupt_loop(cases[_i].fault, cases[_i].victim, AWAY_MS);
    finish_jobs();
}
END_TEST

// Each of these lasts for longer than a publisher would wait for its confirm.
START_TEST(a_loop_doubles_nothing_while_no_leader_changes)
{
    static const enum world_fault faults[] = {WORLD_PAUSE, WORLD_CUT_OFF, WORLD_DISK_STALL, WORLD_RESTART};
    declare_loop(CLASSIC, CLASSIC, 200, NULL);
    slow_disks(4000);
    interrupt_loop(faults[_i / 2], (uint32_t)_i % 2 + 1, 40000);
    ck_assert_uint_eq(finish_jobs(), 0);
}
END_TEST

// ---- who waits ----

static void stop_target(uint64_t ms)
{
    declare((struct queue){.name = "dead", .kind = CLASSIC, .node = 2});
    ck_assert(world_inject(fixture.world, WORLD_RESTART, 2, 0, ms * NS_PER_MS));
    wait_ms(5000);
}

START_TEST(only_those_letters_are_dropped_for_which_somebody_has_asked)
{
    static const struct {
        struct queue queue;
        uint32_t transient_one_in;
        json_int_t arriving;
    } cases[] = {
        {{"quorum", .kind = QUORUM}, 1, JOBS},
        {{"raft", .kind = CLASSIC_ON_RAFT}, 1, JOBS},
        {{"classic", .kind = CLASSIC}, 0, JOBS},
        {{"transient", .kind = CLASSIC}, 1, 0},
        {{"mixed", .kind = CLASSIC}, 2, JOBS / 2},
        {{"quorum-once", .kind = QUORUM, .strategy = "at-most-once"}, 0, 0},
        {{"classic-once", .kind = CLASSIC, .strategy = "at-most-once"}, 0, 0},
        {{"quorum-bound", .kind = QUORUM, .max_length = 5}, 0, 0},
        {{"classic-bound", .kind = CLASSIC, .max_length = 5}, 0, 0},
        {{"quorum-sure", .kind = QUORUM, .strategy = "at-least-once", .max_length = 5}, 0, JOBS},
        {{"classic-sure", .kind = CLASSIC, .strategy = "at-least-once", .max_length = 5}, 1, JOBS},
    };
    enum { CASES = sizeof(cases) / sizeof(cases[0]) };
    stop_target(120000);
    for (size_t i = 0; i < CASES; i++) {
        struct queue q = cases[i].queue;
        q.target = "dead";
        q.node = 1;
        q.ttl_ms = -1;
        declare(q);
        publish(q.name, JOBS, cases[i].transient_one_in);
    }
    wait_ms(60000);
    json_int_t total = 0;
    for (size_t i = 0; i < CASES; i++) {
        const json_int_t waiting = count_of(cases[i].queue.name, "messages_dlx");
        ck_assert_msg(waiting == cases[i].arriving, "%s has %d", cases[i].queue.name, (int)waiting);
        total += waiting;
    }
    wait_ms(60000);
    ck_assert_int_eq(count_of("dead", "messages"), total);
}
END_TEST

START_TEST(waiting_letters_outlast_a_purge_a_transfer_and_if_empty)
{
    enum { LETTERS = 3000 };
    declare((struct queue){"source", "dead", CLASSIC_ON_RAFT, 1, .ttl_ms = -1});
    stop_target(90000);
    publish("source", LETTERS, 0);
    ck_assert_int_eq(exit_of(world_request("purge_queue", "source", NULL)), 0);
    ck_assert_int_ne(exit_of(world_request("delete_queue", "source", "--if-empty=true", NULL)), 0);
    ck_assert_int_eq(exit_of(world_request("set_policy", "unused", "^source$", "{\"expires\": 1000}", NULL)),
                     0);
    ck_assert_int_eq(
        exit_of(world_request("transfer_leadership", "source", world_node_name(fixture.world, 3), NULL)), 0);
    wait_ms(70000);
    ck_assert_int_eq(count_of("source", "messages_dlx"), LETTERS);
    wait_ms(30000);
    ck_assert_int_eq(count_of("source", "messages"), -1);  // Only now has it expired.
    struct worker w = start_worker(1, "dead", false);
    work_for(&w, 3000);
    ck_assert_uint_eq(deliveries_of(&w), LETTERS);
    for (uint32_t i = 0; i < LETTERS; i++) {
        ck_assert_uint_eq(number_at(&w, i), i);
    }
    stop_worker(&w);
}
END_TEST

START_TEST(persistent_and_transient_letters_keep_their_order)
{
    declare((struct queue){.name = "dead", .kind = QUORUM, .node = 2});
    declare((struct queue){"source", "dead", CLASSIC, 1, .ttl_ms = -1});
    publish("source", JOBS, 2);
    struct worker w = start_worker(1, "dead", false);
    work_for(&w, 500);
    ck_assert_uint_eq(deliveries_of(&w), JOBS);
    for (uint32_t i = 0; i < JOBS; i++) {
        ck_assert_uint_eq(number_at(&w, i), i);
    }
    stop_worker(&w);
}
END_TEST

// ---- syncs in a row ----

// How many times one job goes round the loop while a hundred syncs could follow one another.
static uint32_t count_retries(enum kind kind, const char *strategy)
{
    declare_loop(kind, kind, -1, strategy);
    publish("work", 1, 0);
    struct worker w = start_worker(1, "work", true);
    slow_disks(100 * SYNC_MS);
    work_for(&w, 100 * SYNC_MS);
    const uint32_t retries = deliveries_of(&w);
    stop_worker(&w);
    wait_ms(1000);
    ck_assert_int_eq(exit_of(world_request("delete_queue", "work", NULL)), 0);
    ck_assert_int_eq(exit_of(world_request("delete_queue", "retry", NULL)), 0);
    return retries;
}

START_TEST(a_retry_waits_for_no_more_syncs_than_at_most_once)
{
    const uint32_t at_most_once = count_retries(_i, "at-most-once"), by_default = count_retries(_i, NULL);
    ck_assert_uint_gt(at_most_once, 10);
    ck_assert_uint_ge(by_default, at_most_once);
}
END_TEST

// How long a backlog that expires at once takes to reach its target.
static uint64_t time_backlog_ms(enum kind kind, const char *strategy)
{
    declare((struct queue){.name = "dead", .kind = kind, .node = 2});
    declare((struct queue){"source", "dead", kind, 1, .strategy = strategy});
    publish("source", BULK, 0);
    ck_assert_int_eq(count_of("source", "messages"), BULK);
    slow_disks(2000);
    ck_assert_int_eq(exit_of(world_request("set_policy", "die", "^source$", "{\"message-ttl\": 0}", NULL)),
                     0);
    const uint64_t first_ms = now_ms();
    while (count_of("dead", "messages") < BULK) {
        wait_ms(1);
    }
    const uint64_t took_ms = now_ms() - first_ms;
    wait_ms(2000);
    ck_assert_int_eq(exit_of(world_request("clear_policy", "die", NULL)), 0);
    ck_assert_int_eq(exit_of(world_request("delete_queue", "source", NULL)), 0);
    ck_assert_int_eq(exit_of(world_request("delete_queue", "dead", NULL)), 0);
    return took_ms;
}

// Two commits in a row for each batch would take twice as long.
START_TEST(a_backlog_waits_for_hardly_more_syncs_than_at_most_once)
{
    const uint64_t at_most_once = time_backlog_ms(_i, "at-most-once"), by_default = time_backlog_ms(_i, NULL);
    ck_assert_uint_le(by_default, at_most_once * 3 / 2);
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("retry loops");
    tcase_add_checked_fixture(tests, set_up, fixture_end);
    tcase_set_timeout(tests, 120);
    tcase_add_loop_test(tests, a_loop_loses_nothing_when_a_node_is_killed, 0, KINDS * KINDS * NODES);
    tcase_add_loop_test(tests, a_loop_loses_nothing_when_a_node_is_away_for_ten_minutes, 0, 4);
    tcase_add_loop_test(tests, a_loop_doubles_nothing_while_no_leader_changes, 0, 8);
    tcase_add_test(tests, only_those_letters_are_dropped_for_which_somebody_has_asked);
    tcase_add_test(tests, waiting_letters_outlast_a_purge_a_transfer_and_if_empty);
    tcase_add_test(tests, persistent_and_transient_letters_keep_their_order);
    tcase_add_loop_test(tests, a_retry_waits_for_no_more_syncs_than_at_most_once, 0, 2);
    tcase_add_loop_test(tests, a_backlog_waits_for_hardly_more_syncs_than_at_most_once, 0, 2);
    return suite_run("retry_loops", tests);
}
