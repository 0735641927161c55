// SPDX-License-Identifier: Apache-2.0
// Erlang terms, decoded from the external term format.
//
// Atoms and binaries point into the decoded bytes, and everything else lives in an arena. Every accessor
// takes NULL and terms of any type, so a caller can follow a whole path and check once at its end.
//
// Thread: any. An arena belongs to one thread at a time.
#pragma once
#include "node/base/buf.h"

enum {
    // A term beyond one of these limits is RC_TOO_LARGE.
    TERM_DEPTH_MAX = 256,           // Each level of a field table takes two.
    TERM_VALUES_MAX = 64 << 20,     // Khepri's snapshot is one term, with some 100 values for each queue.
    TERM_INFLATED_MAX = 512 << 20,  // The bytes of a compressed term.
};

enum term_type {
    TERM_INTEGER,
    TERM_BIG,  // An integer outside int64_t. Its bytes are the sign and the little-endian magnitude.
    TERM_FLOAT,
    TERM_ATOM,  // In UTF-8, however it was stored.
    TERM_BINARY,
    TERM_OPAQUE,  // A process, port, reference, function or bit string, as it was encoded.
    TERM_TUPLE,
    TERM_LIST,      // A string is a list of integers.
    TERM_IMPROPER,  // A list whose tail is no list. The tail is the last item.
    TERM_MAP,       // Its items are a key, its value, the next key and so on.
};

struct term {
    enum term_type type;
    uint32_t count;  // Of `bytes` or `items`.
    union {
        int64_t integer;
        double real;
        const uint8_t *bytes;
        const struct term *items;
    };
};

// All zeros is an empty arena.
struct term_arena {
    struct term_block *blocks;  // The newest is first.
    size_t used;                // Bytes of the newest block.
};

void *term_arena_alloc(struct term_arena *arena, size_t bytes);
// Frees all terms, and keeps a block so that small terms need no allocation.
void term_arena_reset(struct term_arena *arena);
void term_arena_deinit(struct term_arena *arena);

// Decodes the version byte 131 and one value, which must fill `bytes`. RC_MALFORMED, RC_TOO_LARGE.
MUST_USE enum rc term_decode(struct term_arena *arena, struct span bytes, const struct term **out);
// The same for a term that is not compressed, and that other bytes may follow. `used` is its length.
MUST_USE enum rc term_decode_prefix(struct term_arena *arena, struct span bytes, const struct term **out,
                                    size_t *used);
// Reads one term in Erlang's syntax. A string becomes a binary, and a function an atom.
// The result does not point into `text`. RC_MALFORMED sets `error_at`.
MUST_USE enum rc term_parse(struct term_arena *arena, struct span text, const struct term **out,
                            size_t *error_at);
// The name of the node on which a process ran, or NULL for any other term.
const struct term *term_pid_node(struct term_arena *arena, const struct term *pid);
// A copy that points only into `arena`.
const struct term *term_copy(struct term_arena *arena, const struct term *t);
// Replaces all that the arena holds with a copy of `t`, in a block of just that size. `t` may point into the
// arena.
const struct term *term_store(struct term_arena *arena, const struct term *t);
// Appends the external format. Equal terms give equal bytes if their maps are in the same order.
void term_encode(const struct term *t, struct buf *out);

// These two borrow what they are given.
static inline struct term term_atom(const char *name)
{
    return (struct term){.type = TERM_ATOM, .count = (uint32_t)strlen(name), .bytes = (const uint8_t *)name};
}

static inline struct term term_of(enum term_type type, uint32_t count, const struct term *items)
{
    return (struct term){.type = type, .count = count, .items = items};
}

static inline bool term_is(const struct term *t, enum term_type type)
{
    return t && t->type == type;
}

// The number of items of a tuple, list or map. It is 0 for anything else.
static inline uint32_t term_count(const struct term *t)
{
    return t && t->type >= TERM_TUPLE ? t->count : 0;
}

// An item, counted from 0, or NULL. A record's tag is item 0.
static inline const struct term *term_at(const struct term *t, uint32_t index)
{
    return index < term_count(t) ? &t->items[index] : NULL;
}

// The bytes of an atom or binary. They are empty for anything else.
static inline struct span term_bytes(const struct term *t)
{
    return term_is(t, TERM_ATOM) || term_is(t, TERM_BINARY) ? span_of(t->bytes, t->count) : span_str("");
}

static inline bool term_is_atom(const struct term *t, const char *name)
{
    return term_is(t, TERM_ATOM) && span_equal(term_bytes(t), span_str(name));
}

static inline bool term_is_tuple(const struct term *t, uint32_t count)
{
    return term_is(t, TERM_TUPLE) && t->count == count;
}

// Whether it is a tuple of `count` items, of which the first is the atom `tag`.
static inline bool term_is_record(const struct term *t, const char *tag, uint32_t count)
{
    return term_is_tuple(t, count) && term_is_atom(term_at(t, 0), tag);
}

// These return false, and leave `out` as it is, for a term of another type or range.
bool term_binary(const struct term *t, struct span *out);
bool term_i64(const struct term *t, int64_t *out);
bool term_u64(const struct term *t, uint64_t *out);
bool term_bool(const struct term *t, bool *out);

// Walks a map, or the pairs in a list, from pos = 0. Returns an array of a key and its value, or NULL.
const struct term *term_next_pair(const struct term *t, uint32_t *pos);
// The value for a key in a map or a list of pairs, or NULL. The key is an atom or a binary.
const struct term *term_get(const struct term *t, const char *key);
// The same for any key.
const struct term *term_find(const struct term *t, const struct term *key);
// Whether a list has this atom.
bool term_has_atom(const struct term *list, const char *name);
// The order of a map's keys does not count. NULL equals nothing.
bool term_equal(const struct term *a, const struct term *b);

// Appends a binary, or nested lists of bytes and binaries. Returns false for anything else.
MUST_USE bool term_put_iodata(const struct term *t, struct buf *out);
// The same for an atom or Erlang's character data, whose integers become UTF-8.
MUST_USE bool term_put_text(const struct term *t, struct buf *out);
