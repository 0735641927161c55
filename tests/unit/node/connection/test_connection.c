// SPDX-License-Identifier: Apache-2.0
// links: node/connection node/base
// The connection by itself, with a small protocol: a frame is a length of four bytes and that many bytes.
#include "node/base/minmax.h"
#include "node/base/reader.h"
#include "node/base/units.h"
#include "node/connection/parts.h"
#include "tests/unit/node/connection/no_session.h"
#include "tests/unit/suite.h"

// ---- fixture ----

enum { CLIENTS = 3, NO_CAUSE = -1, LARGE_FRAME = 32 << 10, SHARE = 1 << 20 };

struct client {
    struct connection conn;
    struct buf frames;  // All that were handled.
    uint32_t hangup_wait_ms, room_changes, runs, unsent;
    int cause;
    bool refuses_frames, is_reading, is_closed, is_abrupt;
};

static struct client clients[CLIENTS];
static struct client *const a = &clients[0], *const b = &clients[1], *const c = &clients[2];
static struct connection_set set;
static struct connection_ops ops;
static struct budget budget;
static uint64_t now_ns;
static uint8_t filler[4 << 20];

static struct client *client_of(const struct connection *conn)
{
    return container_of(conn, struct client, conn);
}

static size_t frame_size(struct connection *conn, struct span input)
{
    struct reader r = reader_of(input);
    return 4 + (size_t)reader_u32be(&r);
}

static bool frame(struct connection *conn, struct span bytes)
{
    if (!client_of(conn)->refuses_frames) {
        buf_span_bytes(&client_of(conn)->frames, bytes);
    }
    return !client_of(conn)->refuses_frames;
}

static void heartbeat(struct connection *conn)
{
    buf_u8(&conn->out, 'h');
}

static void close_for(struct connection *conn, enum connection_cause cause)
{
    ck_assert_int_eq(client_of(conn)->cause, NO_CAUSE);
    client_of(conn)->cause = (int)cause;
}

static void run(struct connection *conn)
{
    client_of(conn)->runs++;
}

static void room_changed(struct connection *conn)
{
    client_of(conn)->room_changes++;
}

static uint32_t hangup_wait_ms(const struct connection *conn)
{
    return client_of(conn)->hangup_wait_ms;
}

static void want_flush(void *socket)
{
}

static void set_reading(void *socket, bool is_on)
{
    ((struct client *)socket)->is_reading = is_on;
}

static void close_socket(void *socket, bool is_abrupt)
{
    ((struct client *)socket)->is_closed = true;
    ((struct client *)socket)->is_abrupt |= is_abrupt;
}

static uint64_t mono_ns(void *ctx)
{
    return now_ns;
}

static uint32_t unsent(void *socket)
{
    return ((const struct client *)socket)->unsent;
}

static void set_up(void)
{
    static const struct clock CLOCK = {.mono_ns = mono_ns};
    static const struct connection_io IO = {want_flush, set_reading, close_socket, NULL, unsent, NULL, NULL};
    ops = (struct connection_ops){.frame_size = frame_size,
                                  .frame = frame,
                                  .heartbeat = heartbeat,
                                  .close = close_for,
                                  .run = run,
                                  .room_changed = room_changed,
                                  .hangup_wait_ms = hangup_wait_ms,
                                  .large_frame_bytes = LARGE_FRAME};
    now_ns = NS_PER_S;
    budget_init(&budget);
    connection_set_init(&set, &budget, &CLOCK);
    for (struct client *k = clients; k < clients + CLIENTS; k++) {
        *k = (struct client){.cause = NO_CAUSE, .is_reading = true, .hangup_wait_ms = CONNECTION_STALL_MS};
        connection_init(&k->conn, &set, &ops, &IO, k, NULL);
    }
}

static void tear_down(void)
{
    for (struct client *k = clients; k < clients + CLIENTS; k++) {
        connection_deinit(&k->conn);
        buf_deinit(&k->frames);
    }
    for (int kind = 0; kind < BUDGET_KINDS; kind++) {
        ck_assert_uint_eq(budget.accounts[kind].used, 0);
    }
    connection_set_turn(&set);
    ck_assert_uint_eq(connection_set_next(&set), UINT64_MAX);
}

