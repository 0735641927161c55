// SPDX-License-Identifier: Apache-2.0
// links: proto/stream proto/amqp09 node/base
// The frames are written out from PROTOCOL.adoc of RabbitMQ's stream plugin.
#include "proto/stream/command.h"
#include "tests/unit/suite.h"

#define BYTES(literal) {(const uint8_t *)(literal), sizeof(literal) - 1}

static const struct span SUBSCRIBE = BYTES("\0\7\0\1"
                                           "\0\0\0\5"
                                           "\3"
                                           "\0\2st"
                                           "\0\4\0\0\0\0\0\0\1\0"
                                           "\0\12"
                                           "\0\0\0\2\0\4name\0\1a\0\4name\0\1b");
enum { SUBSCRIBE_BYTES_WITHOUT_PROPERTIES = 25 };

static const struct span PUBLISH = BYTES("\0\2\0\1"
                                         "\7\0\0\0\2"
                                         "\0\0\0\0\0\0\0\1\0\0\0\2hi"
                                         "\0\0\0\0\0\0\0\2\x90\1\2\3\4\5\6\0\0\0\3zip");

static const struct span PUBLISH_FILTERED = BYTES("\0\2\0\2"
                                                  "\7\0\0\0\2"
                                                  "\0\0\0\0\0\0\0\1\xff\xff\0\0\0\1m"
                                                  "\0\0\0\0\0\0\0\2\0\0\0\0\0\1n");

static enum rc decode(struct span frame)
{
    struct stream_command command;
    return stream_command_decode(frame, &command);
}

START_TEST(subscribe_has_its_fields_and_the_last_of_equal_keys_counts)
{
    struct stream_command c;
    ck_assert_int_eq(stream_command_decode(SUBSCRIBE, &c), RC_OK);
    ck_assert(c.key == STREAM_KEY_SUBSCRIBE && c.correlation == 5 && c.id == 3 && c.credit == 10);
    ck_assert(c.offset_type == STREAM_OFFSET_ABSOLUTE && c.offset == 256);
    ck_assert(span_equal(c.name, span_str("st")));
    struct span value;
    ck_assert(stream_items_find(&c.properties, "name", &value) && span_equal(value, span_str("b")));
    ck_assert(!stream_items_find(&c.properties, "a", &value));
}
END_TEST

START_TEST(publish_has_messages_and_sub_batches)
{
    struct stream_command c;
    ck_assert_int_eq(stream_command_decode(PUBLISH, &c), RC_OK);
    struct reader r = reader_of(c.messages.bytes);
    struct stream_wire_message m;
    ck_assert(stream_command_next_message(&r, c.version, &m));
    ck_assert(m.publishing_id == 1 && !m.entry.is_batch && span_equal(m.entry.body, span_str("hi")));
    ck_assert(stream_command_next_message(&r, c.version, &m));
    ck_assert(m.entry.is_batch && m.entry.compression == 1 && span_equal(m.entry.body, span_str("zip")));
    ck_assert_uint_eq(m.entry.records, 0x0102);
    ck_assert_uint_eq(m.entry.uncompressed_bytes, 0x03040506);
}
END_TEST

START_TEST(an_empty_filter_value_differs_from_none)
{
    struct stream_command c;
    ck_assert_int_eq(stream_command_decode(PUBLISH_FILTERED, &c), RC_OK);
    struct reader r = reader_of(c.messages.bytes);
    struct stream_wire_message m;
    ck_assert(stream_command_next_message(&r, c.version, &m) && !m.has_filter);
    ck_assert(stream_command_next_message(&r, c.version, &m) && m.has_filter && m.filter.len == 0);
}
END_TEST

START_TEST(every_prefix_and_every_extension_is_malformed)
{
    const struct span frames[] = {SUBSCRIBE, PUBLISH, PUBLISH_FILTERED};
    for (size_t i = 0; i < sizeof(frames) / sizeof(frames[0]); i++) {
        for (size_t len = 0; len < frames[i].len; len++) {
            const bool is_whole = i == 0 && len == SUBSCRIBE_BYTES_WITHOUT_PROPERTIES;
            ck_assert_int_eq(decode(span_of(frames[i].ptr, len)), is_whole ? RC_OK : RC_MALFORMED);
        }
        // The literal's NUL serves as the extra byte.
        ck_assert_int_eq(decode(span_of(frames[i].ptr, frames[i].len + 1)), RC_MALFORMED);
    }
}
END_TEST

START_TEST(unknown_keys_and_versions_are_unsupported)
{
    const struct span frames[] = {BYTES("\0\0\0\1"),  BYTES("\0\40\0\1"),   BYTES("\0\27\0\0"),
                                  BYTES("\0\27\0\2"), BYTES("\0\10\0\1"),   BYTES("\x80\27\0\1"),
                                  BYTES("\0\2\0\3"),  BYTES("\xff\xff\0\1")};
    for (size_t i = 0; i < sizeof(frames) / sizeof(frames[0]); i++) {
        ck_assert_int_eq(decode(frames[i]), RC_UNSUPPORTED);
    }
    ck_assert_int_eq(decode((struct span)BYTES("\0\27\0\1")), RC_OK);
}
END_TEST

START_TEST(a_huge_count_is_malformed)
{
    ck_assert_int_eq(decode((struct span)BYTES("\0\17\0\1\0\0\0\1\xff\xff\xff\xff\0\1s")), RC_MALFORMED);
}
END_TEST

START_TEST(the_size_limit_is_known_from_the_size_field_alone)
{
    uint32_t size;
    ck_assert_int_eq(stream_frame_peek((struct span)BYTES("\0\0\0"), 4, &size), RC_MORE);
    ck_assert_int_eq(stream_frame_peek((struct span)BYTES("\0\0\0\4\0\27\0"), 4, &size), RC_MORE);
    ck_assert_int_eq(stream_frame_peek((struct span)BYTES("\0\0\0\4\0\27\0\1"), 4, &size), RC_OK);
    ck_assert_int_eq(stream_frame_peek((struct span)BYTES("\0\0\0\5"), 4, &size), RC_TOO_LARGE);
}
END_TEST

START_TEST(an_uncompressed_sub_batch_must_hold_what_it_claims)
{
    struct stream_wire_entry e = {.body = BYTES("\0\0\0\1a\0\0\0\1b"), .uncompressed_bytes = 100};
    for (e.records = 0; e.records < 4; e.records++) {
        ck_assert(stream_entry_batch_is_valid(&e, 100) == (e.records == 2));
    }
    e.records = 2;
    ck_assert(!stream_entry_batch_is_valid(&e, 99));
}
END_TEST

int main(void)
{
    TCase *t = tcase_create("stream_command");
    tcase_add_test(t, subscribe_has_its_fields_and_the_last_of_equal_keys_counts);
    tcase_add_test(t, publish_has_messages_and_sub_batches);
    tcase_add_test(t, an_empty_filter_value_differs_from_none);
    tcase_add_test(t, every_prefix_and_every_extension_is_malformed);
    tcase_add_test(t, unknown_keys_and_versions_are_unsupported);
    tcase_add_test(t, a_huge_count_is_malformed);
    tcase_add_test(t, the_size_limit_is_known_from_the_size_field_alone);
    tcase_add_test(t, an_uncompressed_sub_batch_must_hold_what_it_claims);
    return suite_run("stream_command", t);
}
