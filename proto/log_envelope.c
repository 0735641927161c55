// SPDX-License-Identifier: Apache-2.0
// A message in protobuf's encoding is a series of fields. Each has a key, which holds its number and its wire
// type, and then its value. Fields that are 0 are left out. All known fields here are varints, apart from the
// items of a batch and the runs of a header.
#include "proto/log_envelope.h"
#include "node/base/reader.h"
#include "node/base/writer.h"

enum wire_type { WIRE_VARINT = 0, WIRE_64_BITS = 1, WIRE_BYTES = 2, WIRE_32_BITS = 5 };

enum {
    FIELD_ITEMS = 1,
    FIELD_RUNS = 10,
    APPEND_FIELDS = 13,  // The highest field number of each message.
    ACK_FIELDS = 12,
    BATCH_FIELDS = 4,
    FIELD_BYTES_MAX = 1 + WRITER_VARINT_BYTES_MAX,  // Its key takes one byte.
};

// ---- packing ----

static inline void put_number(struct writer *w, uint8_t field, uint64_t value)
{
    if (value != 0) {
        writer_u8(w, (uint8_t)(field << 3 | WIRE_VARINT));
        writer_varint(w, value);
    }
}

// Leaves one byte for the length of a field, and returns where its content begins.
static inline uint8_t *begin_bytes(struct writer *w, uint8_t field)
{
    writer_u8(w, (uint8_t)(field << 3 | WIRE_BYTES));
    writer_u8(w, 0);
    return w->at;
}

static inline void end_bytes(struct writer *w, uint8_t *content)
{
    const size_t len = (size_t)(w->at - content);
    assert(len < 1 << 14);
    if (len >= 0x80) {
        memmove(content + 1, content, len);
        w->at++;
    }
    writer_varint(&(struct writer){.at = content - 1}, len);
}

void log_envelope_put_append(struct buf *batch, const Cluster__AppendHeader *a)
{
    assert(a->n_runs <= LOG_ENVELOPE_RUNS_MAX);
    struct writer w = writer_open(batch, (1 + APPEND_FIELDS + a->n_runs) * FIELD_BYTES_MAX);
    uint8_t *const item = begin_bytes(&w, FIELD_ITEMS);
    put_number(&w, 1, a->group);
    put_number(&w, 2, a->from);
    put_number(&w, 3, a->to);
    put_number(&w, 4, a->term);
    put_number(&w, 5, a->prev_index);
    put_number(&w, 6, a->prev_term);
    put_number(&w, 7, a->commit);
    put_number(&w, 8, a->read_round);
    put_number(&w, 9, a->count);
    if (a->n_runs > 0) {
        uint8_t *const runs = begin_bytes(&w, FIELD_RUNS);
        for (size_t i = 0; i < a->n_runs; i++) {
            writer_varint(&w, a->runs[i]);
        }
        end_bytes(&w, runs);
    }
    put_number(&w, 11, a->bytes);
    put_number(&w, 12, a->is_unhurried != 0);
    put_number(&w, 13, a->asks_lease != 0);
    end_bytes(&w, item);
    writer_close(&w, batch);
}

void log_envelope_put_ack(struct buf *batch, const Cluster__Ack *a)
{
    struct writer w = writer_open(batch, (1 + ACK_FIELDS) * FIELD_BYTES_MAX);
    uint8_t *const item = begin_bytes(&w, FIELD_ITEMS);
    put_number(&w, 1, a->group);
    put_number(&w, 2, a->from);
    put_number(&w, 3, a->to);
    put_number(&w, 4, a->term);
    put_number(&w, 5, a->index);
    put_number(&w, 6, a->index_term);
    put_number(&w, 7, a->acked);
    put_number(&w, 8, a->hint_index);
    put_number(&w, 9, a->hint_term);
    put_number(&w, 10, a->read_round);
    put_number(&w, 11, a->is_rejected != 0);
    put_number(&w, 12, a->commit);
    end_bytes(&w, item);
    writer_close(&w, batch);
}

// ---- unpacking ----

// Unlike read_varint, this refuses a number that goes on beyond 64 bits.
static inline uint64_t take_varint(struct reader *r)
{
    uint64_t n = reader_u8(r);
    if (n < 0x80) {
        return n;
    }
    n &= 0x7f;
    for (unsigned shift = 7; shift < 64; shift += 7) {
        const uint8_t byte = reader_u8(r);
        n |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return n;
        }
    }
    r->is_bad = true;
    return 0;
}

// Stores the varints up to field `last` in `numbers`, by their field numbers, and skips unknown fields. It
// stops with true at each occurrence of the field `repeated`, whose bytes it puts into `content`.
static bool read_fields(struct reader *from, uint64_t *numbers, uint32_t last, uint32_t repeated,
                        struct span *content)
{
    struct reader r = *from;  // The compiler can keep a copy in registers.
    bool is_found = false;
    while (!is_found && reader_left(&r) > 0) {
        const uint64_t key = take_varint(&r), field = key >> 3, type = key & 7;
        if (field == 0) {
            r.is_bad = true;
        } else if (type == WIRE_VARINT && field != repeated) {
            numbers[field <= last ? field : 0] = take_varint(&r);
        } else if (type == WIRE_BYTES && (field == repeated || field > last)) {
            const uint64_t len = take_varint(&r);
            r.is_bad |= len > UINT32_MAX;
            *content = reader_span(&r, (size_t)len);
            is_found = field == repeated && !r.is_bad;
        } else if (field > last && (type == WIRE_64_BITS || type == WIRE_32_BITS)) {
            reader_take(&r, type == WIRE_64_BITS ? sizeof(uint64_t) : sizeof(uint32_t));
        } else {
            r.is_bad = true;
        }
    }
    *from = r;
    return is_found;
}

