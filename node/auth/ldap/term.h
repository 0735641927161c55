// SPDX-License-Identifier: Apache-2.0
// Reads the Erlang terms that queries are written in: atoms, strings, binaries, tuples and lists. Any thread.
#pragma once
#include "node/base/buf.h"

enum { ERLANG_DEPTH_MAX = 64 };

enum erlang_type { ERLANG_ATOM, ERLANG_STRING, ERLANG_TUPLE, ERLANG_LIST };  // A binary counts as a string.

struct erlang_term {
    enum erlang_type type;
    size_t at;   // Where it starts in the source.
    char *text;  // Of an atom or a string, in UTF-8.
    struct erlang_term *items;
    uint32_t count;
};

// `source` holds one term, which a full stop may follow. On failure there is nothing to free.
MUST_USE bool erlang_parse(struct span source, struct erlang_term *out, struct buf *error);
void erlang_term_deinit(struct erlang_term *t);
// Appends the line and the column of byte `at`, the text there, and the message. Returns false.
bool erlang_fail(struct span source, size_t at, struct buf *error, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
