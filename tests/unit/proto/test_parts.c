// SPDX-License-Identifier: Apache-2.0
// links: node/base proto
#include "node/base/crc32c.h"
#include "proto/parts.h"
#include "tests/unit/suite.h"

static char text[] = "abcdefghijklmnop";
enum { TEXT_BYTES = sizeof(text) - 1 };

START_TEST(every_cut_of_several_ranges_has_the_right_bytes)
{
    for (size_t offset = 0; offset <= TEXT_BYTES; offset++) {
        for (size_t most = 0; most <= TEXT_BYTES + 1; most++) {
            struct iovec ranges[] = {{text, 3}, {NULL, 0}, {text + 3, 1}, {text + 4, TEXT_BYTES - 4}};
            int count;
            const size_t len = parts_cut(ranges, 4, offset, most, ranges, &count);
            ck_assert_uint_eq(len, most < TEXT_BYTES - offset ? most : TEXT_BYTES - offset);
            size_t at = offset;
            for (int i = 0; i < count; at += ranges[i++].iov_len) {
                ck_assert(ranges[i].iov_base == text + at && ranges[i].iov_len > 0);
            }
            ck_assert_uint_eq(at, offset + len);
        }
    }
}
END_TEST

START_TEST(a_part_that_is_out_of_place_changes_nothing)
{
    struct assembly a = {.headroom = (uint32_t)_i * 40};
    ck_assert_int_eq(assembly_add(&a, 0, TEXT_BYTES, span_of(text, 10)), RC_MORE);
    ck_assert_int_eq(assembly_add(&a, 9, TEXT_BYTES, span_of(text, 1)), RC_MALFORMED);
    ck_assert_int_eq(assembly_add(&a, 11, TEXT_BYTES, span_of(text, 1)), RC_MALFORMED);
    ck_assert_int_eq(assembly_add(&a, 10, TEXT_BYTES, span_of(text, 7)), RC_MALFORMED);
    ck_assert_int_eq(assembly_add(&a, 10, 9, span_of(text, 1)), RC_MALFORMED);
    ck_assert_int_eq(assembly_add(&a, 10, TEXT_BYTES, span_of(text + 10, 6)), RC_OK);
    ck_assert(span_equal(assembly_span(&a), span_str(text)));
    ck_assert_uint_eq(a.bytes.cap, a.headroom + TEXT_BYTES);
    assembly_reset(&a);
}
END_TEST

START_TEST(an_announced_size_takes_no_memory)
{
    struct assembly a = {0};
    for (uint64_t offset = 0; offset < 1000; offset += 10) {
        ck_assert_int_eq(assembly_add(&a, offset, 1 << 30, span_of(text, 10)), RC_MORE);
        ck_assert_uint_le(a.bytes.cap, ASSEMBLY_GROWTH * a.bytes.len);
    }
    assembly_reset(&a);
}
END_TEST

START_TEST(a_block_has_a_sum_only_if_it_covers_all_its_bytes)
{
    struct assembly a = {.is_summed = true};
    ck_assert_int_eq(assembly_add(&a, 0, UINT64_MAX, span_of(text, 10)), RC_MORE);
    assembly_consume(&a, _i ? 4 : 10);
    ck_assert_int_eq(assembly_add(&a, 10, UINT64_MAX, span_of(text + 10, 2)), RC_MORE);
    ck_assert_int_eq(assembly_add(&a, 12, UINT64_MAX, span_of(text + 12, 4)), RC_MORE);
    struct block *b = assembly_take_block(&a);
    ck_assert_uint_eq(b->sum_end - b->sum_from, _i ? 0 : 6);
    ck_assert(_i || b->sum == crc32c(0, text + 10, 6));
    block_release(b);
    ck_assert(!block_sweep(SIZE_MAX));
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("parts");
    tcase_set_timeout(tests, 60);
    tcase_add_test(tests, every_cut_of_several_ranges_has_the_right_bytes);
    tcase_add_loop_test(tests, a_part_that_is_out_of_place_changes_nothing, 0, 2);
    tcase_add_test(tests, an_announced_size_takes_no_memory);
    tcase_add_loop_test(tests, a_block_has_a_sum_only_if_it_covers_all_its_bytes, 0, 2);
    return suite_run("parts", tests);
}
