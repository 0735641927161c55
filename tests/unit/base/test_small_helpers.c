// SPDX-License-Identifier: Apache-2.0
// Percent-encoding, decimal numbers, base64 and the deque.
// links: node/base
#include "node/base/base64.h"
#include "node/base/decimal.h"
#include "node/base/deque.h"
#include "node/base/percent.h"
#include "tests/unit/suite.h"

START_TEST(percent_encoding_keeps_only_what_it_is_told_to)
{
    struct buf out = {0};
    percent_encode(&out, span_of("a~/ \0\xc3Z9", 8), PERCENT_UNRESERVED);
    percent_encode(&out, span_str("~._-"), PERCENT_FORM);
    ck_assert(span_equal(buf_span(&out), span_str("a~%2F%20%00%C3Z9%7E._-")));
    buf_deinit(&out);
}
END_TEST

START_TEST(every_byte_survives_percent_encoding)
{
    struct buf out = {0};
    for (uint32_t i = 0; i <= UINT8_MAX; i++) {
        percent_encode(&out, span_of(&(uint8_t){(uint8_t)i}, 1), PERCENT_UNRESERVED);
    }
    struct span rest = buf_span(&out);
    for (uint32_t i = 0; i <= UINT8_MAX; i++) {
        uint8_t byte = 0;
        ck_assert(percent_take(&rest, &byte));
        ck_assert_uint_eq(byte, i);
    }
    ck_assert_uint_eq(rest.len, 0);
    buf_deinit(&out);
}
END_TEST

START_TEST(a_broken_escape_is_refused)
{
    static const char *const broken[] = {"", "%", "%4", "%4g", "%g4", "%-1", "% 1"};
    uint8_t byte = 0;
    for (size_t i = 0; i < sizeof(broken) / sizeof(broken[0]); i++) {
        struct span text = span_str(broken[i]);
        ck_assert_msg(!percent_take(&text, &byte), "%s", broken[i]);
    }
    ck_assert(percent_read(span_str("%fF"), &byte));
    ck_assert_uint_eq(byte, 255);
}
END_TEST

START_TEST(a_decimal_number_ends_at_its_limit)
{
    uint64_t n = 0;
    ck_assert(decimal_parse(span_str("18446744073709551615"), UINT64_MAX, &n));
    ck_assert_uint_eq(n, UINT64_MAX);
    ck_assert(!decimal_parse(span_str("18446744073709551616"), UINT64_MAX, &n));
    ck_assert(decimal_parse(span_str("0255"), 255, &n));
    ck_assert_uint_eq(n, 255);
    ck_assert(!decimal_parse(span_str("256"), 255, &n));
    ck_assert(!decimal_parse(span_str("7"), 5, &n));
    ck_assert(decimal_parse_capped(span_str("99999999999999999999999"), 100, &n));
    ck_assert_uint_eq(n, 100);
    int64_t signed_n = 0;
    ck_assert(decimal_parse_signed_capped(span_str("-99999999999999999999999"), 100, &signed_n));
    ck_assert_int_eq(signed_n, -100);
    ck_assert(decimal_parse_signed_capped(span_str("+42"), 100, &signed_n));
    ck_assert_int_eq(signed_n, 42);
}
END_TEST

START_TEST(only_digits_make_a_decimal_number)
{
    static const char *const others[] = {"", "+", "-", " 1", "1 ", "1.0", "--1", "99999999999999999999999x"};
    uint64_t n = 0;
    int64_t signed_n = 0;
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++) {
        ck_assert(!decimal_parse(span_str(others[i]), UINT64_MAX, &n));
        ck_assert(!decimal_parse_capped(span_str(others[i]), 9, &n));
        ck_assert(!decimal_parse_signed_capped(span_str(others[i]), 9, &signed_n));
    }
}
END_TEST

// RFC 4648, section 10.
START_TEST(base64_has_the_vectors_of_its_specification)
{
    static const char *const texts[] = {"", "Zg==", "Zm8=", "Zm9v", "Zm9vYg==", "Zm9vYmE=", "Zm9vYmFy"};
    for (size_t len = 0; len <= 6; len++) {
        char text[BASE64_TEXT_BYTES(6)];
        ck_assert_uint_eq(base64_write(span_of("foobar", len), text) + 1, BASE64_TEXT_BYTES(len));
        ck_assert_str_eq(text, texts[len]);
        struct buf bytes = {0};
        ck_assert(base64_decode(span_str(text), &bytes));
        ck_assert(span_equal(buf_span(&bytes), span_of("foobar", len)));
        buf_deinit(&bytes);
    }
}
END_TEST

START_TEST(base64_skips_whitespace_and_refuses_other_characters_at_any_position)
{
    const char *text = "Zm9vYmFyZm9vYmE=";
    for (int at = 0; at < (int)strlen(text); at++) {
        for (const char *c = " \n\t=*-\xff"; *c != '\0'; c++) {
            struct buf changed = {0}, bytes = {0};
            buf_printf(&changed, "%.*s%c%c%c%c%s", at, text, *c, *c, *c, *c, text + at);
            const bool is_space = *c == ' ' || *c == '\n' || *c == '\t';
            ck_assert(base64_decode(buf_span(&changed), &bytes) == is_space);
            ck_assert(span_equal(buf_span(&bytes), span_str(is_space ? "foobarfooba" : "")));
            buf_deinit(&changed);
            buf_deinit(&bytes);
        }
    }
}
END_TEST

START_TEST(a_deque_keeps_its_order_when_it_grows_while_wrapped)
{
    struct deque d = {0};
    uint32_t pushed = 0, popped = 0;
    for (uint32_t round = 0; round < 200; round++) {
        for (uint32_t i = 0; i < 3; i++) {
            *(uint32_t *)deque_push(&d, sizeof(pushed)) = pushed++;
        }
        deque_pop(&d, 2);
        popped += 2;
        ck_assert_uint_eq(d.count, pushed - popped);
        for (uint32_t i = 0; i < d.count; i++) {
            ck_assert_uint_eq(*(uint32_t *)deque_at(&d, i, sizeof(pushed)), popped + i);
        }
    }
    deque_deinit(&d);
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("small helpers");
    tcase_add_test(t, percent_encoding_keeps_only_what_it_is_told_to);
    tcase_add_test(t, every_byte_survives_percent_encoding);
    tcase_add_test(t, a_broken_escape_is_refused);
    tcase_add_test(t, a_decimal_number_ends_at_its_limit);
    tcase_add_test(t, only_digits_make_a_decimal_number);
    tcase_add_test(t, base64_has_the_vectors_of_its_specification);
    tcase_add_test(t, base64_skips_whitespace_and_refuses_other_characters_at_any_position);
    tcase_add_test(t, a_deque_keeps_its_order_when_it_grows_while_wrapped);
    return suite_run("small helpers", t);
}
