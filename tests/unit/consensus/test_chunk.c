// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog node/base
// The chunk format and its Bloom filter.
#include "consensus/chunklog/chunk_files.h"
#include "tests/unit/suite.h"
#include <stdio.h>

static const uint8_t bloom[16] = {1, 2, 3};

// Its data is the string for which the CRC-32 catalogues list the check value 0xcbf43926.
static struct chunk_slice sample(void)
{
    struct chunk_buf *buf = chunk_begin(0);
    memcpy(chunk_buf_extend(&buf, 9), "123456789", 9);
    return chunk_seal(buf, &(struct chunk){.index = 7,
                                           .epoch = 3,
                                           .first_offset = 0x0102,
                                           .timestamp_ms = 0x0a0b0c,
                                           .records = 5,
                                           .entries = 2,
                                           .flags = CHUNK_HAS_SNAPSHOT,
                                           .bloom = span_of(bloom, sizeof(bloom)),
                                           .tracking = span_str("items")});
}

static bool verifies(struct span bytes)
{
    struct chunk c;
    return chunk_decode(bytes, &c) == RC_OK && chunk_data_is_intact(&c);
}

START_TEST(a_client_gets_the_header_of_the_stream_protocol)
{
    static const char expected[] = "\x50\x00\x00\x02\x00\x00\x00\x05"  // Magic, type, entries, records.
                                   "\x00\x00\x00\x00\x00\x0a\x0b\x0c"  // Timestamp.
                                   "\x00\x00\x00\x00\x00\x00\x00\x03"  // Epoch.
                                   "\x00\x00\x00\x00\x00\x00\x01\x02"  // First offset.
                                   "\xcb\xf4\x39\x26\x00\x00\x00\x09"  // Checksum and length of the data.
                                   "\x00\x00\x00\x00\x00\x00\x00\x00";
    const struct chunk_slice slice = sample();
    uint8_t header[CHUNK_HEADER_BYTES];
    chunk_client_header(slice.bytes.ptr, header);
    ck_assert_mem_eq(header, expected, CHUNK_HEADER_BYTES);
    chunk_buf_release(slice.buf);
}
END_TEST

START_TEST(a_sealed_chunk_decodes_to_what_was_given)
{
    const struct chunk_slice slice = sample();
    struct chunk c;
    ck_assert_int_eq(chunk_decode(slice.bytes, &c), RC_OK);
    ck_assert_uint_eq(c.size, 48 + 16 + 9 + 5 + 13);
    ck_assert_uint_eq(c.size, slice.bytes.len);
    ck_assert_uint_eq(c.index, 7);
    ck_assert_uint_eq(c.flags, CHUNK_HAS_SNAPSHOT);
    ck_assert(span_equal(c.bloom, span_of(bloom, sizeof(bloom))));
    ck_assert(span_equal(c.data, span_str("123456789")));
    ck_assert(span_equal(c.tracking, span_str("items")));
    chunk_buf_release(slice.buf);
}
END_TEST

START_TEST(every_prefix_and_every_flipped_bit_is_noticed)
{
    const struct chunk_slice slice = sample();
    uint8_t *bytes = (uint8_t *)slice.bytes.ptr;
    ck_assert(verifies(slice.bytes));
    for (size_t len = 0; len < slice.bytes.len; len++) {
        ck_assert(!verifies(span_of(bytes, len)));
    }
    for (size_t bit = 0; bit < 8 * slice.bytes.len; bit++) {
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        ck_assert_msg(!verifies(slice.bytes), "bit %zu", bit);
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    chunk_buf_release(slice.buf);
}
END_TEST

static uint32_t hash_of_number(int number)
{
    char text[16];
    snprintf(text, sizeof(text), "value-%d", number);
    return chunk_filter_hash(span_str(text));
}

// With 10 values and 2 hashes in 127 bits, theory expects 2.1 % of false positives.
START_TEST(a_filter_holds_its_values_and_few_others)
{
    uint8_t bits[16] = {0};
    const struct span filter = span_of(bits, sizeof(bits));
    for (int i = 0; i < 10; i++) {
        chunk_bloom_add(bits, sizeof(bits), hash_of_number(i));
    }
    int matches = 0;
    for (int i = 0; i < 10000; i++) {
        const bool may_hold = chunk_bloom_may_hold(filter, hash_of_number(i));
        ck_assert(may_hold || i >= 10);
        matches += may_hold;
    }
    ck_assert_int_lt(matches, 400);
    ck_assert(!chunk_bloom_may_hold(filter, 0));
    chunk_bloom_add(bits, sizeof(bits), 0);
    ck_assert(chunk_bloom_may_hold(filter, 0));
}
END_TEST

START_TEST(a_chunk_without_a_filter_matches_only_unfiltered)
{
    ck_assert(chunk_bloom_may_hold(span_of(NULL, 0), 0));
    ck_assert(!chunk_bloom_may_hold(span_of(NULL, 0), chunk_filter_hash(span_str(""))));
}
END_TEST

START_TEST(only_our_own_file_names_are_recognized)
{
    struct chunklog_id id;
    uint64_t first;
    enum chunk_file_kind kind;
    const struct chunk_path path = chunk_file_path((struct chunklog_id){1028, 1029}, 42, CHUNK_FILE_INDEX);
    ck_assert_str_eq(path.text, "streams/04/1028-1029-00000000000000000042.index");
    ck_assert(chunk_file_parse(strrchr(path.text, '/') + 1, &id, &first, &kind));
    ck_assert(id.stream == 1028 && id.replica == 1029 && first == 42 && kind == CHUNK_FILE_INDEX);
    const char *foreign[] = {"",
                             "boot",
                             "1028.segment",
                             "1028-1029-00000000000000000042.segment.bak",
                             "1028-1029-42.segment",
                             "1028-1029.state"};
    for (size_t i = 0; i < sizeof(foreign) / sizeof(foreign[0]); i++) {
        ck_assert_msg(!chunk_file_parse(foreign[i], &id, &first, &kind), "%s", foreign[i]);
    }
}
END_TEST

START_TEST(a_small_chunk_gives_back_the_rest_of_a_large_buffer)
{
    struct chunk_buf *buf = chunk_begin(512 << 10);
    memcpy(chunk_buf_extend(&buf, 9), "123456789", 9);
    const struct chunk_slice slice = chunk_seal(buf, &(struct chunk){.entries = 1, .records = 1});
    ck_assert_uint_eq(slice.buf->cap, slice.buf->len);
    struct chunk c;
    ck_assert_int_eq(chunk_decode(slice.bytes, &c), RC_OK);
    ck_assert(span_equal(c.data, span_str("123456789")));
    chunk_buf_release(slice.buf);
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("chunk");
    tcase_add_test(tc, a_client_gets_the_header_of_the_stream_protocol);
    tcase_add_test(tc, a_sealed_chunk_decodes_to_what_was_given);
    tcase_add_test(tc, every_prefix_and_every_flipped_bit_is_noticed);
    tcase_add_test(tc, a_filter_holds_its_values_and_few_others);
    tcase_add_test(tc, a_chunk_without_a_filter_matches_only_unfiltered);
    tcase_add_test(tc, only_our_own_file_names_are_recognized);
    tcase_add_test(tc, a_small_chunk_gives_back_the_rest_of_a_large_buffer);
    return suite_run("chunk", tc);
}