// ---- helpers ----

// The worker wakes only when a connection or the set has asked for it.
static void pass_ms(uint64_t ms)
{
    const uint64_t until = now_ns + ms * NS_PER_MS;
    for (int turns = 0;; turns++) {
        ck_assert_int_lt(turns, 10000);
        uint64_t next = budget_is_due(&budget) ? 0 : connection_set_next(&set);
        for (struct client *k = clients; k < clients + CLIENTS; k++) {
            next = min_u64(next, connection_deadline(&k->conn));
        }
        if (next > until) {
            break;
        }
        now_ns = max_u64(now_ns, next);
        for (struct client *k = clients; k < clients + CLIENTS; k++) {
            if (connection_deadline(&k->conn) <= now_ns) {
                connection_tick(&k->conn);
            }
        }
        budget_turn(&budget);
        connection_set_turn(&set);
    }
    now_ns = until;
}

static void give_bytes(struct client *k, size_t count)
{
    connection_input(&k->conn, span_of(filler, count));
}

static void give_head(struct client *k, uint32_t payload_bytes)
{
    const uint32_t head = __builtin_bswap32(payload_bytes);
    connection_input(&k->conn, span_of(&head, sizeof(head)));
}

static void put(struct client *k, size_t bytes, bool is_delivery)
{
    buf_bytes(&k->conn.out, filler, bytes);
    (is_delivery ? connection_send_delivery : connection_send)(&k->conn);
}

static size_t waiting(const struct client *k)
{
    return connection_output_waiting(&k->conn);
}

static void limit_share(enum budget_kind kind)
{
    budget.accounts[kind].limit = SHARE;
    budget.accounts[kind].target = SHARE / 2;
}

// ---- input ----

START_TEST(frames_arrive_whole_and_in_order_however_they_are_cut_and_paused)
{
    struct rng rng;
    rng_seed(&rng, (uint64_t)_i);
    ops.frames_per_turn = (uint32_t)(_i % 3) * 5;
    ops.read_ahead_bytes = (uint32_t)(_i % 2) * 1000;
    struct buf all = {0};
    for (int i = 0; i < 2000; i++) {
        const uint32_t size = (uint32_t)rng_below(&rng, i % 100 == 0 ? 100000 : 40);
        buf_u32be(&all, size);
        memset(buf_extend(&all, size), i, size);
    }
    for (size_t at = 0; a->frames.len < all.len;) {
        const size_t n = min_size(all.len - at, 1 + rng_below(&rng, rng_below(&rng, 2) ? 9 : 5000));
        if (a->is_reading && n > 0) {
            void *read = memcpy(mem_alloc(n), all.ptr + at, n);  // It is gone after the call.
            connection_input(&a->conn, span_of(read, n));
            free(read);
            at += n;
        }
        ck_assert_uint_le(connection_input_waiting(&a->conn), 100004 + 5000 + 1000);
        ck_assert_uint_eq(budget.accounts[BUDGET_INPUT].used + budget.accounts[BUDGET_PARTIAL].used,
                          a->conn.in.cap);
        connection_pause(&a->conn, PAUSE_FLOW, rng_below(&rng, 5) == 0);
        a->refuses_frames = rng_below(&rng, 5) == 0;
        if (rng_below(&rng, 2) == 0) {
            connection_wake(&a->conn);
        }
        connection_set_turn(&set);
    }
    ck_assert(span_equal(buf_span(&a->frames), buf_span(&all)));
    buf_deinit(&all);
}
END_TEST

START_TEST(what_a_pause_has_left_is_handled_before_more_is_read)
{
    connection_pause(&a->conn, PAUSE_LOGIN, true);
    give_bytes(a, 8);
    connection_pause(&a->conn, PAUSE_LOGIN, false);
    ck_assert(!a->is_reading);
    ck_assert_uint_eq(a->frames.len, 0);
    pass_ms(0);
    ck_assert(a->is_reading);
    ck_assert_uint_eq(a->frames.len, 8);
}
END_TEST

