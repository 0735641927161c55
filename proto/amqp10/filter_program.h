// SPDX-License-Identifier: Apache-2.0
// The program that a filter is compiled to. It is in postfix order, and runs on a stack of values.
#pragma once
#include "proto/amqp10/filter.h"

__extension__ typedef __int128 filter_integer;  // Holds both a long and a ulong.

// Strings, symbols, binaries and uuids are all BYTES, and timestamps are integers.
struct filter_value {
    enum { FILTER_UNKNOWN, FILTER_BOOL, FILTER_INTEGER, FILTER_REAL, FILTER_BYTES, FILTER_OTHER } type;
    union {
        bool is_true;
        filter_integer integer;
        double real;
        struct span bytes;
    };
};

enum filter_code {
    // These push a value.
    FILTER_CONSTANT,
    FILTER_PROPERTY,     // The field `count` of the properties.
    FILTER_APPLICATION,  // The application property with the name in `text`.
    FILTER_HOLDS_NULL,   // Whether that application property is present and null.
    FILTER_PRIORITY,
    FILTER_NOW,
    // These replace the top value.
    FILTER_NOT,
    FILTER_IS_NULL,
    FILTER_NEGATE,
    FILTER_POSITIVE,
    FILTER_LIKE,      // The pattern is in `text`.
    FILTER_IN_TEXTS,  // The candidates are in `text`, each behind its length (buf_str32).
    FILTER_PREFIX,
    FILTER_SUFFIX,
    // These replace the two top values.
    FILTER_AND,
    FILTER_OR,
    FILTER_EQUAL,
    FILTER_UNEQUAL,
    FILTER_LESS,
    FILTER_LESS_OR_EQUAL,
    FILTER_GREATER,
    FILTER_GREATER_OR_EQUAL,
    FILTER_ADD,
    FILTER_SUBTRACT,
    FILTER_MULTIPLY,
    FILTER_DIVIDE,
    FILTER_REMAINDER,
    // This replaces a value and the `count` candidates above it.
    FILTER_IN,
    // This replaces a value and the two bounds above it.
    FILTER_BETWEEN,
};

// The wildcards in a compiled pattern. UTF-8 has neither byte.
enum { FILTER_ANY_CHARACTER = 0xfe, FILTER_ANY_TEXT = 0xff };
enum { FILTER_PROPERTY_FIELDS = 13, FILTER_STACK_MAX = AMQP10_SQL_TOKENS_MAX };

struct filter_op {
    enum filter_code code;
    uint32_t count;
    uint32_t text_at, text_len;  // In filter_program.texts. The bytes of a constant are there too.
    struct filter_value constant;
};

struct filter_program {
    struct buf ops, texts;
};

// filter.c. Appends an operation with a copy of `text`.
void filter_emit(struct filter_program *p, struct filter_op op, struct span text);
void filter_program_clear(struct filter_program *p);
// The index of a field of the properties, whose words are joined by `separator`. -1 if there is none.
int filter_property_index(struct span name, char separator);

// filter_sql.c. Returns false if the expression is not valid.
bool filter_sql_compile(struct span expression, struct filter_program *to);
// Compiles a pattern of LIKE. `escape` may be empty. Returns false, after one more byte, if it ends in that.
bool filter_put_pattern(struct buf *to, struct span pattern, struct span escape);

// filter_match.c
struct filter_value filter_value_of(const struct amqp10_value *v);
// Whether the program leaves only values that are true.
bool filter_run(const struct filter_program *p, struct span message, int64_t now_ms, uint64_t *steps);
// The same for properties that are not in an AMQP 1.0 message. `find` adds its work to `steps`.
typedef struct filter_value filter_find_fn(const void *ctx, struct span name, uint64_t *steps);
bool filter_run_on(const struct filter_program *p, filter_find_fn *find, const void *ctx, uint64_t *steps);
