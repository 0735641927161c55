// SPDX-License-Identifier: Apache-2.0
// The table of queue types (queue_type.h).
#include "node/queue/queue_type.h"
#include "node/queue/queue_type_list.h"
#include <assert.h>
#include <string.h>

#define DECLARE(name) extern const struct queue_traits name##_traits;
QUEUE_TYPE_LIST(DECLARE, DECLARE)
#define ADDRESS(name) &name##_traits,
static const struct queue_traits *const types[] = {QUEUE_TYPE_LIST(ADDRESS, ADDRESS)};

#define POSITION(name) AT_##name,
enum { QUEUE_TYPE_LIST(POSITION, POSITION) TYPES };
static_assert((int)TYPES <= (int)QUEUE_TYPES_MAX, "raise QUEUE_TYPES_MAX");
static_assert((int)AT_quorum == QUEUE_QUORUM && (int)AT_classic == QUEUE_CLASSIC &&
                  (int)AT_stream == QUEUE_STREAM,
              "a new type goes at the end of the list");

unsigned queue_type_count(void)
{
    return TYPES;
}

const struct queue_traits *queue_type_traits(enum queue_type type)
{
    assert((unsigned)type < TYPES);
    return types[type];
}

const char *queue_type_name(enum queue_type type)
{
    return queue_type_traits(type)->name;
}

bool queue_type_parse(struct span name, enum queue_type *out)
{
    for (int i = 0; i < TYPES; i++) {
        if (span_equal(name, span_str(types[i]->name)) || span_equal(name, span_str(types[i]->module))) {
            *out = (enum queue_type)i;
            return true;
        }
    }
    return false;
}

enum queue_type queue_type_fallback(void)
{
    return QUEUE_CLASSIC;
}

const char *queue_type_setting(const char *text, struct buf *names)
{
    enum queue_type type = queue_type_fallback();
    if (!text || queue_type_parse(span_str(text), &type)) {
        return queue_type_name(type);
    }
    for (int i = 0; i < TYPES; i++) {
        buf_printf(names, "%s%s", i == 0 ? "" : i == TYPES - 1 ? " or " : ", ", types[i]->name);
    }
    return NULL;
}

static bool knows_consumer_argument(const struct queue_traits *traits, const char *name)
{
    for (const char *const *known = traits->consumer_arguments; *known; known++) {
        if (strcmp(*known, name) == 0) {
            return true;
        }
    }
    return false;
}

const char *queue_type_foreign_consumer_argument(enum queue_type type,
                                                 bool (*has)(void *ctx, const char *name), void *ctx)
{
    for (int i = 0; i < TYPES; i++) {
        for (const char *const *name = types[i]->consumer_arguments; *name; name++) {
            if (!knows_consumer_argument(queue_type_traits(type), *name) && has(ctx, *name)) {
                return *name;
            }
        }
    }
    return NULL;
}
