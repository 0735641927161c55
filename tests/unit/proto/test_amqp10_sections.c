// SPDX-License-Identifier: Apache-2.0
// links: proto/amqp10 node/base
// The decoder of a message's sections, and the quick look for annotations beside it.
#include "proto/amqp10/sections.h"
#include "tests/unit/suite.h"

#define HEADER 0x00, 0x53, 0x70, 0xc0, 2, 1, 0x41
#define ANNOTATIONS 0x00, 0x53, 0x72, 0xc1, 5, 2, 0xa3, 1, 'k', 0x40
#define LONG_ANNOTATIONS 0x00, 0x80, 0, 0, 0, 0, 0, 0, 0, 0x72, 0xc1, 1, 0
#define PROPERTIES 0x00, 0x53, 0x74, 0xd1, 0, 0, 0, 4, 0, 0, 0, 0
#define DATA 0x00, 0x53, 0x75, 0xb0, 0, 0, 0, 10, ANNOTATIONS
#define MESSAGE(...) {{__VA_ARGS__}, sizeof((uint8_t[]){__VA_ARGS__})}

static const struct message {
    uint8_t bytes[64];
    size_t len;
} MESSAGES[] = {MESSAGE(DATA), MESSAGE(HEADER, PROPERTIES, DATA), MESSAGE(HEADER, ANNOTATIONS, DATA),
                MESSAGE(DATA, ANNOTATIONS), MESSAGE(HEADER, LONG_ANNOTATIONS, DATA)};
enum { WITHOUT_ANNOTATIONS = 2, MESSAGES_COUNT = sizeof(MESSAGES) / sizeof(MESSAGES[0]) };

static bool has_annotations(struct span message)
{
    struct amqp10_sections sections;
    return amqp10_sections_read(message, &sections) == RC_OK && sections.annotations.type == AMQP10_MAP;
}

START_TEST(usual_messages_are_told_apart)
{
    const struct span message = span_of(MESSAGES[_i].bytes, MESSAGES[_i].len);
    ck_assert_int_eq(has_annotations(message), _i >= WITHOUT_ANNOTATIONS);
    ck_assert_int_eq(amqp10_sections_may_have_annotations(message), _i >= WITHOUT_ANNOTATIONS);
}
END_TEST

START_TEST(no_changed_byte_or_length_hides_annotations)
{
    uint32_t hidden = 0;
    for (size_t at = 0; at < MESSAGES[_i].len; at++) {
        struct message m = MESSAGES[_i];
        for (int value = 0; value <= UINT8_MAX; value++) {
            m.bytes[at] = (uint8_t)value;
            for (size_t len = at; len <= m.len; len++) {
                const struct span message = span_of(m.bytes, len);
                hidden += has_annotations(message) && !amqp10_sections_may_have_annotations(message);
            }
        }
    }
    ck_assert_uint_eq(hidden, 0);
}
END_TEST

START_TEST(a_section_that_is_cut_short_is_malformed)
{
    static const struct message SINGLE[] = {MESSAGE(HEADER), MESSAGE(LONG_ANNOTATIONS), MESSAGE(DATA)};
    const struct message *m = &SINGLE[_i];
    for (size_t len = 1; len <= m->len; len++) {
        struct amqp10_sections sections;
        ck_assert_int_eq(amqp10_sections_read(span_of(m->bytes, len), &sections),
                         len < m->len ? RC_MALFORMED : RC_OK);
    }
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("AMQP 1.0 sections");
    tcase_add_loop_test(tc, usual_messages_are_told_apart, 0, MESSAGES_COUNT);
    tcase_add_loop_test(tc, no_changed_byte_or_length_hides_annotations, 0, MESSAGES_COUNT);
    tcase_add_loop_test(tc, a_section_that_is_cut_short_is_malformed, 0, 3);
    return suite_run("AMQP 1.0 sections", tc);
}
