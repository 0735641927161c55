// SPDX-License-Identifier: Apache-2.0
#include "tests/sim/clients/body.h"

// The filler repeats with a prime period, so that a piece that is misplaced by a buffer's size is noticed.
enum { PERIOD = 251, ID_DIGITS = BODY_BYTES_MIN - 1 };

static uint8_t filler_at(uint32_t id, size_t pos)
{
    return (uint8_t)((id + pos * 7) % PERIOD);
}

void body_put(struct buf *to, uint32_t id, size_t size)
{
    assert(size >= BODY_BYTES_MIN);
    buf_printf(to, "m%0*u", ID_DIGITS, id);
    const size_t count = size - BODY_BYTES_MIN;
    uint8_t *filler = buf_extend(to, count);
    size_t done = 0;
    for (; done < count && done < PERIOD; done++) {
        filler[done] = filler_at(id, done);
    }
    for (; done < count; done *= 2) {
        memcpy(filler + done, filler, done < count - done ? done : count - done);
    }
}

uint32_t body_read(struct span body)
{
    if (body.len < BODY_BYTES_MIN || body.ptr[0] != 'm') {
        return 0;
    }
    uint32_t id = 0;
    for (size_t i = 1; i <= ID_DIGITS; i++) {
        if (body.ptr[i] < '0' || body.ptr[i] > '9') {
            return 0;
        }
        id = id * 10 + (uint32_t)(body.ptr[i] - '0');
    }
    const uint8_t *filler = body.ptr + BODY_BYTES_MIN;
    const size_t count = body.len - BODY_BYTES_MIN;
    for (size_t i = 0; i < count && i < PERIOD; i++) {
        if (filler[i] != filler_at(id, i)) {
            return 0;
        }
    }
    return count <= PERIOD || memcmp(filler, filler + PERIOD, count - PERIOD) == 0 ? id : 0;
}
