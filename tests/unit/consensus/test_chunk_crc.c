// SPDX-License-Identifier: Apache-2.0
// links: consensus/chunklog consensus/wal node/base tests/sim
// The checksum of a chunk's data, compared with zlib's.
#include "consensus/chunklog/chunk_crc.h"
#include "node/base/map.h"
#include "tests/unit/suite.h"
#include <zlib.h>

enum { BYTES = (1 << 20) + 77 };

static uint8_t data[BYTES];

static void fill(void)
{
    for (size_t i = 0; i < BYTES; i++) {
        data[i] = (uint8_t)hash_u64(i);
    }
}

START_TEST(the_standard_check_value_is_met)
{
    ck_assert_uint_eq(chunk_crc(span_str("123456789")), 0xcbf43926);
}
END_TEST

START_TEST(every_length_and_alignment_gives_the_checksum_of_zlib)
{
    fill();
    for (uInt len = 0; len < 1500; len++) {
        const uint8_t *start = data + len % 67;
        ck_assert_uint_eq(chunk_crc(span_of(start, len)), crc32(0, start, len));
    }
    ck_assert_uint_eq(chunk_crc(span_of(data, BYTES)), crc32(0, data, BYTES));
}
END_TEST

int main(void)
{
    TCase *tc = tcase_create("chunk checksum");
    tcase_add_test(tc, the_standard_check_value_is_met);
    tcase_add_test(tc, every_length_and_alignment_gives_the_checksum_of_zlib);
    return suite_run("chunk checksum", tc);
}
