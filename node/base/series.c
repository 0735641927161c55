// SPDX-License-Identifier: Apache-2.0
// A point (tick, values) says that the series had these values at the start of that tick, and of every
// earlier tick back to the next older point. Points are stored newest first, so a rate needs only the first
// two. Each is a sequence of varints: how many ticks it is older than the point before it, a mask of the
// fields that differ from that point, and those differences in zigzag form. The first point is compared with
// zeros. Cutting bytes off the end loses only the oldest points, because an incomplete one is ignored.
//
// The lowest bit of the first varint says that the series was changing up to the point before, and that the
// points in between have been dropped. Values in such a gap are interpolated, so that a steady rate does not
// turn into spikes. Lengths of a queue are not, because one of their fields is a role.
//
// Adding a point never thins a series out, since one message to a fanout exchange may touch thousands. A
// sweep does that, a few series in each turn. While the process is near its bound, the sweep also lowers the
// size that one series may have. A larger series first loses detail, and only then its oldest points.
#include "node/base/series.h"
#include "node/base/buf.h"
#include "node/base/list.h"
#include "node/base/units.h"
#include <stdatomic.h>
#include <stdlib.h>

enum {
    TICK_S = SERIES_TICK_MS / 1000,
    VARINT_BYTES_MAX = 10,
    POINT_BYTES_MAX = (2 + SERIES_FIELDS_MAX) * VARINT_BYTES_MAX,
    // A series stays below this if the sweep never comes, so that lengths fit into 16 bits.
    POINTS_BYTES_MAX = 48 << 10,
    MALLOC_OVERHEAD_BYTES = 8,
    SWEEP_TICKS = 60 / TICK_S,
    UNCHANGED_THIN_TICKS = 3600 / TICK_S,
    // The work of one turn. Thinning out a series takes as many steps as it has bytes.
    SWEEP_STEPS_PER_TURN = 32 << 10,
    VISIT_STEPS = 16,
    ALLOWANCE_MAX_BYTES = 8 << 10,
    ALLOWANCE_MIN_BYTES = 64,
    TOTAL_ALLOWANCES = 16,  // A SERIES_TOTAL may be so many times as large as others.
    HALVINGS_MAX = 4,
};

// Up to each age, the series is exact at multiples of the interval. These are RabbitMQ's default retention
// policies. The last age has one more interval, because a range ends at a multiple of its increment.
static const struct tier {
    uint32_t age_s, interval_s;
} tiers[] = {{605, 5}, {3660, 60}, {29400, 600}, {SERIES_AGE_MAX_S + 1800, 1800}};
enum { TIERS = sizeof(tiers) / sizeof(tiers[0]), HOUR_TIER = 1 };

struct series_points {
    struct list link;  // own.all
    struct time_series *series;
    uint32_t thinned_tick;
    uint16_t len, cap;
    uint8_t kind;
    uint8_t bytes[];
};

static _Thread_local struct {
    const struct clock *clock;  // NULL while the thread stores nothing.
    void (*expired)(struct time_series *s);
    uint64_t bytes_max;
    uint64_t next_tick_ns;
    uint32_t shift;           // Is added to the wall clock's tick, so that ticks never go back.
    uint32_t forgotten_tick;  // Points up to this one are ignored.
    uint32_t swept_tick;      // When the last sweep began.
    uint32_t allowance;       // The bytes that the sweep leaves to one series.
    uint32_t count, unswept;  // Of `all`, which has those that the sweep has not visited at its front.
    struct list all;
    struct buf scratch;
} own;
_Thread_local uint32_t series_tick;
static _Atomic uint64_t shared_bytes;  // Relaxed: it orders nothing.

uint64_t series_bytes(void)
{
    return atomic_load_explicit(&shared_bytes, memory_order_relaxed);
}

// ---- Points ----

static uint8_t *put_varint(uint8_t *to, uint64_t n)
{
    for (; n >= 0x80; n >>= 7) {
        *to++ = (uint8_t)(n | 0x80);
    }
    *to++ = (uint8_t)n;
    return to;
}

static uint64_t read_varint(struct reader *r)
{
    uint64_t n = 0;
    uint8_t byte;
    unsigned shift = 0;
    do {
        byte = reader_u8(r);
        n |= (uint64_t)(byte & 0x7f) << shift;
        shift += 7;
    } while (byte >= 0x80);
    return n;
}

