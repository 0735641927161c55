// SPDX-License-Identifier: Apache-2.0
// links: all
// json_append and json_parse are compared with jansson's own functions.
#include "node/mgmt/json.h"
#include "node/mgmt/json_parse.h"
#include "tests/unit/suite.h"
#include <stdlib.h>

#define PADDING "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// Pieces of a string in JSON text, valid or not.
static const char *const PIECES[] = {"",
                                     "a",
                                     "\\\"",
                                     "\\\\",
                                     "\\/",
                                     "\\b\\f\\n\\r\\t",
                                     "\\u0000",
                                     "\\u001f",
                                     "\\u007F\\u0080",
                                     "\\u07ff\\u0800",
                                     "\\uFFFF",
                                     "\\ud83d\\uDE00",
                                     "\\ud83d",
                                     "\\ude00",
                                     "\\ud83d\\u0041",
                                     "\\udbff\\udfff",
                                     "\\u12",
                                     "\\u12g4",
                                     "\\x",
                                     "\\",
                                     "\"",
                                     "\":\"",
                                     "\",\"",
                                     "\n",
                                     "\x1f",
                                     "\x7f",
                                     "\xc3\xa9",
                                     "\xc3",
                                     "\xc0\x80",
                                     "\xed\xa0\x80",
                                     "\xf0\x9f\x98\x80",
                                     "\xf4\x90\x80\x80",
                                     "\xff",
                                     "\xa2\xdc",
                                     "\\u00001",
                                     PADDING};
enum { PIECES_COUNT = sizeof(PIECES) / sizeof(PIECES[0]) };

static void check_written(const json_t *value)
{
    struct buf compact = {0}, indented = {0};
    json_append(&compact, value);
    json_append_indented(&indented, value);
    char *expected[] = {json_dumps(value, JSON_ENCODE_ANY | JSON_COMPACT),
                        json_dumps(value, JSON_ENCODE_ANY | JSON_INDENT(2))};
    if (!span_equal(buf_span(&compact), span_str(expected[0])) ||
        !span_equal(buf_span(&indented), span_str(expected[1]))) {
        ck_abort_msg("%s became %.*s", expected[0], (int)compact.len, compact.ptr);
    }
    free(expected[0]);
    free(expected[1]);
    buf_deinit(&compact);
    buf_deinit(&indented);
}

// The text is copied to memory of its own size, so that a sanitizer sees a read beyond it.
static void check_parsed(struct span given, size_t flags)
{
    char *text = malloc(given.len + (given.len == 0));
    memcpy(text, given.ptr, given.len);
    json_error_t error, expected_error;
    json_t *value = json_parse(span_of(text, given.len), flags, &error);
    json_t *expected = json_loadb(text, given.len, flags | JSON_ALLOW_NUL, &expected_error);
    const bool is_same = expected ? json_equal(value, expected)
                                  : !value && strcmp(error.text, expected_error.text) == 0 &&
                                        error.position == expected_error.position;
    if (!is_same) {
        ck_abort_msg("%.*s is read differently", (int)given.len, given.ptr);
    }
    if (value) {
        check_written(value);
    }
    json_decref(value);
    json_decref(expected);
    free(text);
}

START_TEST(every_pair_of_pieces_is_read_and_written_as_jansson_does)
{
    // The string is a value, an item, a key, a value that a later one replaces, and the whole text.
    static const char *const places[][2] = {{"{\"k\":\"", "\",\"l\":\"" PADDING "\"}"},
                                            {"[\"" PADDING "\", [{}, []], \"", "\"]"},
                                            {"{\"", "\" \r\n:\"" PADDING "\"}"},
                                            {"{\"k\":\"", "\",\"k\":1}"},
                                            {"\"", "\""}};
    struct buf text = {0};
    for (size_t place = 0; place < sizeof(places) / sizeof(places[0]); place++) {
        for (int i = 0; i < PIECES_COUNT * PIECES_COUNT; i++) {
            for (int padding = 0; padding <= 64; padding += 57 + i % 8) {
                text.len = 0;
                buf_printf(&text, "%s%s%.*s%s%s", places[place][0], PIECES[i / PIECES_COUNT], padding,
                           PADDING, PIECES[i % PIECES_COUNT], places[place][1]);
                check_parsed(buf_span(&text), i % 3 == 0 ? JSON_REJECT_DUPLICATES : JSON_DECODE_ANY);
            }
        }
    }
    buf_deinit(&text);
}
END_TEST

START_TEST(every_prefix_and_every_changed_byte_is_read_as_jansson_does)
{
    char text[] =
        "{\"a\": [-9223372036854775808, true, null, \"" PADDING "\\n\\ud83d\\ude00\"], \"b\": \"\\u0000\"}";
    const size_t len = strlen(text);
    for (size_t at = 0; at < len; at++) {
        check_parsed(span_of(text, at), 0);
        const char original = text[at];
        for (int byte = 0; byte <= UINT8_MAX; byte++) {
            text[at] = (char)byte;
            if (!strchr(".eE", byte) || byte == 0) {  // Reals are written with fewer digits.
                check_parsed(span_of(text, len), 0);
            }
        }
        text[at] = original;
    }
}
END_TEST

START_TEST(nesting_has_the_limit_of_jansson)
{
    for (size_t depth = JSON_PARSER_MAX_DEPTH - 1; depth <= JSON_PARSER_MAX_DEPTH; depth++) {
        struct buf text = {0};
        memset(buf_extend(&text, depth), '[', depth);
        buf_printf(&text, "\"" PADDING "\"");
        memset(buf_extend(&text, depth), ']', depth);
        check_parsed(buf_span(&text), 0);
        buf_deinit(&text);
    }
}
END_TEST

START_TEST(a_real_has_the_fewest_digits_that_name_it)
{
    json_t *reals =
        json_pack("[f, f, f, f, f, f, f, f, f]", 0.0, -0.0, 0.1, -2.5, 1234.6, 0.25, 0.1 + 0.2, 1e15, 1e300);
    struct buf text = {0};
    json_append(&text, reals);
    buf_u8(&text, '\0');
    ck_assert_str_eq((const char *)text.ptr,
                     "[0.0,-0.0,0.1,-2.5,1234.6,0.25,0.30000000000000004,1e+15,1e+300]");
    buf_deinit(&text);
    json_decref(reals);
}
END_TEST

START_TEST(a_control_character_counts_for_six_bytes_at_any_position)
{
    uint8_t text[UINT8_MAX + 1];
    for (size_t i = 0; i < sizeof(text); i++) {
        text[i] = (uint8_t)i;
    }
    for (size_t from = 0; from < 40; from++) {
        for (size_t end = from; end <= sizeof(text); end += 7) {
            const size_t controls = from >= ' ' ? 0 : (end < ' ' ? end : ' ') - from;
            ck_assert_uint_eq(json_text_memory(span_of(text + from, end - from)), end - from + 5 * controls);
        }
    }
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("json_text");
    tcase_set_timeout(tests, 120);
    tcase_add_test(tests, every_pair_of_pieces_is_read_and_written_as_jansson_does);
    tcase_add_test(tests, every_prefix_and_every_changed_byte_is_read_as_jansson_does);
    tcase_add_test(tests, nesting_has_the_limit_of_jansson);
    tcase_add_test(tests, a_real_has_the_fewest_digits_that_name_it);
    tcase_add_test(tests, a_control_character_counts_for_six_bytes_at_any_position);
    return suite_run("json_text", tests);
}
