// SPDX-License-Identifier: Apache-2.0
// Models of workers that restart, or die of poison messages, around one state machine.
#pragma once
#include "node/base/feature.h"
#include "node/base/minmax.h"
#include "node/queue/fifo/queue_fsm_blame.h"
#include "node/queue/fifo/queue_search_level8.h"
#include "tests/unit/node/queue_kit.h"
#include "tests/unit/suite.h"

enum { MESSAGES_MAX = 20000, WORKERS_MAX = 10, STEP_MS = 100, HOUR_MS = 3600000 };

// How workers behave.
struct habits {
    uint32_t prefetch;
    uint32_t batch;   // It acknowledges only when it has finished so many, or has had nothing for a minute.
    uint32_t job_ms;  // Jobs run concurrently,
    bool is_sequential;  // unless this is set.
    uint32_t poison_ms;  // How long a poison message takes to kill it.
    uint32_t quota;      // Unless 0, it closes after so many acknowledgements.
    bool uses_get;
    bool needs_full_batch;  // It looks at no job until it has `batch` of them,
    uint32_t timer_ms;      // or, unless this is 0, until the first has waited so long.
    uint32_t timeout_ms;    // Unless 0, the consumer timeout.
    enum { JUST_CLOSES, REJECTS_THEN_CANCELS, CANCELS_THEN_REJECTS, CANCELS_HALFWAY, ENDINGS } ending;
};

struct worker {
    struct queue_session_id id;
    uint64_t seen;  // The last delivery number.
    int64_t busy_until_ms, last_input_ms, starts_at_ms;
    uint32_t acknowledged;
};

static struct kit k;
static struct habits habits;
static struct worker workers[WORKERS_MAX];
static const struct worker *only_getter;  // Unless NULL, it uses gets while the others consume.
static uint32_t workers_count, messages_count, closes;
static uint64_t history;  // A digest of the states after all closes.
static int64_t step_ms;
static bool share_a_process;
static uint64_t sessions, indexes[MESSAGES_MAX];
static struct task {
    bool is_poison, is_done;
    uint32_t deliveries;
    int64_t received_ms, ends_at_ms;
} jobs[MESSAGES_MAX];

static void publish(uint32_t number, uint32_t groups)
{
    const uint32_t name = number % (groups > 0 ? groups : 1);
    const struct span key = span_of(&name, sizeof(name));
    const struct queue_publish p = {.routing_keys = &key, .routing_keys_count = 1, .expiry_ms = -1};
    const size_t size = queue_enqueue_size(&p);
    k.cmd.len = 0;
    queue_enqueue_write(buf_extend(&k.cmd, size), size, kit_id(1, 1, 1), number + 1, 0, &p);
    kit_apply(&k);
    indexes[number] = k.index;
}

static void start_at(uint32_t level, struct queue_settings s, uint32_t count, uint32_t groups)
{
    kit_init(&k, s);
    k.now_ms = 1700000000000;
    k.level = level;
    memset(jobs, 0, sizeof(jobs));
    memset(workers, 0, sizeof(workers));
    workers_count = 1;
    messages_count = count;
    closes = 0;
    history = 0;
    step_ms = STEP_MS;
    share_a_process = false;
    only_getter = NULL;
    kit_open(&k, kit_id(1, 1, sessions = 1));
    for (uint32_t i = 0; i < count; i++) {
        publish(i, groups);
    }
}

static void stop(void)
{
    kit_deinit(&k);
}

