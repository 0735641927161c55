// SPDX-License-Identifier: Apache-2.0
// Terms in Erlang's syntax (term.h), through the parser of the configuration.
#include "node/config/erlang_term.h"
#include "node/tools/import/term/term.h"
#include <stdlib.h>

static struct term of_text(struct term_arena *arena, enum term_type type, const struct erlang_term *e)
{
    const struct term t = {.type = type, .count = (uint32_t)e->text_len, .bytes = (const uint8_t *)e->text};
    return *term_copy(arena, &t);
}

static struct term convert(struct term_arena *arena, const struct erlang_term *e)
{
    struct term t = {.type = TERM_LIST, .count = e->count};
    switch (e->type) {
    case ERLANG_ATOM:
    case ERLANG_FUNCTION:
        return of_text(arena, TERM_ATOM, e);
    case ERLANG_STRING:
        return of_text(arena, TERM_BINARY, e);
    case ERLANG_INTEGER:
        return (struct term){.type = TERM_INTEGER, .integer = strtoll(e->text, NULL, 10)};
    case ERLANG_FLOAT:
        return (struct term){.type = TERM_FLOAT, .real = strtod(e->text, NULL)};
    case ERLANG_TUPLE:
        t.type = TERM_TUPLE;
        break;
    case ERLANG_MAP:
        t.type = TERM_MAP;
        break;
    case ERLANG_LIST:
        break;
    }
    struct term *items = term_arena_alloc(arena, e->count * sizeof(*items));
    for (uint32_t i = 0; i < e->count; i++) {
        items[i] = convert(arena, &e->items[i]);
    }
    t.items = items;
    return t;
}

enum rc term_parse(struct term_arena *arena, struct span text, const struct term **out, size_t *error_at)
{
    struct erlang_term parsed;
    struct erlang_error error;
    *out = NULL;
    if (!erlang_parse(text, &parsed, &error)) {
        *error_at = error.at;
        return RC_MALFORMED;
    }
    struct term *t = term_arena_alloc(arena, sizeof(*t));
    *t = convert(arena, &parsed);
    erlang_term_deinit(&parsed);
    *out = t;
    return RC_OK;
}
