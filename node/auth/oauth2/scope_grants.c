// SPDX-License-Identifier: Apache-2.0
// Reads "tag:TAG" and "PERMISSION:VHOST/NAME[/KEY]". A scope is cut into its parts before variables are
// replaced, and a claim is quoted, so nothing in a claim can widen a permission.
#include "node/auth/oauth2/scopes.h"
#include "node/auth/oauth2/token.h"
#include "node/base/percent.h"
#include "node/broker/wildcard.h"

// `rest` starts with "{".
static bool add_variable(struct span *rest, const json_t *claims, struct buf *out)
{
    if (!memchr(rest->ptr, '}', rest->len)) {
        return false;
    }
    const struct span opened = token_take(rest, '}');
    const struct span name = span_of(opened.ptr + 1, opened.len - 1);
    if (span_equal(name, span_str("vhost"))) {
        buf_span_bytes(out, span_str(WILDCARD_VHOST));
        return true;
    }
    const json_t *claim = json_object_getn(claims, (const char *)name.ptr, name.len);
    wildcard_quote(out, token_text(claim));
    return json_is_string(claim);
}

bool scope_part_pattern(struct span part, const json_t *claims, struct buf *out)
{
    while (part.len > 0 && out->len <= SCOPES_BYTES_MAX) {
        const uint8_t first = part.ptr[0];
        if (first == '{') {
            if (!add_variable(&part, claims, out)) {
                return false;
            }
            continue;
        }
        uint8_t byte = first == '+' ? ' ' : first;  // As in a form, and as in RabbitMQ.
        if (first == '%' && !percent_read(part, &byte)) {
            return false;
        }
        if (first == '*') {
            buf_u8(out, '*');
        } else {
            wildcard_quote(out, span_of(&byte, 1));
        }
        const size_t used = first == '%' ? 3 : 1;
        part = span_of(part.ptr + used, part.len - used);
    }
    buf_u8(out, '\0');
    return out->len <= SCOPES_BYTES_MAX;
}

// `patterns` keeps growing, also with scopes that give nothing, so that its length bounds the work.
static void grant(enum broker_access access, struct span path, const json_t *claims, struct buf *patterns,
                  struct principal *user)
{
    size_t count = 1;
    for (size_t i = 0; i < path.len; i++) {
        count += path.ptr[i] == '/';
    }
    if (count != 2 && count != 3) {
        return;
    }
    size_t starts[3];
    for (size_t i = 0; i < count; i++) {
        starts[i] = patterns->len;
        if (!scope_part_pattern(token_take(&path, '/'), claims, patterns)) {
            return;
        }
    }
    const char *text = (const char *)patterns->ptr;
    const bool is_added = principal_grant(user, &(struct grant){.access = access,
                                                                .vhost = text + starts[0],
                                                                .name = text + starts[1],
                                                                .key = count == 3 ? text + starts[2] : NULL,
                                                                .has_wildcards = true});
    assert(is_added);
}

bool scopes_grant(json_t *scopes, const json_t *claims, struct principal *user)
{
    static_assert(ACCESS_CONFIGURE == 0 && ACCESS_WRITE == 1 && ACCESS_READ == 2, "the order of the words");
    if (json_object_size(scopes) > SCOPES_MAX) {
        return false;
    }
    struct buf patterns = {0};
    for (void *at = json_object_iter(scopes); at; at = json_object_iter_next(scopes, at)) {
        struct span rest = span_str(json_object_iter_key(at));
        const int kind = choice_index(span_str("configure|write|read|tag"), token_take(&rest, ':'));
        if (kind == ACCESS_KINDS && rest.len > 0) {
            principal_add_tag(user, rest);
        } else if (kind >= 0 && kind < ACCESS_KINDS) {
            grant((enum broker_access)kind, rest, claims, &patterns, user);
        }
    }
    const bool fits = patterns.len <= SCOPES_BYTES_MAX;
    buf_deinit(&patterns);
    return fits;
}
