// SPDX-License-Identifier: Apache-2.0
// A load_messages request carries a sequence of these records.
#pragma once
#include "node/base/buf.h"
#include "node/base/reader.h"

struct load_record {
    uint64_t sequence;  // With a reference, the stream's deduplication sequence. Otherwise it is not used.
    struct span exchange, routing_key;
    // As in an AMQP 0-9-1 content header, flags first. With the tag of AMQP 1.0 before them (message.h), the
    // body is a whole message in that encoding.
    struct span properties;
    struct span body;
};

static inline void load_record_put(struct buf *b, const struct load_record *m)
{
    buf_u64be(b, m->sequence);
    buf_str8(b, m->exchange);
    buf_str8(b, m->routing_key);
    buf_str32be(b, m->properties);
    buf_str32be(b, m->body);
}

// Returns false if the record is cut off.
static inline bool load_record_read(struct reader *r, struct load_record *m)
{
    m->sequence = reader_u64be(r);
    m->exchange = reader_str8(r);
    m->routing_key = reader_str8(r);
    m->properties = reader_str32be(r);
    m->body = reader_str32be(r);
    return !r->is_bad;
}
