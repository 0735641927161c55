// SPDX-License-Identifier: Apache-2.0
// links: node/message proto/amqp09 proto/amqp10 node/base
// Tagged headers: their layout, what the broker reads and changes in them, and conversion.
#include "node/message/message.h"
#include "proto/amqp09/table.h"
#include "tests/unit/suite.h"

enum { UNKNOWN_TAG = 200 };

// An AMQP 1.0 message with one data section that holds "hi".
static const uint8_t ENCODED[] = {0x00, 0x53, 0x75, 0xa0, 0x02, 'h', 'i'};

static struct buf header;
static struct convert_buffers buffers;

static void teardown(void)
{
    buf_deinit(&header);
    convert_buffers_deinit(&buffers);
}

static struct span tagged(uint8_t tag)
{
    header.len = 0;
    message_header_begin(&header, tag, span_str("own"));
    message_properties_put(&header,
                           &(struct content_properties){.flags = PROPERTY_DELIVERY_MODE | PROPERTY_PRIORITY |
                                                                 PROPERTY_EXPIRATION | PROPERTY_MESSAGE_ID,
                                                        .delivery_mode = 2,
                                                        .priority = 7,
                                                        .expiration = span_str("5"),
                                                        .message_id = span_str("m")});
    return buf_span(&header);
}

START_TEST(a_tagged_header_has_the_documented_layout)
{
    static const uint8_t expected[] = {0, 3, 1, 3, 0, 0, 0, 'o', 'w', 'n', 0x19, 0x80, 2, 7, 1, '5', 1, 'm'};
    const struct span h = tagged(MESSAGE_AMQP10);
    ck_assert(span_equal(h, span_of(expected, sizeof(expected))));
    ck_assert_int_eq(message_encoding_of(h), MESSAGE_AMQP10);
    ck_assert(span_equal(message_own_header(h), span_str("own")));
    ck_assert(span_equal(message_id_of(h), span_str("m")));
    ck_assert(message_is_persistent(h));
    uint8_t priority = 0;
    ck_assert(message_find_priority(h, &priority));
    ck_assert_uint_eq(priority, 7);
}
END_TEST

START_TEST(a_client_cannot_publish_a_tag_and_unused_flags_are_none)
{
    struct content_properties p;
    ck_assert_int_eq(message_properties_parse(tagged(MESSAGE_AMQP10), &p), RC_MALFORMED);
    ck_assert_int_eq(message_properties_parse(span_of("\0\3", 2), &p), RC_OK);
    ck_assert_int_eq(message_encoding_of(span_of("\0\3", 2)), MESSAGE_AMQP09);
}
END_TEST

START_TEST(a_header_that_is_cut_short_or_of_an_unknown_encoding_is_refused)
{
    ck_assert_int_eq(message_header_check(tagged(UNKNOWN_TAG)), RC_UNSUPPORTED);
    const struct span h = tagged(MESSAGE_AMQP10);
    ck_assert_int_eq(message_header_check(h), RC_OK);
    for (size_t len = 3; len < h.len; len++) {
        const struct span start = span_of(h.ptr, len);
        ck_assert_int_eq(message_header_check(start), RC_MALFORMED);
        ck_assert_uint_eq(message_id_of(start).len, 0);
    }
}
END_TEST

START_TEST(a_death_changes_only_the_properties_and_survives_conversion)
{
    const struct span key = span_str("k");
    struct stored_message m = {.routing_keys = &key,
                               .routing_keys_count = 1,
                               .header = tagged(MESSAGE_AMQP10),
                               .body = span_of(ENCODED, sizeof(ENCODED))};
    struct buf dead = {0}, annotations = {0};
    message_record_death(&m, &(struct message_death){.reason = MESSAGE_EXPIRED, .queue = span_str("q")},
                         &dead, &annotations);
    m.header = buf_span(&dead);
    ck_assert(span_equal(message_own_header(m.header), span_str("own")));
    const struct stored_message converted = message_converted(&m, &buffers);
    ck_assert(span_equal(converted.body, span_str("hi")));
    struct content_properties p;
    ck_assert_int_eq(message_properties_parse(converted.header, &p), RC_OK);
    ck_assert(!(p.flags & PROPERTY_EXPIRATION));
    struct span queue;
    ck_assert(table_find_string(p.headers, "x-first-death-queue", &queue));
    ck_assert(span_equal(queue, span_str("q")));
    buf_deinit(&dead);
    buf_deinit(&annotations);
}
END_TEST

START_TEST(a_message_from_a_stream_gets_its_properties_from_its_body)
{
    const uint64_t offset = 41;
    message_header_begin(&header, MESSAGE_AMQP10, span_of(&offset, sizeof(offset)));
    struct convert_message m = {
        .routing_key = span_str("s"), .header = buf_span(&header), .body = span_of(ENCODED, sizeof(ENCODED))};
    message_convert(&m, &buffers);
    struct table_value value;
    ck_assert(table_find(message_headers_of(m.header), "x-stream-offset", &value));
    ck_assert_int_eq(value.i, 41);
    ck_assert(span_equal(m.routing_key, span_str("s")));
    ck_assert(span_equal(m.body, span_str("hi")));
}
END_TEST

int main(void)
{
    TCase *c = tcase_create("all");
    tcase_add_checked_fixture(c, NULL, teardown);
    tcase_add_test(c, a_tagged_header_has_the_documented_layout);
    tcase_add_test(c, a_client_cannot_publish_a_tag_and_unused_flags_are_none);
    tcase_add_test(c, a_header_that_is_cut_short_or_of_an_unknown_encoding_is_refused);
    tcase_add_test(c, a_death_changes_only_the_properties_and_survives_conversion);
    tcase_add_test(c, a_message_from_a_stream_gets_its_properties_from_its_body);
    return suite_run("message_encoding", c);
}