static struct task *job_of(const struct queue_unsettled *u)
{
    const uint64_t index = queue_ref_index(u->ref);
    uint32_t low = 0, high = messages_count - 1;
    while (low < high) {
        const uint32_t middle = (low + high) / 2;
        if (indexes[middle] < index) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return &jobs[low];
}

static bool uses_get(const struct worker *w)
{
    return habits.uses_get || w == only_getter;
}

static uint32_t consumer_id(const struct worker *w)
{
    return uses_get(w) ? 0 : 1;
}

static const struct queue_unsettled *held_after(const struct worker *w, uint64_t number)
{
    const struct queue_fsm_consumer *c = kit_consumer(&k, w->id, consumer_id(w));
    return c ? queue_fsm_next(c, number) : NULL;
}

static uint64_t count_dropped(void)
{
    return queue_fsm_extra(&k.fsm)->counters.dropped[QUEUE_DROP_DELIVERY_LIMIT];
}

static uint32_t count_held(const struct worker *w)
{
    const struct queue_fsm_consumer *c = kit_consumer(&k, w->id, consumer_id(w));
    return c ? c->held : 0;
}

// As a session does it: what the client has seen has failed, and the rest has not.
static void end_session(struct worker *w)
{
    const struct {
        uint32_t count;
        struct queue_settle_wire seen, unseen;
    } __attribute__((packed)) body = {2,
                                      {0, w->seen, consumer_id(w), QUEUE_RETURN},
                                      {w->seen + 1, UINT64_MAX, consumer_id(w), QUEUE_UNSEEN}};
    if (w->id.counter != 0) {
        kit_control(&k, QUEUE_COMMAND_END, w->id, &body, sizeof(body));
    }
    *w = (struct worker){.starts_at_ms = k.now_ms + 3 * STEP_MS};
}

static void pass_through_snapshot(void)
{
    const uint64_t digest = queue_fsm_digest(&k.fsm);
    struct buf bytes = {0};
    kit_snapshot(&k.fsm, &bytes);
    ck_assert_int_eq(kit_restore(&k.fsm, buf_span(&bytes)), RC_OK);
    ck_assert_uint_eq(queue_fsm_digest(&k.fsm), digest);
    buf_deinit(&bytes);
}

static void cancel(struct queue_session_id id)
{
    const uint32_t consumer = 1;
    kit_control(&k, QUEUE_COMMAND_CANCEL, id, &consumer, sizeof(consumer));
}

// As pika does it, with several commands.
static void reject_up_to(struct worker *w, uint64_t last)
{
    for (uint64_t first = 1; first <= last; first += 50) {
        kit_settle(&k, w->id, 1, first, min_u64(first + 49, last), QUEUE_RETURN);
    }
}

static void reject_and_cancel(struct worker *w)
{
    if (habits.ending != CANCELS_THEN_REJECTS) {
        reject_up_to(w, habits.ending == CANCELS_HALFWAY ? w->seen / 2 : w->seen);
        pass_through_snapshot();
    }
    cancel(w->id);
    kit_settle(&k, w->id, 1, w->seen + 1, UINT64_MAX, QUEUE_UNSEEN);
    reject_up_to(w, w->seen);
}

static bool has_timed_out(const struct worker *w)
{
    const struct queue_unsettled *u = held_after(w, 0);
    return habits.timeout_ms > 0 && u && k.now_ms >= job_of(u)->received_ms + habits.timeout_ms;
}

// Each close also shows that a snapshot holds the whole state. Under the default limit it removes at most one
// message for each consumer, and at level 8 only one that was held alone.
static void close_worker(struct worker *w)
{
    const uint64_t dropped = count_dropped();
    bool has_held_one = count_held(w) == 1;
    if (has_timed_out(w)) {
        cancel(w->id);
        kit_settle(&k, w->id, 1, 1, held_after(w, 0)->number, QUEUE_OVERDUE);
    } else if (habits.ending != JUST_CLOSES) {
        reject_and_cancel(w);
    }
    for (struct worker *other = workers; other < workers + workers_count; other++) {
        if (other == w || share_a_process) {
            has_held_one |= other != w && count_held(other) == 1;
            end_session(other);
        }
    }
    if (queue_fsm_spares_bystanders(&k.fsm) && count_dropped() > dropped) {
        ck_assert_uint_le(count_dropped() - dropped, share_a_process ? workers_count : 1);
        ck_assert(has_held_one || queue_blame_applies(&k.fsm));
    }
    closes++;
    pass_through_snapshot();
    history = hash_u64(history ^ queue_fsm_digest(&k.fsm));
}

static void receive(struct worker *w)
{
    const struct queue_fsm_consumer *c = kit_consumer(&k, w->id, 0);
    if (uses_get(w) && (!c || c->held < habits.prefetch)) {
        kit_control(&k, QUEUE_COMMAND_GET, w->id, NULL, 0);
    }
    for (const struct queue_unsettled *u; (u = held_after(w, w->seen)) != NULL; w->seen = u->number) {
        struct task *job = job_of(u);
        const bool waits = habits.is_sequential && w->busy_until_ms > k.now_ms;
        job->deliveries++;
        job->received_ms = k.now_ms;
        job->ends_at_ms =
            (waits ? w->busy_until_ms : k.now_ms) + (job->is_poison ? habits.poison_ms : habits.job_ms);
        w->busy_until_ms = job->ends_at_ms;
        w->last_input_ms = k.now_ms;
    }
}

// Returns false if the worker closes.
static bool work_on_full_batches(struct worker *w)
{
    for (;;) {
        bool has_poison = false;
        uint64_t last = 0;
        for (uint32_t n = 0; n < habits.batch; n++) {
            const struct queue_unsettled *u = held_after(w, last);
            if (!u || u->number > w->seen) {
                if (n > 0 && habits.timer_ms > 0 &&
                    k.now_ms >= job_of(held_after(w, 0))->received_ms + habits.timer_ms) {
                    break;
                }
                return true;
            }
            has_poison |= job_of(u)->is_poison;
            last = u->number;
        }
        if (has_poison) {
            return false;
        }
        for (const struct queue_unsettled *u = held_after(w, 0); u && u->number <= last;
             u = held_after(w, u->number)) {
            job_of(u)->is_done = true;
        }
        kit_settle(&k, w->id, consumer_id(w), 1, last, QUEUE_ACK);
    }
}

// Returns false if the worker closes.
static bool work(struct worker *w)
{
    if (habits.needs_full_batch) {
        return work_on_full_batches(w);
    }
    uint32_t finished = 0;
    for (const struct queue_unsettled *u = held_after(w, 0); u; u = held_after(w, u->number)) {
        if (job_of(u)->ends_at_ms <= k.now_ms && job_of(u)->is_poison) {
            return false;
        }
        finished += job_of(u)->ends_at_ms <= k.now_ms;
    }
    if (finished < habits.batch && k.now_ms < w->last_input_ms + 60000) {
        return true;
    }
    const struct queue_unsettled *u;
    for (uint64_t number = 0; (u = held_after(w, number)) != NULL && u->number <= w->seen;) {
        number = u->number;
        if (job_of(u)->ends_at_ms <= k.now_ms) {
            job_of(u)->is_done = true;
            kit_settle(&k, w->id, consumer_id(w), number, number, QUEUE_ACK);
            if (++w->acknowledged == habits.quota) {
                receive(w);
                return false;
            }
        }
    }
    return true;
}

// Like a leader, it ticks only when a tick is due.
static void run_step(void)
{
    k.now_ms += step_ms;
    if (queue_fsm_due(&k.fsm) <= k.now_ms) {
        kit_tick(&k, 0);
    }
    for (struct worker *w = workers; w < workers + workers_count; w++) {
        if (w->id.counter == 0 && k.now_ms >= w->starts_at_ms) {
            kit_open(&k, w->id = kit_id(1, 1, ++sessions));
            if (!uses_get(w)) {
                kit_consume(&k, w->id, 1, habits.prefetch, 0);
            }
        }
        if (w->id.counter != 0) {
            receive(w);
        }
    }
    for (struct worker *w = workers; w < workers + workers_count; w++) {
        if (w->id.counter != 0) {
            receive(w);
            if (has_timed_out(w) || !work(w)) {
                close_worker(w);
            }
        }
    }
}

// Returns the time that the queue took to become empty.
static int64_t run_until_empty_within(int64_t hours)
{
    const int64_t began_ms = k.now_ms;
    while (queue_fsm_live_count(&k.fsm) > 0) {
        if (k.now_ms >= began_ms + hours * HOUR_MS) {
            ck_abort_msg("the queue does not become empty");
        }
        run_step();
    }
    return k.now_ms - began_ms;
}

static int64_t run_until_empty(void)
{
    return run_until_empty_within(1);
}

static uint32_t count_lost(void)
{
    uint32_t lost = 0;
    for (uint32_t i = 0; i < messages_count; i++) {
        lost += !jobs[i].is_done && !jobs[i].is_poison;
    }
    return lost;
}

// ---- kinds of workers and queues ----

static const struct habits RESTARTING[] = {
    {.quota = 1},
    {.quota = 20},
    {.quota = 20, .batch = 20},
    {.quota = 20, .job_ms = 2000, .is_sequential = true},
    {.quota = 3, .prefetch = 250},
};

static const struct habits POISONED[] = {
    {.prefetch = 1},
    {.prefetch = 10, .job_ms = 100, .is_sequential = true},
    {.prefetch = 10, .job_ms = 500},
    {.prefetch = 0, .job_ms = 500},
    {.prefetch = 10, .batch = 10},
    {.prefetch = 0, .batch = 100},
    {.prefetch = 10, .poison_ms = 30000, .is_sequential = true},
    {.prefetch = 10, .poison_ms = 3000, .job_ms = 10000},
    {.prefetch = 10, .poison_ms = 3000, .batch = 10},
    {.prefetch = 10, .batch = 10, .needs_full_batch = true, .timer_ms = 500},
    {.prefetch = 100, .batch = 100, .needs_full_batch = true, .timer_ms = 10000},
    {.prefetch = 10, .uses_get = true, .batch = 10},
    {.prefetch = 10, .uses_get = true, .poison_ms = 2000, .job_ms = 3000},
};
enum { POISONED_COUNT = sizeof(POISONED) / sizeof(POISONED[0]) };

enum setup { ONE_WORKER, SEVERAL_WORKERS, ONE_PROCESS, DELAYED_RETRY, GROUPS, FAIR_GROUPS, SETUPS };

static void start_setup(uint32_t level, enum setup setup, struct habits h)
{
    const struct queue_rules groups = {.group_by = QUEUE_GROUP_BY_ROUTING_KEY,
                                       .groups_are_fair = setup == FAIR_GROUPS};
    struct queue_settings s = kit_settings();
    s.rules = setup >= GROUPS ? &groups : NULL;
    s.retry = setup == DELAYED_RETRY ? QUEUE_RETRY_FAILED : QUEUE_RETRY_DISABLED;
    s.retry_min_ms = 2000;
    start_at(level, s, 200, setup == GROUPS ? 120 : 3);
    habits = h;
    workers_count = setup == SEVERAL_WORKERS || setup == ONE_PROCESS ? 4 : 1;
    share_a_process = setup == ONE_PROCESS;
}

// These take minutes to fail with one message.
static const struct habits SLOW[] = {
    {.prefetch = 10, .batch = 10, .needs_full_batch = true, .timer_ms = 60000},
    {.prefetch = 100, .batch = 100, .needs_full_batch = true, .timer_ms = 240000},
    {.prefetch = 10, .poison_ms = 600000, .job_ms = 500},
    {.prefetch = 10, .poison_ms = 600000, .is_sequential = true},
    {.prefetch = 10, .poison_ms = UINT32_MAX, .timeout_ms = 600000},
    {.prefetch = 10, .poison_ms = UINT32_MAX, .timeout_ms = 10000, .is_sequential = true},
};
enum { SLOW_COUNT = sizeof(SLOW) / sizeof(SLOW[0]) };