START_TEST(an_idle_connection_has_no_buffer_and_no_timer)
{
    for (int i = 0; i < 100; i++) {
        give_bytes(a, 2);
        put(a, 1000, false);
        connection_output_taken(&a->conn, 1000);
    }
    ck_assert_uint_gt(a->conn.out.cap, 0);  // It is kept for speed while there is traffic.
    pass_ms(2000);
    ck_assert_uint_eq(a->conn.in.cap + a->conn.out.cap, 0);
    ck_assert_uint_eq(connection_deadline(&a->conn), UINT64_MAX);
    ck_assert_uint_le(sizeof(struct connection), 440);
}
END_TEST

START_TEST(only_the_oldest_large_frame_goes_on_while_their_share_is_spent)
{
    limit_share(BUDGET_PARTIAL);
    for (struct client *k = a; k <= b; k++) {
        give_head(k, SHARE);
        give_bytes(k, SHARE / 2);
    }
    ck_assert(a->is_reading && !b->is_reading);
    give_bytes(a, SHARE / 2);
    ck_assert(b->is_reading);
    give_bytes(b, SHARE / 2);
    ck_assert_uint_eq(b->frames.len, 4 + SHARE);
}
END_TEST

START_TEST(unfinished_messages_wait_while_publishes_have_spent_their_share)
{
    limit_share(BUDGET_PUBLISHES);
    budget_charge(&budget, BUDGET_PUBLISHES, SHARE);
    connection_keep_unfinished(&a->conn, 100000);
    pass_ms(60000);
    ck_assert(!a->is_reading && !a->is_closed);
    budget_release(&budget, BUDGET_PUBLISHES, SHARE);
    pass_ms(0);
    ck_assert(a->is_reading);
}
END_TEST

START_TEST(an_oldest_message_that_hardly_grows_makes_way_for_the_others)
{
    limit_share(BUDGET_PARTIAL);
    connection_keep_unfinished(&a->conn, SHARE);
    connection_keep_unfinished(&b->conn, 1000);
    for (uint32_t second = 1; second <= 31; second++) {
        ck_assert(!a->is_closed && !b->is_reading);
        if (_i == 1) {  // A small message on another channel begins and ends.
            connection_keep_unfinished(&a->conn, SHARE + 100);
        }
        connection_keep_unfinished(&a->conn, SHARE + second);
        pass_ms(1000);
    }
    ck_assert_int_eq(a->cause, CAUSE_UNFINISHED);
    connection_detach(&a->conn);
    ck_assert(b->is_reading && !b->is_closed);
}
END_TEST

START_TEST(connections_whose_messages_overlap_take_turns)
{
    limit_share(BUDGET_PARTIAL);
    const bool is_spent_twice = _i == 1;
    const uint64_t rest = is_spent_twice ? 2 * SHARE : SHARE;
    connection_keep_unfinished(&a->conn, rest + (1 << 20));
    connection_keep_unfinished(&b->conn, 1000);
    ck_assert(a->is_reading && !b->is_reading);
    connection_keep_unfinished(&a->conn, rest);
    connection_keep_unfinished(&a->conn, rest + 1);
    ck_assert(a->is_reading == is_spent_twice && b->is_reading != is_spent_twice);
    connection_keep_unfinished(&b->conn, 0);
    ck_assert(a->is_reading);
}
END_TEST

// The share is also charged with what arrives from other nodes, and with one read of each waiting client.
START_TEST(large_frames_without_a_break_take_turns_however_much_others_hold)
{
    limit_share(BUDGET_PARTIAL);
    budget_charge(&budget, BUDGET_PARTIAL, 2 * SHARE);
    for (struct client *k = a; k <= b; k++) {
        give_head(k, SHARE + 1);
        give_bytes(k, k == a ? SHARE : LARGE_FRAME);
    }
    ck_assert(!b->is_reading);
    static const uint8_t END_AND_NEXT[2 * LARGE_FRAME] = {0, 0, SHARE >> 16};
    connection_input(&a->conn, span_of(END_AND_NEXT, sizeof(END_AND_NEXT)));
    pass_ms(0);
    ck_assert(b->is_reading);
    budget_release(&budget, BUDGET_PARTIAL, 2 * SHARE);
}
END_TEST

