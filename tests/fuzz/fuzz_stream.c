// SPDX-License-Identifier: Apache-2.0
// links: proto/stream proto/amqp09 node/base
// Any bytes as the input of a stream protocol connection. What decodes must be readable to its end.
#include "proto/stream/command.h"
#include "tests/fuzz/fuzz_main.h"

static void walk_strings(const struct stream_items *items, uint32_t strings_per_item)
{
    struct reader r = reader_of(items->bytes);
    for (uint32_t i = 0; i < items->count * strings_per_item; i++) {
        stream_frame_read_string(&r);
    }
    assert(reader_end(&r) == RC_OK);
}

static void walk_messages(const struct stream_command *command)
{
    struct reader r = reader_of(command->messages.bytes);
    for (uint32_t i = 0; i < command->messages.count; i++) {
        struct stream_wire_message m;
        const bool is_whole = stream_command_next_message(&r, command->version, &m);
        assert(is_whole);
        if (m.entry.is_batch && stream_entry_batch_is_valid(&m.entry, 64 << 20)) {
            assert(m.entry.records > 0 && m.entry.body.len > 0);
        }
    }
    assert(reader_end(&r) == RC_OK);
}

static void try_frame(struct span frame)
{
    struct stream_command command;
    if (stream_command_decode(frame, &command) != RC_OK) {
        return;
    }
    assert(command.key < STREAM_KEYS && command.offset_type <= STREAM_OFFSET_TIMESTAMP);
    assert(command.name.len <= INT16_MAX && command.reference.len <= INT16_MAX);
    walk_strings(&command.properties, 2);
    walk_strings(&command.names, 1);
    walk_strings(&command.binding_keys, 1);
    walk_messages(&command);
    struct span value;
    assert(!stream_items_find(&command.properties, "name", &value) || value.len < frame.len);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    try_frame(span_of(data, size));
    struct reader r = reader_of(span_of(data, size));
    uint32_t frame_size;
    while (stream_frame_peek(span_of(r.ptr + r.pos, reader_left(&r)), 1 << 20, &frame_size) == RC_OK) {
        const struct span frame = reader_str32be(&r);
        assert(!r.is_bad && frame.len == frame_size);
        try_frame(frame);
    }
    return 0;
}

#ifndef FUZZ_ENGINE
// A known key and version, and then mostly zeros, which read as small counts and lengths.
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    const size_t at =
        stream_frame_begin(to, (uint16_t)rng_below(rng, STREAM_KEYS), (uint16_t)(1 + rng_below(rng, 2)));
    for (uint64_t k = rng_below(rng, 40); k > 0; k--) {
        buf_u8(to, rng_below(rng, 5) ? 0 : (uint8_t)rng_below(rng, 4));
    }
    stream_frame_end(to, at, 0);
}
#endif
