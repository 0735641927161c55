// SPDX-License-Identifier: Apache-2.0
// Reads one Erlang term, as in advanced.config and in LDAP queries. Expressions are not evaluated, so there
// are no operators or variables. Any thread.
#pragma once
#include "node/base/buf.h"

// A source beyond one of these limits is an error.
enum { ERLANG_DEPTH_MAX = 64, ERLANG_TERMS_MAX = 100000, ERLANG_SOURCE_BYTES_MAX = 1 << 20 };

enum erlang_type {
    ERLANG_ATOM,
    ERLANG_STRING,    // Also a binary, which may then hold any bytes.
    ERLANG_INTEGER,   // Its text is in decimal, however it was written. It fits into 64 bits.
    ERLANG_FLOAT,     // Its text is one that strtod reads.
    ERLANG_FUNCTION,  // `fun Module:Name/Arity`. Its text is what follows `fun`.
    ERLANG_TUPLE,
    ERLANG_LIST,
    ERLANG_MAP,  // Its items are a key, its value, the next key and so on.
};

struct erlang_term {
    enum erlang_type type;
    uint32_t line;  // Where it starts in the source, from 1.
    size_t at;      // The same in bytes.
    size_t end;     // Behind its last byte. White space and comments may be included.
    char *text;     // In UTF-8, with a NUL behind it. NULL for a tuple, a list and a map.
    size_t text_len;
    struct erlang_term *items;
    uint32_t count;
};

struct erlang_error {
    size_t at;
    uint32_t line;
    const char *message;  // A constant. It never quotes the source, which may hold passwords.
};

// `source` holds one term, which a full stop may follow. On failure there is nothing to free.
MUST_USE bool erlang_parse(struct span source, struct erlang_term *out, struct erlang_error *error);
// Whether the source has nothing but white space and comments.
bool erlang_is_blank(struct span source);
void erlang_term_deinit(struct erlang_term *t);