START_TEST(smaller_frames_take_turns_too_once_they_crowd_the_memory)
{
    enum { FRAME = LARGE_FRAME - 100, OTHERS = 2 * SHARE };
    limit_share(BUDGET_PARTIAL);
    limit_share(BUDGET_INPUT);
    const uint64_t partial = _i == 2 ? OTHERS : SHARE, input = _i == 1 ? OTHERS : 0;
    const bool is_crowded = _i > 0;
    budget_charge(&budget, BUDGET_PARTIAL, partial);
    budget_charge(&budget, BUDGET_INPUT, input);
    give_head(a, FRAME);
    give_head(b, FRAME);
    give_head(c, 1000);
    ck_assert(a->is_reading && b->is_reading != is_crowded && c->is_reading);
    ck_assert_uint_eq(connection_awaited_bytes(&a->conn), is_crowded ? FRAME : 0);
    ck_assert_uint_eq(connection_awaited_bytes(&b->conn), 0);
    static const uint8_t END_AND_NEXT[FRAME + 4] = {[FRAME + 2] = FRAME >> 8};
    connection_input(&a->conn, span_of(END_AND_NEXT, sizeof(END_AND_NEXT)));
    ck_assert(b->is_reading && a->is_reading != is_crowded);
    budget_release(&budget, BUDGET_PARTIAL, partial);
    budget_release(&budget, BUDGET_INPUT, input);
}
END_TEST

START_TEST(the_turn_does_not_go_to_a_connection_that_cannot_use_it)
{
    limit_share(BUDGET_PARTIAL);
    connection_keep_unfinished(&a->conn, SHARE + 1000);
    connection_keep_unfinished(&b->conn, SHARE);
    connection_keep_unfinished(&c->conn, 1000);
    connection_pause(&b->conn, PAUSE_FLOW, true);
    connection_keep_unfinished(&a->conn, _i == 0 ? 0 : 1000);
    ck_assert(c->is_reading);
    connection_pause(&b->conn, PAUSE_FLOW, false);
    connection_keep_unfinished(&c->conn, 0);
    ck_assert(b->is_reading);
}
END_TEST

START_TEST(a_waiting_connection_that_holds_little_is_always_passed_over)
{
    limit_share(BUDGET_PARTIAL);
    connection_keep_unfinished(&a->conn, 1000);
    connection_pause(&a->conn, PAUSE_FLOW, true);
    connection_keep_unfinished(&b->conn, 2 * SHARE);
    pass_ms(1000);
    ck_assert(b->is_reading);
}
END_TEST

// Its queue may have no majority for hours.
START_TEST(a_large_frame_that_waits_for_its_queue_does_not_hold_up_the_others)
{
    limit_share(BUDGET_PARTIAL);
    a->refuses_frames = true;
    give_head(a, SHARE / 8);
    give_bytes(a, SHARE / 8);
    give_head(b, SHARE);
    give_bytes(b, SHARE / 2);
    ck_assert(!b->is_reading);
    pass_ms(1000);
    ck_assert(b->is_reading);
    give_bytes(b, SHARE / 2);
    ck_assert_uint_eq(b->frames.len, 4 + SHARE);
    a->refuses_frames = false;
    connection_wake(&a->conn);
    pass_ms(0);
    ck_assert_uint_eq(a->frames.len, 4 + SHARE / 8);
}
END_TEST

START_TEST(large_frames_that_wait_for_their_queues_stay_bounded)
{
    limit_share(BUDGET_PARTIAL);
    a->refuses_frames = true;
    give_head(a, 2 * SHARE);
    give_bytes(a, 2 * SHARE);
    give_head(b, SHARE);
    give_bytes(b, SHARE / 2);
    pass_ms(60000);
    ck_assert(!b->is_reading && !b->is_closed && !a->is_closed);
}
END_TEST

START_TEST(a_slow_message_stays_while_it_is_the_only_one)
{
    limit_share(BUDGET_PARTIAL);
    for (uint32_t i = 0; i < 10; i++) {
        connection_keep_unfinished(&a->conn, SHARE + i);
        pass_ms(20000);
    }
    ck_assert(!a->is_closed);
}
END_TEST

