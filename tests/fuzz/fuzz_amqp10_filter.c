// SPDX-License-Identifier: Apache-2.0
// links: proto/amqp10 node/base
// Any bytes as the filter set of a source followed by a message, and as an SQL filter. No filter may take
// many more steps than the bound.
#include "proto/amqp10/filter_program.h"
#include "tests/fuzz/fuzz_main.h"

static const char MESSAGE[] = "\0\x53\x73\xc0\5\1\xa1\2id\0\x53\x74\xc1\x0e\4\xa1\1n\x54\7\xa1\1s\xa1\3"
                              "abc";

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    uint64_t steps = 0;
    struct reader r = reader_of(span_of(data, size));
    struct amqp10_value set;
    struct amqp10_filter *f = amqp10_read(&r, &set) ? amqp10_filter_create(&set) : NULL;
    if (f) {
        amqp10_filter_matches(f, reader_span(&r, reader_left(&r)), 1, &steps);
    }
    amqp10_filter_destroy(f);

    struct filter_program program = {0};
    if (filter_sql_compile(span_of(data, size), &program)) {
        filter_run(&program, span_of(MESSAGE, sizeof(MESSAGE) - 1), 1, &steps);
    }
    buf_deinit(&program.ops);
    buf_deinit(&program.texts);
    assert(steps < 3 * (AMQP10_FILTER_STEPS_MAX + size));
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char sql[] = "NOT (n * -2.5E1 % 3 >= UTC() OR [s] NOT LIKE '%!__' ESCAPE '!') AND "
                              "p.message_id IN ('i''d', 0x6964) AND h.priority IS NOT NULL";
    const uint64_t kind = rng_below(rng, 3);
    if (kind == 0) {
        buf_span_bytes(to, span_str(sql));
        return;
    }
    const size_t set = amqp10_begin(to);
    amqp10_put_symbol(to, "sql-filter");
    buf_u8(to, 0);
    amqp10_put_symbol(to, kind == 1 ? "amqp:sql-filter" : "amqp:properties-filter");
    if (kind == 1) {
        amqp10_put(to, amqp10_bytes(AMQP10_STRING, span_str(sql)));
    } else {
        const size_t map = amqp10_begin(to);
        amqp10_put_symbol(to, "message-id");
        amqp10_put(to, amqp10_bytes(AMQP10_STRING, span_str("&s:d")));
        amqp10_end(to, map, AMQP10_MAP, 2);
    }
    amqp10_end(to, set, AMQP10_MAP, 2);
    buf_bytes(to, MESSAGE, sizeof(MESSAGE) - 1);
}
#endif
