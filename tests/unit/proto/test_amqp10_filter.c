// SPDX-License-Identifier: Apache-2.0
// links: proto/amqp10 node/base
// The bounds and corners of filter expressions. tests/amqp10/test_amqp10_filters.py compares their meaning
// with RabbitMQ's.
#include "proto/amqp10/filter_program.h"
#include "proto/amqp10/sections.h"
#include "tests/unit/suite.h"
#include <fnmatch.h>
#include <stdio.h>

static uint64_t steps;

// Evaluates an expression for a message whose application property `v` has this value.
static bool holds(const char *expression, struct amqp10_value v)
{
    struct filter_program program = {0};
    ck_assert_msg(filter_sql_compile(span_str(expression), &program), "%.80s", expression);
    struct buf message = {0};
    amqp10_put_descriptor(&message, AMQP10_APPLICATION_PROPERTIES);
    const size_t at = amqp10_begin(&message);
    amqp10_put(&message, amqp10_bytes(AMQP10_STRING, span_str("v")));
    amqp10_put(&message, v);
    amqp10_end(&message, at, AMQP10_MAP, 2);
    steps = 0;
    const bool is_match = filter_run(&program, buf_span(&message), 0, &steps);
    buf_deinit(&message);
    buf_deinit(&program.ops);
    buf_deinit(&program.texts);
    return is_match;
}

static struct amqp10_value text(struct span bytes)
{
    return amqp10_bytes(AMQP10_STRING, bytes);
}

// Writes the `n`th word over these letters, counting from the empty one.
static void nth_word(char *to, unsigned n, const char *letters)
{
    for (; n > 0; n = (n - 1) / (unsigned)strlen(letters)) {
        *to++ = letters[(n - 1) % strlen(letters)];
    }
    *to = 0;
}

START_TEST(like_agrees_with_fnmatch_on_all_short_patterns)
{
    enum { PATTERNS = 341, VALUES = 63 };  // Up to four and up to five letters.
    for (unsigned p = 0; p < PATTERNS; p++) {
        char pattern[8], glob[8], value[8], expression[32];
        nth_word(pattern, p, "ab%_");
        nth_word(glob, p, "ab*?");
        snprintf(expression, sizeof(expression), "v LIKE '%s'", pattern);
        for (unsigned v = 0; v < VALUES; v++) {
            nth_word(value, v, "ab");
            if (holds(expression, text(span_str(value))) != (fnmatch(glob, value, 0) == 0)) {
                ck_abort_msg("%s for '%s'", expression, value);
            }
        }
    }
}
END_TEST

START_TEST(like_needs_few_steps_for_many_wildcards_and_gives_up_at_the_bound)
{
    enum { LONG = 1 << 20 };
    struct buf value = {0}, many = {0}, slow = {0};
    memset(buf_extend(&value, LONG), 'a', LONG);
    buf_printf(&many, "v NOT LIKE '");
    buf_printf(&slow, "v NOT LIKE '%%");
    for (int i = 0; i < 1000; i++) {
        buf_printf(&many, "%%a");
        buf_printf(&slow, "a_");
    }
    buf_bytes(&many, "%b'", sizeof("%b'"));
    buf_bytes(&slow, "b'", sizeof("b'"));
    ck_assert(holds((const char *)many.ptr, text(buf_span(&value))));
    ck_assert_uint_lt(steps, LONG / 4);
    ck_assert(!holds((const char *)slow.ptr, text(buf_span(&value))));
    ck_assert_uint_lt(steps, AMQP10_FILTER_STEPS_MAX + LONG);
    buf_deinit(&value);
    buf_deinit(&many);
    buf_deinit(&slow);
}
END_TEST

START_TEST(arithmetic_survives_the_ends_of_its_range)
{
    const struct amqp10_value least = amqp10_number(AMQP10_LONG, (uint64_t)INT64_MIN);
    ck_assert(holds("-v = 9223372036854775808 AND v % -1 = 0", least));
    ck_assert(holds("v * v * -2 % -1 = 0", least));
    ck_assert(holds("v * v * v * v > 1.0E75", least));
    ck_assert(holds("v < 1000000000000000000000000000000000000000000", least));
    const struct amqp10_value nan = amqp10_number(AMQP10_DOUBLE, 0x7ff8000000000000);
    ck_assert(holds("v <> v AND NOT v = v AND NOT v <= 0 AND NOT v >= 0", nan));
}
END_TEST

START_TEST(the_deepest_nesting_and_the_longest_list_fit)
{
    struct buf nested = {0}, list = {0};
    buf_printf(&list, "v IN (");
    for (int i = 0; i < AMQP10_SQL_TOKENS_MAX / 2 - 2; i++) {
        buf_u8(&nested, '(');
        buf_printf(&list, "%s%d", i > 0 ? "," : "", i);
    }
    buf_printf(&nested, "v = 97");
    memset(buf_extend(&nested, AMQP10_SQL_TOKENS_MAX / 2 - 2), ')', AMQP10_SQL_TOKENS_MAX / 2 - 2);
    buf_u8(&nested, 0);
    buf_bytes(&list, ")", sizeof(")"));
    ck_assert(holds((const char *)nested.ptr, amqp10_number(AMQP10_INT, 97)));
    ck_assert(holds((const char *)list.ptr, amqp10_number(AMQP10_INT, 97)));
    buf_deinit(&nested);
    buf_deinit(&list);
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("all");
    tcase_add_test(c, like_agrees_with_fnmatch_on_all_short_patterns);
    tcase_add_test(c, like_needs_few_steps_for_many_wildcards_and_gives_up_at_the_bound);
    tcase_add_test(c, arithmetic_survives_the_ends_of_its_range);
    tcase_add_test(c, the_deepest_nesting_and_the_longest_list_fit);
    return suite_run("amqp10_filter", c);
}