// ---- output ----

START_TEST(a_large_body_is_sent_in_its_place_without_a_copy)
{
    struct block *block = block_create(BLOCK_BYTES_MIN);
    const struct span body = span_of(memset(block->ptr, 'b', BLOCK_BYTES_MIN), BLOCK_BYTES_MIN);
    struct buf expected = {0}, got = {0};
    a->conn.copies_bodies = _i == 1;
    for (uint8_t i = 0; i < 3; i++) {
        buf_bytes(&a->conn.out, filler, i);
        buf_bytes(&expected, filler, i);
        connection_put_body(&a->conn, body);
        buf_span_bytes(&expected, body);
        connection_send_delivery(&a->conn);
    }
    ck_assert((a->conn.out.cap < BLOCK_BYTES_MIN) == (_i == 0));
    ck_assert_uint_ge(budget.accounts[BUDGET_OUTPUT].used, expected.len);
    for (size_t step = 1; waiting(a) > 0; step = step * 7 % 500009) {
        struct output_part parts[2];
        const int count = connection_output(&a->conn, parts, 2);
        const size_t before = got.len;
        for (int i = 0; i < count; i++) {
            buf_bytes(&got, parts[i].ptr, min_size(parts[i].len, step - (got.len - before)));
        }
        connection_output_taken(&a->conn, got.len - before);
    }
    ck_assert(span_equal(buf_span(&got), buf_span(&expected)));
    ck_assert_uint_eq(block->refs, 1);
    block_release(block);
    buf_deinit(&expected);
    buf_deinit(&got);
}
END_TEST

START_TEST(deliveries_pause_above_the_window_and_resume_at_half_of_it)
{
    const size_t window = a->conn.window;
    put(a, window, true);
    ck_assert(connection_has_room(&a->conn));
    put(a, 2 * window, true);
    ck_assert(!connection_has_room(&a->conn));
    ck_assert(a->is_reading);  // It may be stuck in a write.
    connection_output_taken(&a->conn, waiting(a) - window / 2 - 1);
    ck_assert(!connection_has_room(&a->conn));
    connection_output_taken(&a->conn, 1);
    ck_assert(connection_has_room(&a->conn));
    ck_assert_uint_eq(a->room_changes, 2);
}
END_TEST

START_TEST(a_peer_that_reads_no_replies_is_paused_and_then_reset)
{
    put(a, 2 * a->conn.window + 2, false);
    ck_assert(!a->is_reading);
    pass_ms(25000);
    connection_output_taken(&a->conn, 1);
    pass_ms(29900);
    ck_assert(!a->is_closed);
    pass_ms(1200);
    ck_assert_int_eq(a->cause, CAUSE_UNREAD);
    ck_assert(a->is_abrupt);
    ck_assert_uint_eq(a->conn.dropped_bytes, 2 * a->conn.window + 1);
}
END_TEST

START_TEST(a_peer_that_an_alarm_blocks_need_not_read)
{
    connection_pause(&a->conn, PAUSE_ALARM, true);
    put(a, 100, false);
    pass_ms(100000);
    ck_assert(!a->is_closed);
}
END_TEST

START_TEST(those_that_are_stuck_are_closed_for_one_that_is_starved)
{
    limit_share(BUDGET_OUTPUT);
    put(a, SHARE, true);
    connection_keep_withheld(&b->conn, SHARE);
    pass_ms(100000);
    ck_assert(!a->is_closed && !b->is_closed);
    ck_assert(connection_takes(&b->conn, CONNECTION_LARGE_BYTES));  // From the reserve.
    connection_keep_withheld(&b->conn, SHARE + CONNECTION_LARGE_BYTES);
    ck_assert(connection_takes(&c->conn, CONNECTION_LARGE_BYTES - 1));
    ck_assert(!connection_takes(&c->conn, CONNECTION_LARGE_BYTES));
    pass_ms(29900);
    ck_assert(!a->is_closed && !b->is_closed && !connection_has_room(&c->conn));
    pass_ms(200);
    ck_assert(a->cause == CAUSE_STUCK && a->is_abrupt);
    ck_assert(b->cause == CAUSE_WITHHELD && b->is_closed && !b->is_abrupt);
    connection_detach(&b->conn);
    pass_ms(0);
    ck_assert(connection_has_room(&c->conn) && !c->is_closed);
}
END_TEST

