// SPDX-License-Identifier: Apache-2.0
// The codec of appends and acknowledgements must agree with protobuf-c, which earlier releases use.
// links: node/base proto gen
#include "node/base/env.h"
#include "proto/log_envelope.h"
#include <check.h>

enum { ITEMS_MAX = 20, ROUNDS = 500 };

static struct pb_arena arena;
static struct rng rng;
static struct buf ours, theirs;

static void setup(void)
{
    pb_arena_init(&arena);
    rng_seed(&rng, 1);
}

static void teardown(void)
{
    pb_arena_deinit(&arena);
    buf_deinit(&ours);
    buf_deinit(&theirs);
}

// ---- helpers ----

static uint64_t any_number(void)
{
    const uint64_t shift = rng_next(&rng) % 80;
    return shift < 64 ? rng_next(&rng) >> shift : 0;
}

// It goes by the descriptor, so a field that the codec does not know makes the tests fail.
static void fill_numbers(ProtobufCMessage *m)
{
    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &m->descriptor->fields[i];
        void *value = (char *)m + f->offset;
        if (f->label == PROTOBUF_C_LABEL_REPEATED) {
            ck_assert(strcmp(f->name, "items") == 0 || strcmp(f->name, "runs") == 0);
        } else if (f->type == PROTOBUF_C_TYPE_UINT64) {
            *(uint64_t *)value = any_number();
        } else if (f->type == PROTOBUF_C_TYPE_UINT32) {
            *(uint32_t *)value = (uint32_t)any_number();
        } else {
            ck_assert_int_eq(f->type, PROTOBUF_C_TYPE_BOOL);
            *(protobuf_c_boolean *)value = rng_next(&rng) % 2 == 0;
        }
    }
}

static Cluster__AppendBatch any_appends(size_t count)
{
    static Cluster__AppendHeader headers[ITEMS_MAX], *items[ITEMS_MAX];
    static uint64_t runs[ITEMS_MAX][LOG_ENVELOPE_RUNS_MAX];
    for (size_t i = 0; i < count; i++) {
        Cluster__AppendHeader *a = items[i] = &headers[i];
        cluster__append_header__init(a);
        fill_numbers(&a->base);
        a->runs = runs[i];
        a->n_runs = rng_next(&rng) % (LOG_ENVELOPE_RUNS_MAX + 1);
        for (size_t k = 0; k < a->n_runs; k++) {
            a->runs[k] = any_number();
        }
    }
    Cluster__AppendBatch b = CLUSTER__APPEND_BATCH__INIT;
    b.items = items;
    b.n_items = count;
    return b;
}

static Cluster__AckBatch any_acks(size_t count)
{
    static Cluster__Ack acks[ITEMS_MAX], *items[ITEMS_MAX];
    for (size_t i = 0; i < count; i++) {
        items[i] = &acks[i];
        cluster__ack__init(items[i]);
        fill_numbers(&items[i]->base);
    }
    Cluster__AckBatch b = CLUSTER__ACK_BATCH__INIT;
    b.items = items;
    b.n_items = count;
    return b;
}

static void pack(struct buf *to, const ProtobufCMessage *m)
{
    to->len = 0;
    buf_reserve(to, protobuf_c_message_get_packed_size(m) + 1);
    to->len = protobuf_c_message_pack(m, to->ptr);
}

// If the bytes are valid, `ours` gets what was read of them, packed again by protobuf-c.
static bool read_and_pack(bool is_appends, struct span bytes)
{
    Cluster__AppendBatch appends;
    Cluster__AckBatch acks;
    pb_arena_reset(&arena);
    const bool is_valid = is_appends ? log_envelope_read_appends(bytes, &arena, &appends)
                                     : log_envelope_read_acks(bytes, &arena, &acks);
    if (is_valid) {
        pack(&ours, is_appends ? &appends.base : &acks.base);
    }
    return is_valid;
}

static void pack_any_batch(bool is_appends, size_t count)
{
    Cluster__AppendBatch appends = any_appends(count);
    Cluster__AckBatch acks = any_acks(count);
    ProtobufCMessage *batch = is_appends ? &appends.base : &acks.base;
    fill_numbers(batch);
    pack(&theirs, batch);
}

static bool protobuf_reads(bool is_appends, struct span bytes)
{
    const ProtobufCMessageDescriptor *d =
        is_appends ? &cluster__append_batch__descriptor : &cluster__ack_batch__descriptor;
    return protobuf_c_message_unpack(d, &arena.allocator, bytes.len, bytes.ptr) != NULL;
}

// ---- tests ----

