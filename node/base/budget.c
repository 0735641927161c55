// SPDX-License-Identifier: Apache-2.0
// The shares of the memory watermark (budget.h). docs/reference/limits.md states the same numbers.
#include "node/base/budget.h"
#include "node/base/mem.h"

#define PLENTY_BYTES (4ull << 30)
// A watermark near zero is how operators block publishers. Consumers must still be served then.
#define WATERMARK_PER_WORKER_MIN (32ull << 20)

enum { TRIM_SLACK_BYTES = 4 << 10 };

static const struct {
    const char *name;
    uint32_t percent;  // The limit, as a share of the watermark.
    // More than this in flight on one worker would only add latency. 0: there is no such amount.
    uint64_t target_max;
} KINDS[BUDGET_KINDS] = {
    [BUDGET_PUBLISHES] = {"publishes", 20, 32 << 20},
    [BUDGET_LEADER_WAITS] = {"leader_waits", 4, 0},
    [BUDGET_PARTIAL] = {"partial_messages", 10, 0},
    [BUDGET_TRANSACTIONS] = {"transactions", 10, 0},
    [BUDGET_ROUTES] = {"routes", 1, 0},
    [BUDGET_DEAD_LETTERS] = {"dead_letters", 6, 32 << 20},
    [BUDGET_QUEUE_READS] = {"queue_reads", 6, 0},
    [BUDGET_STREAM_READS] = {"stream_reads", 8, 0},
    [BUDGET_INPUT] = {"input", 6, 0},
    [BUDGET_OUTPUT] = {"output", 14, 0},
    [BUDGET_MANAGEMENT] = {"management", 5, 0},
    [BUDGET_ACCESS] = {"access", 2, 0},
    [BUDGET_MQTT] = {"mqtt", 8, 0},
};

void budget_init(struct budget *b)
{
    *b = (struct budget){0};
    for (int kind = 0; kind < BUDGET_KINDS; kind++) {
        budget_line_init(&b->accounts[kind].line);
    }
    budget_resize(b, PLENTY_BYTES, 1);
}

void budget_resize(struct budget *b, uint64_t watermark, uint32_t workers)
{
    assert(workers > 0);
    const uint64_t part = watermark / workers;
    const uint64_t percent = (part > WATERMARK_PER_WORKER_MIN ? part : WATERMARK_PER_WORKER_MIN) / 100;
    b->watermark = watermark;
    for (int kind = 0; kind < BUDGET_KINDS; kind++) {
        struct budget_account *a = &b->accounts[kind];
        const uint64_t most = KINDS[kind].target_max;
        a->limit = percent * KINDS[kind].percent;
        a->target = most > 0 && most < a->limit / 2 ? most : a->limit / 2;
    }
}

const char *budget_kind_name(enum budget_kind kind)
{
    assert(kind < BUDGET_KINDS);
    return KINDS[kind].name;
}

void budget_trim(const struct budget *b, enum budget_kind kind, struct buf *buffer)
{
    if (buffer->cap <= 4 * buffer->len + TRIM_SLACK_BYTES || !budget_is_tight(b, kind)) {
        return;
    }
    struct buf smaller = {0};
    buf_span_bytes(&smaller, buf_span(buffer));
    buf_deinit(buffer);
    *buffer = smaller;
}

// ---- waiting ----

void budget_line_init(struct budget_line *line)
{
    list_init(&line->waiters);
    line->tickets = 0;
}

// A waiter that was woken in vain gets its place back. Only others of that kind can be ahead of it.
static void rejoin(struct budget_line *line, struct budget_waiter *w)
{
    struct list *behind = line->waiters.next;
    while (behind != &line->waiters && list_entry(behind, struct budget_waiter, link)->ticket < w->ticket) {
        behind = behind->next;
    }
    list_add_tail(behind, &w->link);
}

bool budget_line_admits(struct budget_line *line, bool has_room, struct budget_waiter *w,
                        budget_wake_fn *wake)
{
    assert(wake);
    if (budget_is_waiting(w)) {
        return false;
    }
    const bool has_turn = w->ticket != 0;
    if (has_room && (has_turn || budget_line_is_empty(line))) {
        w->ticket = 0;
        return true;
    }
    w->wake = wake;
    if (has_turn) {
        rejoin(line, w);
    } else {
        w->ticket = ++line->tickets;
        list_add_tail(&line->waiters, &w->link);
    }
    return false;
}

bool budget_line_wake(struct budget_line *line)
{
    struct list *first = list_pop(&line->waiters);
    if (!first) {
        return false;
    }
    struct budget_waiter *w = list_entry(first, struct budget_waiter, link);
    budget_wake_fn *wake = w->wake;
    w->wake = NULL;
    wake(w);
    return true;
}

void budget_leave(struct budget_waiter *w)
{
    if (budget_is_waiting(w)) {
        list_remove(&w->link);
    }
    w->wake = NULL;
    w->ticket = 0;
}

bool budget_admits(struct budget *b, enum budget_kind kind, struct budget_waiter *w, budget_wake_fn *wake)
{
    return budget_line_admits(&b->accounts[kind].line, !budget_is_spent(b, kind), w, wake);
}

static bool is_due(const struct budget *b, enum budget_kind kind)
{
    return !budget_line_is_empty(&b->accounts[kind].line) && !budget_is_spent(b, kind);
}

void budget_turn(struct budget *b)
{
    for (enum budget_kind kind = 0; kind < BUDGET_KINDS; kind++) {
        for (int i = 0; i < BUDGET_WAKES_MAX && is_due(b, kind); i++) {
            budget_line_wake(&b->accounts[kind].line);
        }
    }
}

bool budget_is_due(const struct budget *b)
{
    for (enum budget_kind kind = 0; kind < BUDGET_KINDS; kind++) {
        if (is_due(b, kind)) {
            return true;
        }
    }
    return false;
}