START_TEST(the_reserve_is_only_for_a_peer_that_has_had_its_earlier_output)
{
    limit_share(BUDGET_OUTPUT);
    put(a, SHARE, true);
    b->unsent = SHARE;
    ck_assert(!connection_takes(&b->conn, CONNECTION_LARGE_BYTES));
    pass_ms(100000);
    ck_assert(!connection_has_room(&b->conn) && !a->is_closed);
    b->unsent = 0;
    pass_ms(1000);
    ck_assert(connection_has_room(&b->conn) && connection_takes(&b->conn, CONNECTION_LARGE_BYTES));
    put(b, CONNECTION_LARGE_BYTES, true);
    ck_assert(!connection_has_memory_for(&c->conn, CONNECTION_LARGE_BYTES));
    ck_assert(connection_has_memory_for(&c->conn, SHARE));
    ck_assert(!connection_takes(&c->conn, CONNECTION_LARGE_BYTES));
    connection_output_taken(&b->conn, CONNECTION_LARGE_BYTES);
    ck_assert(!connection_takes(&b->conn, CONNECTION_LARGE_BYTES));  // It is the other's turn.
    connection_set_turn(&set);
    ck_assert(connection_has_room(&c->conn) && !connection_has_room(&b->conn));
}
END_TEST

START_TEST(a_paused_peer_that_only_empties_the_kernel_counts_as_reading)
{
    put(a, sizeof(filler), false);
    ck_assert(!a->is_reading);
    for (a->unsent = 2000000; a->unsent > 100000; a->unsent -= 100000) {
        pass_ms(5000);
    }
    ck_assert(!a->is_closed);
    pass_ms(32000);
    ck_assert_int_eq(a->cause, CAUSE_UNREAD);
}
END_TEST

START_TEST(a_reader_that_makes_progress_is_not_stuck)
{
    limit_share(BUDGET_OUTPUT);
    put(a, SHARE, true);
    connection_want_memory(&c->conn);
    for (int i = 0; i < 5; i++) {
        pass_ms(29000);
        connection_output_taken(&a->conn, BUDGET_WINDOW_MIN);
    }
    ck_assert(!a->is_closed);
    pass_ms(16000);
    connection_output_taken(&a->conn, 3000);  // A kernel may take so much without a reader.
    pass_ms(16000);
    ck_assert_int_eq(a->cause, CAUSE_STUCK);
}
END_TEST

START_TEST(a_small_transaction_goes_on_when_others_have_used_up_the_share)
{
    limit_share(BUDGET_TRANSACTIONS);
    budget_charge(&budget, BUDGET_TRANSACTIONS, SHARE + 1);
    ck_assert(connection_may_hold_uncommitted(&a->conn, 0, 64 << 10));
    ck_assert(!connection_may_hold_uncommitted(&a->conn, 0, (64 << 10) + 1));
    ck_assert(connection_may_hold_uncommitted(&a->conn, SHARE, SHARE + 1));
    budget_release(&budget, BUDGET_TRANSACTIONS, SHARE + 1);
}
END_TEST

// ---- heartbeats ----

START_TEST(silence_closes_in_order_unless_output_waits)
{
    connection_set_heartbeats(&a->conn, 0, 10000);
    put(a, (size_t)_i, false);
    pass_ms(9999);
    ck_assert(!a->is_closed);
    pass_ms(1);
    ck_assert(a->cause == CAUSE_SILENT && a->is_closed);
    ck_assert_int_eq(a->is_abrupt, _i);
}
END_TEST

// A peer that is stuck in a write may not read either.
static const enum connection_pause NODES_PAUSES[] = {PAUSE_PARTIAL, PAUSE_HELD,         PAUSE_ALARM,
                                                     PAUSE_LOGIN,   PAUSE_FLOW,         PAUSE_QUOTA,
                                                     PAUSE_RATE,    PAUSE_STOPPED_QUEUE};