START_TEST(items_are_packed_as_protobuf_packs_them)
{
    for (size_t round = 0; round < ROUNDS; round++) {
        const Cluster__AppendBatch appends = any_appends(1 + round % ITEMS_MAX);
        const Cluster__AckBatch acks = any_acks(appends.n_items);
        ours.len = 0;
        for (size_t i = 0; i < appends.n_items; i++) {
            if (_i) {
                log_envelope_put_append(&ours, appends.items[i]);
            } else {
                log_envelope_put_ack(&ours, acks.items[i]);
            }
        }
        pack(&theirs, _i ? &appends.base : &acks.base);
        ck_assert(span_equal(buf_span(&ours), buf_span(&theirs)));
    }
}
END_TEST

START_TEST(every_field_that_protobuf_packs_is_read)
{
    for (size_t round = 0; round < ROUNDS; round++) {
        pack_any_batch(_i, round % ITEMS_MAX);
        ck_assert(read_and_pack(_i, buf_span(&theirs)));
        ck_assert(span_equal(buf_span(&ours), buf_span(&theirs)));
    }
}
END_TEST

START_TEST(unknown_fields_of_every_wire_type_are_skipped)
{
#define UNKNOWN                                                                                              \
    15 << 3, 0x81, 1, 0x81, 1, 1, 2, 3, 4, 5, 6, 7, 8, 14 << 3 | 2, 2, 9, 9, 14 << 3 | 5, 1, 2, 3, 4
    static const uint8_t unknown[] = {UNKNOWN};
    static const uint8_t later[] = {UNKNOWN, 1 << 3 | 2, sizeof(unknown) + 2, UNKNOWN, 1 << 3, 7, 2 << 3, 9};
    static const uint8_t known[] = {1 << 3 | 2, 2, 1 << 3, 7, 2 << 3, 9};
    ck_assert(protobuf_reads(_i, span_of(later, sizeof(later))));
    ck_assert(read_and_pack(_i, span_of(later, sizeof(later))));
    ck_assert(span_equal(buf_span(&ours), span_of(known, sizeof(known))));
}
END_TEST

START_TEST(a_prefix_is_valid_only_if_it_is_for_protobuf)
{
    pack_any_batch(_i, 3);
    for (size_t len = 0; len < theirs.len; len++) {
        const struct span prefix = span_of(theirs.ptr, len);
        ck_assert_int_eq(read_and_pack(_i, prefix), protobuf_reads(_i, prefix));
    }
}
END_TEST

// What was read is then read the same again.
START_TEST(every_bit_flip_is_survived)
{
    pack_any_batch(_i, 3);
    struct buf first = {0};
    for (size_t bit = 0; bit < theirs.len * 8; bit++) {
        theirs.ptr[bit / 8] ^= (uint8_t)(1 << bit % 8);
        if (read_and_pack(_i, buf_span(&theirs))) {
            first.len = 0;
            buf_span_bytes(&first, buf_span(&ours));
            ck_assert(read_and_pack(_i, buf_span(&first)));
            ck_assert(span_equal(buf_span(&ours), buf_span(&first)));
        }
        theirs.ptr[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    buf_deinit(&first);
}
END_TEST

START_TEST(a_header_with_too_many_runs_is_refused)
{
    uint64_t runs[LOG_ENVELOPE_RUNS_MAX + 1] = {0};
    const Cluster__AppendBatch b = any_appends(1);
    b.items[0]->runs = runs;
    b.items[0]->n_runs = LOG_ENVELOPE_RUNS_MAX + _i;
    pack(&theirs, &b.base);
    ck_assert_int_eq(read_and_pack(true, buf_span(&theirs)), !_i);
}
END_TEST

START_TEST(more_items_than_the_arena_holds_are_refused)
{
    for (size_t i = 0; i <= PB_ARENA_MAX / sizeof(Cluster__Ack); i++) {
        buf_bytes(&theirs, (const uint8_t[]){1 << 3 | 2, 0}, 2);
    }
    ck_assert(!read_and_pack(_i, buf_span(&theirs)));
}
END_TEST

int main(void)
{
    Suite *suite = suite_create("log_envelope");
    TCase *t = tcase_create("log_envelope");
    tcase_add_checked_fixture(t, setup, teardown);
    tcase_set_timeout(t, 60);
    tcase_add_loop_test(t, items_are_packed_as_protobuf_packs_them, 0, 2);
    tcase_add_loop_test(t, every_field_that_protobuf_packs_is_read, 0, 2);
    tcase_add_loop_test(t, unknown_fields_of_every_wire_type_are_skipped, 0, 2);
    tcase_add_loop_test(t, a_prefix_is_valid_only_if_it_is_for_protobuf, 0, 2);
    tcase_add_loop_test(t, every_bit_flip_is_survived, 0, 2);
    tcase_add_loop_test(t, a_header_with_too_many_runs_is_refused, 0, 2);
    tcase_add_loop_test(t, more_items_than_the_arena_holds_are_refused, 0, 2);
    suite_add_tcase(suite, t);
    SRunner *r = srunner_create(suite);
    srunner_run_all(r, CK_NORMAL);
    const int failed = srunner_ntests_failed(r);
    srunner_free(r);
    return failed == 0 ? 0 : 1;
}
