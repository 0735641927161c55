// SPDX-License-Identifier: Apache-2.0
// Reads the fields of requests, answers and documents. Each function accepts NULL for the object, and takes a
// value of another type for an absent one. Any thread.
//
// A number is either required or has a default that the caller states. Use a default only where absence has a
// meaning: the sender leaves out zeros, an older release lacks the field, or the number is merely shown.
#pragma once
#include "node/mgmt/mgmt.h"
#include <jansson.h>
#include <stdint.h>

// Returns "" for an absent text.
static inline const char *text_at(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text ? text : "";
}

static inline bool flag_at(const json_t *object, const char *key)
{
    return json_is_true(json_object_get(object, key));
}

static inline int64_t number_or(const json_t *object, const char *key, int64_t otherwise)
{
    const json_t *value = json_object_get(object, key);
    return json_is_integer(value) ? json_integer_value(value) : otherwise;
}

// A negative number counts as absent.
static inline uint64_t count_or(const json_t *object, const char *key, uint64_t otherwise)
{
    const int64_t number = number_or(object, key, -1);
    return number >= 0 ? (uint64_t)number : otherwise;
}

// It also reads an integer.
static inline double real_or(const json_t *object, const char *key, double otherwise)
{
    const json_t *value = json_object_get(object, key);
    return json_is_number(value) ? json_number_value(value) : otherwise;
}

// Reads required numbers. As with struct reader, read them all, and check `missing` before you use any.
struct required {
    const json_t *object;
    const char *missing;  // The first key that was absent, or NULL. It reads as 0.
};

static inline int64_t required_number(struct required *r, const char *key)
{
    const json_t *value = json_object_get(r->object, key);
    if (!json_is_integer(value) && !r->missing) {
        r->missing = key;
    }
    return json_integer_value(value);
}

// A negative number counts as absent.
static inline uint64_t required_count(struct required *r, const char *key)
{
    if (number_or(r->object, key, -1) < 0 && !r->missing) {
        r->missing = key;
    }
    return count_or(r->object, key, 0);
}

// An answer without an exit code is a failure.
static inline int answer_exit(const json_t *answer)
{
    return (int)number_or(answer, "exit", EXIT_SOFTWARE);
}

static inline bool answer_is_ok(const json_t *answer)
{
    return answer_exit(answer) == EXIT_OK;
}