START_TEST(a_peer_that_is_not_read_is_never_taken_for_dead)
{
    connection_set_heartbeats(&a->conn, 0, 5000);
    connection_set_pause(&a->conn, NODES_PAUSES[_i], true);
    put(a, 2 * (size_t)a->conn.window, true);
    pass_ms(120000);
    ck_assert(!a->is_reading && !a->is_closed);
    connection_set_pause(&a->conn, NODES_PAUSES[_i], false);
    pass_ms(4900);
    ck_assert(!a->is_closed);
    pass_ms(2000);
    ck_assert_int_eq(a->cause, CAUSE_SILENT);
}
END_TEST

START_TEST(a_peer_that_is_not_read_is_probed_if_its_leaving_would_matter)
{
    a->hangup_wait_ms = 2000;
    connection_pause(&a->conn, PAUSE_FLOW, true);
    connection_pause(&b->conn, PAUSE_FLOW, true);
    pass_ms(1999);
    ck_assert_uint_eq(waiting(a), 0);
    pass_ms(10000);
    ck_assert_uint_eq(waiting(a), 1);
    ck_assert_uint_eq(waiting(b), 0);
}
END_TEST

// ---- the end ----

START_TEST(frames_that_wait_are_handled_after_a_hangup)
{
    a->refuses_frames = true;
    give_bytes(a, 9);
    ck_assert(connection_hangup(&a->conn, _i == 0 ? HANGUP_END_OF_INPUT : HANGUP_BROKEN));
    pass_ms(20000);
    ck_assert(!a->is_closed);
    a->refuses_frames = false;
    connection_wake(&a->conn);
    pass_ms(0);
    ck_assert_uint_eq(a->frames.len, 8);
    ck_assert(a->cause == CAUSE_HANGUP && a->is_closed);
    ck_assert_int_eq(a->is_abrupt, _i);
}
END_TEST

START_TEST(the_wait_after_a_hangup_is_as_long_as_the_protocol_says)
{
    a->hangup_wait_ms = 0;
    b->hangup_wait_ms = 3000;
    for (struct client *k = a; k <= c; k++) {
        connection_hold(&k->conn);
        ck_assert(connection_hangup(&k->conn, HANGUP_UNREAD));
    }
    ck_assert(a->is_closed);
    pass_ms(2999);
    ck_assert(!b->is_closed);
    pass_ms(1);
    ck_assert(b->is_closed && !c->is_closed);
    pass_ms(27000);
    ck_assert_int_eq(c->cause, CAUSE_HANGUP);
}
END_TEST

START_TEST(a_refusal_is_delayed_whatever_the_peer_sends)
{
    connection_set_timeout(&a->conn, 1000);
    connection_refuse(&a->conn);
    give_bytes(a, 100000);
    ck_assert_uint_eq(a->frames.len + a->conn.in.cap, 0);
    pass_ms(CONNECTION_REFUSAL_MS - 1);
    ck_assert(!a->is_closed);
    pass_ms(1);
    ck_assert(a->cause == CAUSE_REFUSED && a->is_closed && !a->is_abrupt);
}
END_TEST

START_TEST(a_protocol_can_go_on_in_slices_without_its_socket)
{
    put(a, 100000, true);
    connection_keep_input(&a->conn, 1000);
    connection_detach(&a->conn);
    for (uint32_t turn = 1; turn <= 3; turn++) {
        put(a, 10, false);
        connection_wake(&a->conn);
        pass_ms(0);
        ck_assert_uint_eq(a->runs, turn);
    }
    ck_assert_uint_eq(budget.accounts[BUDGET_OUTPUT].used + budget.accounts[BUDGET_INPUT].used, 0);
}
END_TEST

enum { CROWD = 200 };
static struct connection crowd[CROWD];
static uint32_t crowd_runs[CROWD];

static void run_for_a_millisecond(struct connection *conn)
{
    crowd_runs[conn - crowd]++;
    now_ns += NS_PER_MS;
    connection_wake(conn);
}

