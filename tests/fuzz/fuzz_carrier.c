// SPDX-License-Identifier: Apache-2.0
// links: node/session node/queue/fifo node/base consensus consensus/raft consensus/solo consensus/wal
// Any bytes as frames for queue sessions, streams and the courier. A frame is one byte that chooses its type
// and sending worker, and then its envelope and its raw area, each with a length of one byte.
#include "tests/fuzz/fuzz_main.h"
#include "tests/unit/node/cluster/carrier_services.h"

static const enum frame_type TYPES[8] = {FRAME_STREAM,        FRAME_STREAM,      FRAME_SESSION_FIRST,
                                         FRAME_SESSION_TAKEN, FRAME_SESSION_NEW, FRAME_SESSION_LAST,
                                         FRAME_COURIER,       FRAME_COURIER};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    services_start();
    for (struct reader r = reader_of(span_of(data, size)); reader_left(&r) > 0 && !r.is_bad;) {
        const uint8_t choice = reader_u8(&r);
        const struct span envelope = reader_str8(&r), raw = reader_str8(&r);
        services_receive(TYPES[choice % 8], choice / 8 % 2, envelope, raw);
        assert(services.budget.accounts[BUDGET_PARTIAL].used <= size + 2 * sizeof(struct chunk_buf));
    }
    services_stop();
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    for (uint64_t frames = 1 + rng_below(rng, 4); frames > 0; frames--) {
        struct buf envelope = {0};
        const enum frame_type type = example_frame((int)rng_below(rng, EXAMPLES), &envelope);
        uint8_t choice = 0;
        while (TYPES[choice] != type) {
            choice++;
        }
        buf_u8(to, choice);
        buf_str8(to, buf_span(&envelope));
        buf_str8(to, span_str(EXAMPLE_RAW));
        buf_deinit(&envelope);
    }
}
#endif