// Writes at most POINT_BYTES_MAX, and returns their end.
static uint8_t *put_point(uint8_t *to, uint32_t ticks_older, bool is_thinned, const uint64_t *values,
                          const uint64_t *newer)
{
    uint32_t mask = 0;
    for (unsigned i = 0; i < SERIES_FIELDS_MAX; i++) {
        mask |= (uint32_t)(values[i] != newer[i]) << i;
    }
    to = put_varint(put_varint(to, (uint64_t)ticks_older << 1 | is_thinned), mask);
    for (; mask != 0; mask &= mask - 1) {
        const uint64_t difference = values[__builtin_ctz(mask)] - newer[__builtin_ctz(mask)];
        to = put_varint(to, difference << 1 ^ (0 - (difference >> 63)));
    }
    return to;
}

// Turns the cursor's next point into the one after it.
static void read_point(struct series_cursor *c)
{
    const uint64_t gap = read_varint(&c->rest);
    c->tick = c->older_tick;
    c->older_tick -= (uint32_t)(gap >> 1);
    c->is_thinned = gap & 1;
    for (uint64_t mask = read_varint(&c->rest); mask != 0; mask &= mask - 1) {
        const uint64_t zigzag = read_varint(&c->rest);
        c->older[__builtin_ctzll(mask)] += zigzag >> 1 ^ (0 - (zigzag & 1));
    }
    if (c->rest.is_bad || c->older_tick <= own.forgotten_tick) {
        c->older_tick = 0;
    }
}

void series_cursor_open(struct series_cursor *c, const struct time_series *s, const uint64_t *values,
                        unsigned count)
{
    assert(count <= SERIES_FIELDS_MAX);
    *c = (struct series_cursor){0};
    if (count > 0) {
        memcpy(c->values, values, count * sizeof(*values));
    }
    if (s->points) {
        c->rest = reader_of(span_of(s->points->bytes, s->points->len));
        c->older_tick = s->tick;
        read_point(c);
    }
}

static void cursor_step(struct series_cursor *c)
{
    memcpy(c->values, c->older, sizeof(c->values));
    read_point(c);
}

const uint64_t *series_cursor_at(struct series_cursor *c, uint32_t tick)
{
    while (c->older_tick != 0 && c->older_tick >= tick) {
        cursor_step(c);
    }
    if (!c->is_thinned || c->older_tick == 0) {
        return c->values;
    }
    const int64_t gap = c->tick - c->older_tick, before = c->tick - tick;
    for (unsigned i = 0; i < SERIES_FIELDS_MAX; i++) {
        const int64_t change = (int64_t)(c->values[i] - c->older[i]);
        c->estimate[i] = c->values[i] - (uint64_t)(change / gap * before + change % gap * before / gap);
    }
    return c->estimate;
}

void series_rates(const struct time_series *s, const uint64_t *values, unsigned count, double *rates)
{
    memset(rates, 0, count * sizeof(*rates));
    if (!s->points || s->tick + 1 < series_tick) {
        return;
    }
    struct series_cursor c;
    uint64_t end[SERIES_FIELDS_MAX];
    series_cursor_open(&c, s, values, count);
    memcpy(end, series_cursor_at(&c, series_tick), sizeof(end));
    const uint64_t *start = series_cursor_at(&c, series_tick - 1);
    for (unsigned i = 0; i < count; i++) {
        rates[i] = (double)(int64_t)(end[i] - start[i]) / TICK_S;
    }
}

// ---- Memory ----

static size_t charged_bytes(size_t cap)
{
    return offsetof(struct series_points, bytes) + cap + MALLOC_OVERHEAD_BYTES;
}

// Gives the series a capacity of at least `cap`, which must not be less than its length.
static void resize(struct time_series *s, size_t cap)
{
    cap += (16 - charged_bytes(cap) % 16) % 16;
    struct series_points *p = s->points;
    const size_t before = p ? charged_bytes(p->cap) : 0;
    struct list *previous = p ? p->link.prev : own.all.prev;
    if (p) {
        list_remove(&p->link);
    }
    p = mem_realloc(p, charged_bytes(cap) - MALLOC_OVERHEAD_BYTES);
    if (!s->points) {
        *p = (struct series_points){.series = s, .thinned_tick = series_tick};
        own.count++;
    }
    p->cap = (uint16_t)cap;
    list_add_head(previous, &p->link);
    s->points = p;
    atomic_fetch_add_explicit(&shared_bytes, charged_bytes(cap) - before, memory_order_relaxed);
}