START_TEST(connections_that_are_due_together_share_several_turns_and_none_is_passed_over)
{
    const struct connection_ops busy = {.run = run_for_a_millisecond};
    for (struct connection *conn = crowd; conn < crowd + CROWD; conn++) {
        *conn = (struct connection){.set = &set, .ops = &busy, .state = CONNECTION_DETACHED};
        list_init(&conn->due_link);
        connection_wake(conn);
    }
    while (crowd_runs[CROWD - 1] == 0) {
        ck_assert_uint_le(crowd_runs[0], 1);
        ck_assert_uint_eq(connection_set_next(&set), 0);
        const uint64_t before = now_ns;
        connection_set_turn(&set);
        ck_assert_uint_lt(now_ns - before, 50 * NS_PER_MS);
    }
    list_init(&set.due);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("connection");
    tcase_add_checked_fixture(t, set_up, tear_down);
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, frames_arrive_whole_and_in_order_however_they_are_cut_and_paused, 0, 6);
    tcase_add_test(t, what_a_pause_has_left_is_handled_before_more_is_read);
    tcase_add_test(t, connections_that_are_due_together_share_several_turns_and_none_is_passed_over);
    tcase_add_test(t, an_idle_connection_has_no_buffer_and_no_timer);
    tcase_add_test(t, only_the_oldest_large_frame_goes_on_while_their_share_is_spent);
    tcase_add_test(t, unfinished_messages_wait_while_publishes_have_spent_their_share);
    tcase_add_loop_test(t, an_oldest_message_that_hardly_grows_makes_way_for_the_others, 0, 2);
    tcase_add_loop_test(t, connections_whose_messages_overlap_take_turns, 0, 2);
    tcase_add_test(t, large_frames_without_a_break_take_turns_however_much_others_hold);
    tcase_add_loop_test(t, smaller_frames_take_turns_too_once_they_crowd_the_memory, 0, 3);
    tcase_add_loop_test(t, the_turn_does_not_go_to_a_connection_that_cannot_use_it, 0, 2);
    tcase_add_test(t, a_waiting_connection_that_holds_little_is_always_passed_over);
    tcase_add_test(t, a_large_frame_that_waits_for_its_queue_does_not_hold_up_the_others);
    tcase_add_test(t, large_frames_that_wait_for_their_queues_stay_bounded);
    tcase_add_test(t, a_slow_message_stays_while_it_is_the_only_one);
    tcase_add_loop_test(t, a_large_body_is_sent_in_its_place_without_a_copy, 0, 2);
    tcase_add_test(t, deliveries_pause_above_the_window_and_resume_at_half_of_it);
    tcase_add_test(t, a_peer_that_reads_no_replies_is_paused_and_then_reset);
    tcase_add_test(t, a_peer_that_an_alarm_blocks_need_not_read);
    tcase_add_test(t, those_that_are_stuck_are_closed_for_one_that_is_starved);
    tcase_add_test(t, a_reader_that_makes_progress_is_not_stuck);
    tcase_add_test(t, the_reserve_is_only_for_a_peer_that_has_had_its_earlier_output);
    tcase_add_test(t, a_paused_peer_that_only_empties_the_kernel_counts_as_reading);
    tcase_add_test(t, a_small_transaction_goes_on_when_others_have_used_up_the_share);
    tcase_add_loop_test(t, silence_closes_in_order_unless_output_waits, 0, 2);
    tcase_add_loop_test(t, a_peer_that_is_not_read_is_never_taken_for_dead, 0,
                        sizeof(NODES_PAUSES) / sizeof(NODES_PAUSES[0]));
    tcase_add_test(t, a_peer_that_is_not_read_is_probed_if_its_leaving_would_matter);
    tcase_add_loop_test(t, frames_that_wait_are_handled_after_a_hangup, 0, 2);
    tcase_add_test(t, the_wait_after_a_hangup_is_as_long_as_the_protocol_says);
    tcase_add_test(t, a_refusal_is_delayed_whatever_the_peer_sends);
    tcase_add_test(t, a_protocol_can_go_on_in_slices_without_its_socket);
    return suite_run("connection", t);
}
