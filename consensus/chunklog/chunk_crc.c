// SPDX-License-Identifier: Apache-2.0
// libdeflate computes the checksum, but its version in Debian 12 multiplies only 16 bytes at a time. If the
// processor can multiply 32 or 64 bytes at a time, long data is first folded into a short block with the same
// checksum, which is up to four times as fast.
//
// Data is a polynomial over GF(2), and only its remainder counts. A block can therefore be multiplied by the
// remainder of x^n and added to the block that lies n bits behind it.
#include "consensus/chunklog/chunk_crc.h"
#include <libdeflate.h>

#if defined(__x86_64__)
#include <immintrin.h>

enum { LANES = 4, LANE_BYTES = 32, BLOCK_BYTES = LANES * LANE_BYTES, FOLD_BYTES_MIN = 4 * BLOCK_BYTES };

// The remainders of x^(1024 + 32) and x^(1024 - 32), with their bits reversed and shifted left by one.
static const long long FIRST_HALF_FACTOR = 0x1e88ef372, SECOND_HALF_FACTOR = 0x14a7fe880;

#define WIDE __attribute__((target("avx2,vpclmulqdq")))

WIDE static inline __m256i load(const uint8_t *at)
{
    return _mm256_loadu_si256((const __m256i *)(const void *)at);
}

WIDE static inline __m256i fold_into(__m256i lane, const uint8_t *next)
{
    const __m256i factors =
        _mm256_set_epi64x(SECOND_HALF_FACTOR, FIRST_HALF_FACTOR, SECOND_HALF_FACTOR, FIRST_HALF_FACTOR);
    const __m256i first = _mm256_clmulepi64_epi128(lane, factors, 0x00);
    const __m256i second = _mm256_clmulepi64_epi128(lane, factors, 0x11);
    return _mm256_xor_si256(_mm256_xor_si256(first, second), load(next));
}

// Folds all whole blocks of `data` into `block`, and returns how many bytes they had.
WIDE static size_t fold(struct span data, uint8_t block[BLOCK_BYTES])
{
    __m256i lanes[LANES];
    for (size_t i = 0; i < LANES; i++) {
        lanes[i] = load(data.ptr + i * LANE_BYTES);
    }
    lanes[0] = _mm256_xor_si256(lanes[0], _mm256_set_epi32(0, 0, 0, 0, 0, 0, 0, -1));  // The initial value.
    size_t at = BLOCK_BYTES;
    for (; data.len - at >= BLOCK_BYTES; at += BLOCK_BYTES) {
#pragma GCC unroll 4
        for (size_t i = 0; i < LANES; i++) {
            lanes[i] = fold_into(lanes[i], data.ptr + at + i * LANE_BYTES);
        }
    }
    memcpy(block, lanes, BLOCK_BYTES);
    return at;
}

#define WIDER __attribute__((target("avx512f,vpclmulqdq")))

WIDER static inline __m512i fold_wider_into(__m512i lane, const uint8_t *next)
{
    const __m512i factors = _mm512_broadcast_i32x4(_mm_set_epi64x(SECOND_HALF_FACTOR, FIRST_HALF_FACTOR));
    const __m512i first = _mm512_clmulepi64_epi128(lane, factors, 0x00);
    const __m512i second = _mm512_clmulepi64_epi128(lane, factors, 0x11);
    return _mm512_ternarylogic_epi64(first, second, _mm512_loadu_si512(next), 0x96);  // The XOR of all three.
}

// As `fold`, with each block in two lanes.
WIDER static size_t fold_wider(struct span data, uint8_t block[BLOCK_BYTES])
{
    __m512i low = _mm512_xor_si512(_mm512_loadu_si512(data.ptr), _mm512_maskz_set1_epi32(1, -1));
    __m512i high = _mm512_loadu_si512(data.ptr + BLOCK_BYTES / 2);
    size_t at = BLOCK_BYTES;
    for (; data.len - at >= BLOCK_BYTES; at += BLOCK_BYTES) {
        low = fold_wider_into(low, data.ptr + at);
        high = fold_wider_into(high, data.ptr + at + BLOCK_BYTES / 2);
    }
    _mm512_storeu_si512(block, low);
    _mm512_storeu_si512(block + BLOCK_BYTES / 2, high);
    return at;
}
#endif

uint32_t chunk_crc(struct span data)
{
#if defined(__x86_64__)
    if (data.len >= FOLD_BYTES_MIN && __builtin_cpu_supports("avx2") &&
        __builtin_cpu_supports("vpclmulqdq")) {
        uint8_t block[BLOCK_BYTES];
        const size_t folded = __builtin_cpu_supports("avx512f") ? fold_wider(data, block) : fold(data, block);
        // The block has the initial value already. libdeflate inverts its argument, and so starts from 0.
        const uint32_t crc = libdeflate_crc32(UINT32_MAX, block, sizeof(block));
        return libdeflate_crc32(crc, data.ptr + folded, data.len - folded);
    }
#endif
    return libdeflate_crc32(0, data.ptr, data.len);
}