void series_deinit(struct time_series *s)
{
    if (s->points) {
        own.count -= !list_is_empty(&s->points->link);
        list_remove(&s->points->link);
        atomic_fetch_sub_explicit(&shared_bytes, charged_bytes(s->points->cap), memory_order_relaxed);
        free(s->points);
    }
    *s = (struct time_series){0};
}

// The two newest points are stored even beyond the bound, because rates need them.
void series_add_point(struct time_series *s, enum series_kind kind, const uint64_t *values, unsigned count)
{
    static const uint64_t zeros[SERIES_FIELDS_MAX];
    if (!own.clock) {
        return;
    }
    struct series_cursor c;
    series_cursor_open(&c, s, values, count);
    uint8_t head[2 * POINT_BYTES_MAX], *end = put_point(head, 0, false, c.values, zeros);
    size_t rest = 0;
    if (c.older_tick != 0) {
        end = put_point(end, series_tick - c.older_tick, false, c.older, c.values);
        rest = reader_left(&c.rest);
    }
    const size_t head_len = (size_t)(end - head), wanted = head_len + rest;
    const size_t cap = s->points ? s->points->cap : 0;
    if (wanted > cap && wanted < POINTS_BYTES_MAX && series_bytes() < own.bytes_max) {
        resize(s, wanted + wanted / 16);
    } else if (head_len > cap) {
        resize(s, head_len);
    }
    struct series_points *p = s->points;
    p->len = (uint16_t)(wanted < p->cap ? wanted : p->cap);
    memmove(p->bytes + head_len, p->bytes + c.rest.pos, p->len - head_len);
    memcpy(p->bytes, head, head_len);
    p->kind = (uint8_t)kind;
    s->tick = series_tick;
}

// ---- Thinning out ----

static bool has_expired(const struct series_points *p, uint32_t tick)
{
    const uint32_t age_max_s = tiers[p->kind == SERIES_HOUR ? HOUR_TIER : TIERS - 1].age_s;
    return tick <= own.forgotten_tick || series_tick - tick > age_max_s / TICK_S;
}

// Whether a point holds the values for a multiple of its tier's interval.
static bool is_needed(uint32_t tick, uint32_t older_tick, unsigned halvings)
{
    size_t t = 0;
    while (t + 1 < TIERS && series_tick - tick > (tiers[t].age_s / TICK_S) >> halvings) {
        t++;
    }
    const uint32_t interval = tiers[t].interval_s / TICK_S;
    return (tick - own.shift) / interval != (older_tick - own.shift) / interval;
}

// Writes the points that are needed to own.scratch, with the ages of the finer tiers halved so many times.
// Returns the length of the first two.
static size_t select_points(const struct series_points *p, unsigned halvings)
{
    struct series_cursor c;
    series_cursor_open(&c, p->series, NULL, 0);
    uint64_t newer[SERIES_FIELDS_MAX] = {0};
    uint32_t newer_tick = c.older_tick;
    size_t kept = 0, head_len = 0;
    bool was_changing = false;  // Just before the point that was kept last.
    own.scratch.len = 0;
    while (!has_expired(p, c.older_tick)) {
        const uint32_t tick = c.older_tick;
        cursor_step(&c);
        if (kept == 0 || c.older_tick == 0 || is_needed(tick, c.older_tick, halvings)) {
            buf_reserve(&own.scratch, POINT_BYTES_MAX);
            const uint8_t *end = put_point(own.scratch.ptr + own.scratch.len, newer_tick - tick,
                                           was_changing && newer_tick - tick > 1, c.values, newer);
            own.scratch.len = (size_t)(end - own.scratch.ptr);
            head_len = ++kept <= 2 ? own.scratch.len : head_len;
            memcpy(newer, c.values, sizeof(newer));
            newer_tick = tick;
            was_changing = p->kind != SERIES_WATCHED && (c.is_thinned || c.older_tick + 1 == tick);
        }
    }
    return head_len;
}