static void *allocate(struct pb_arena *arena, size_t bytes)
{
    return arena->allocator.alloc(arena->allocator.allocator_data, bytes);
}

static void *read_append(struct span item, struct pb_arena *arena)
{
    uint64_t n[APPEND_FIELDS + 1] = {0}, runs[LOG_ENVELOPE_RUNS_MAX];
    size_t runs_count = 0;
    struct reader r = reader_of(item);
    for (struct span content; read_fields(&r, n, APPEND_FIELDS, FIELD_RUNS, &content);) {
        struct reader packed = reader_of(content);
        while (reader_left(&packed) > 0 && runs_count < LOG_ENVELOPE_RUNS_MAX) {
            runs[runs_count++] = take_varint(&packed);
        }
        r.is_bad |= reader_end(&packed) != RC_OK;
    }
    Cluster__AppendHeader *a = r.is_bad ? NULL : allocate(arena, sizeof(*a) + runs_count * sizeof(*runs));
    if (a == NULL) {
        return NULL;
    }
    *a = (Cluster__AppendHeader){.base = PROTOBUF_C_MESSAGE_INIT(&cluster__append_header__descriptor),
                                 .group = n[1],
                                 .from = n[2],
                                 .to = n[3],
                                 .term = n[4],
                                 .prev_index = n[5],
                                 .prev_term = n[6],
                                 .commit = n[7],
                                 .read_round = n[8],
                                 .count = (uint32_t)n[9],
                                 .n_runs = runs_count,
                                 .runs = (void *)(a + 1),
                                 .bytes = n[11],
                                 .is_unhurried = n[12] != 0,
                                 .asks_lease = n[13] != 0};
    memcpy(a->runs, runs, runs_count * sizeof(*runs));
    return a;
}

static void *read_ack(struct span item, struct pb_arena *arena)
{
    uint64_t n[ACK_FIELDS + 1] = {0};
    struct reader r = reader_of(item);
    struct span unused;
    read_fields(&r, n, ACK_FIELDS, 0, &unused);
    Cluster__Ack *a = r.is_bad ? NULL : allocate(arena, sizeof(*a));
    if (a == NULL) {
        return NULL;
    }
    *a = (Cluster__Ack){.base = PROTOBUF_C_MESSAGE_INIT(&cluster__ack__descriptor),
                        .group = n[1],
                        .from = n[2],
                        .to = n[3],
                        .term = n[4],
                        .index = n[5],
                        .index_term = n[6],
                        .acked = n[7],
                        .hint_index = n[8],
                        .hint_term = n[9],
                        .read_round = n[10],
                        .is_rejected = n[11] != 0,
                        .commit = n[12]};
    return a;
}

struct batch {
    void **items;
    size_t count;
    uint64_t numbers[BATCH_FIELDS + 1];
};

static bool read_batch(struct span envelope, struct pb_arena *arena,
                       void *(*read_item)(struct span item, struct pb_arena *arena), struct batch *out)
{
    *out = (struct batch){0};
    size_t capacity = 0;
    struct reader r = reader_of(envelope);
    for (struct span item; read_fields(&r, out->numbers, BATCH_FIELDS, FIELD_ITEMS, &item);) {
        if (out->count == capacity) {
            capacity = capacity == 0 ? 8 : 2 * capacity;
            void **more = allocate(arena, capacity * sizeof(*more));
            if (more == NULL) {
                return false;
            }
            out->items = out->count == 0 ? more : memcpy(more, out->items, out->count * sizeof(*more));
        }
        out->items[out->count] = read_item(item, arena);
        if (out->items[out->count++] == NULL) {
            return false;
        }
    }
    return !r.is_bad;
}

bool log_envelope_read_appends(struct span envelope, struct pb_arena *arena, Cluster__AppendBatch *out)
{
    struct batch b;
    const bool is_valid = read_batch(envelope, arena, read_append, &b);
    *out = (Cluster__AppendBatch){.base = PROTOBUF_C_MESSAGE_INIT(&cluster__append_batch__descriptor),
                                  .n_items = b.count,
                                  .items = (void *)b.items,
                                  .sent = b.numbers[2],
                                  .asks_for_sync = b.numbers[3] != 0,
                                  .has_quiet_group = b.numbers[4] != 0};
    return is_valid;
}

bool log_envelope_read_acks(struct span envelope, struct pb_arena *arena, Cluster__AckBatch *out)
{
    struct batch b;
    const bool is_valid = read_batch(envelope, arena, read_ack, &b);
    *out = (Cluster__AckBatch){.base = PROTOBUF_C_MESSAGE_INIT(&cluster__ack_batch__descriptor),
                               .n_items = b.count,
                               .items = (void *)b.items,
                               .received = b.numbers[2],
                               .worker = (uint32_t)b.numbers[3],
                               .has_quiet_group = b.numbers[4] != 0};
    return is_valid;
}