// Returns the steps that this took.
static size_t thin_out(struct series_points *p, size_t allowance)
{
    struct time_series *s = p->series;
    size_t head_len, steps = 0;
    unsigned halvings = 0;
    do {
        head_len = select_points(p, halvings);
        steps += p->len;
    } while (own.scratch.len > allowance && halvings++ < HALVINGS_MAX);
    size_t len = own.scratch.len < allowance ? own.scratch.len : allowance;
    len = len > head_len ? len : head_len;
    p->thinned_tick = series_tick;
    if (len > p->cap || p->cap - len > len / 8 + 32) {
        p->len = 0;
        resize(s, len + len / 16);
    }
    memcpy(s->points->bytes, own.scratch.ptr, len);
    s->points->len = (uint16_t)len;
    return steps;
}

static size_t sweep_one(void)
{
    struct series_points *p = list_entry(list_pop(&own.all), struct series_points, link);
    list_add_tail(&own.all, &p->link);
    struct time_series *s = p->series;
    if (has_expired(p, s->tick)) {
        const bool is_watched = p->kind == SERIES_WATCHED;
        series_deinit(s);
        if (is_watched) {
            own.expired(s);
        }
        return VISIT_STEPS;
    }
    const size_t allowance = (size_t)own.allowance * (p->kind == SERIES_TOTAL ? TOTAL_ALLOWANCES : 1);
    const bool is_due =
        s->tick >= p->thinned_tick + SWEEP_TICKS / 2 || series_tick - p->thinned_tick >= UNCHANGED_THIN_TICKS;
    return VISIT_STEPS + (is_due || p->len > allowance ? thin_out(p, allowance) : 0);
}

// The last eighth of the bound is for what is added between two sweeps.
static void begin_sweep_if_due(void)
{
    const uint64_t bytes = series_bytes();
    const bool is_scarce = bytes > own.bytes_max / 8 * 7;
    if (series_tick - own.swept_tick < (is_scarce ? 1 : SWEEP_TICKS)) {
        return;
    }
    if (is_scarce && own.allowance > ALLOWANCE_MIN_BYTES) {
        own.allowance -= own.allowance / 4;
    } else if (bytes < own.bytes_max / 8 * 5 && own.allowance < ALLOWANCE_MAX_BYTES) {
        own.allowance += own.allowance / 8;
    }
    own.swept_tick = series_tick;
    own.unswept = own.count;
}

// ---- Time ----

uint32_t series_tick_at(int64_t wall_ms)
{
    return (uint32_t)((wall_ms > 0 ? wall_ms : 0) / SERIES_TICK_MS) + own.shift;
}

// A wall clock that is set forward looks like a time in which nothing changed. If it is set back, the past
// moves back with it.
int64_t series_now_ms(void)
{
    if (!own.clock) {
        return 0;
    }
    const int64_t now_ms = clock_wall_ms(own.clock);
    const uint32_t tick = series_tick_at(now_ms);
    if (tick + 1 < series_tick) {
        own.shift += series_tick - tick;
    } else if (tick > series_tick) {
        series_tick = tick;
    }
    own.next_tick_ns =
        clock_mono_ns(own.clock) + (uint64_t)(SERIES_TICK_MS - now_ms % SERIES_TICK_MS) * NS_PER_MS;
    return now_ms;
}

// The worker wakes for every tick, so that what arrives after a sleep is counted in the right one.
uint64_t series_turn(uint64_t now_ns)
{
    if (!own.clock) {
        return UINT64_MAX;
    }
    if (now_ns >= own.next_tick_ns) {
        series_now_ms();
    }
    if (own.unswept == 0 && own.swept_tick != series_tick) {
        begin_sweep_if_due();
    }
    for (size_t steps = 0; own.unswept > 0 && steps < SWEEP_STEPS_PER_TURN; own.unswept--) {
        steps += list_is_empty(&own.all) ? 1 : sweep_one();
    }
    return own.unswept > 0 ? now_ns : own.next_tick_ns;
}

void series_forget_all(void)
{
    series_now_ms();
    own.forgotten_tick = series_tick;
}

void series_start(const struct clock *clock, uint64_t bytes_max, void (*expired)(struct time_series *s))
{
    assert(!own.clock);
    own.clock = clock;
    own.expired = expired;
    own.bytes_max = bytes_max;
    own.allowance = ALLOWANCE_MAX_BYTES;
    own.shift = 0;
    own.forgotten_tick = own.count = own.unswept = series_tick = 0;
    list_init(&own.all);
    series_now_ms();
    own.swept_tick = series_tick;
}

void series_stop(void)
{
    while (own.clock && list_pop(&own.all)) {
    }
    buf_deinit(&own.scratch);
    own.clock = NULL;
}
