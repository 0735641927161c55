// SPDX-License-Identifier: Apache-2.0
// Reads "tag:TAG" and "PERMISSION:VHOST/NAME[/KEY]". A scope is cut into its parts before variables are
// replaced, and a claim is quoted, so nothing in a claim can widen a permission.
#include "node/auth/oauth2/scopes.h"
#include "node/auth/oauth2/token.h"
#include "node/base/percent.h"
#include "node/broker/access/wildcard.h"
#include "node/broker/pattern.h"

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

// ---- regular expressions ----

// As in RabbitMQ, an expression may not change its options, or have comments, callouts or control verbs.
static bool is_plain_regex(struct span part)
{
    enum { BYTES_MAX = 2048 };
    for (size_t i = 0; i + 2 < part.len; i++) {
        const uint8_t *at = part.ptr + i;
        if (at[0] == '(' && (at[1] == '*' || (at[1] == '?' && strchr("iImMsSxXJUn-^C#", at[2])))) {
            return false;
        }
    }
    return part.len <= BYTES_MAX;
}

// {vhost} is left for each check to replace, and a claim of that name must not stand in for it.
static bool add_quoted_claim(struct span *rest, const json_t *claims, struct buf *out)
{
    if (!memchr(rest->ptr, '}', rest->len)) {
        return false;
    }
    const struct span opened = token_take(rest, '}');
    if (span_equal(opened, span_str("{vhost"))) {
        buf_printf(out, "{vhost}");
        return true;
    }
    const json_t *claim = json_object_getn(claims, (const char *)opened.ptr + 1, opened.len - 1);
    const struct span text = token_text(claim);
    for (size_t i = 0; i < text.len; i++) {
        buf_printf(out, "\\x%02x", text.ptr[i]);
    }
    return json_is_string(claim);
}

// As scope_part_pattern. The expression must be valid by itself, or it could close the group that anchors it.
static bool add_regex(struct span part, const json_t *claims, struct buf *out)
{
    bool is_valid = is_plain_regex(part);
    buf_printf(out, "\\A(?:");
    const size_t start = out->len;
    while (is_valid && part.len > 0 && out->len <= SCOPES_BYTES_MAX) {
        if (part.ptr[0] == '{') {
            is_valid = add_quoted_claim(&part, claims, out);
        } else {
            buf_u8(out, part.ptr[0]);
            part = span_of(part.ptr + 1, part.len - 1);
        }
    }
    buf_u8(out, '\0');
    struct buf why = {0};
    is_valid =
        is_valid && out->len <= SCOPES_BYTES_MAX && pattern_check((const char *)out->ptr + start, &why);
    buf_deinit(&why);
    out->len--;
    buf_printf(out, ")\\z%c", '\0');
    return is_valid;
}

// ---- grants ----

// `patterns` keeps growing, also with scopes that give nothing, so that its length bounds the work.
static void grant(enum broker_access access, struct span path, bool is_regex, const json_t *claims,
                  struct buf *patterns, struct principal *user)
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
        if (!(is_regex ? add_regex : scope_part_pattern)(token_take(&path, '/'), claims, patterns)) {
            return;
        }
    }
    const char *text = (const char *)patterns->ptr;
    const char *no_key = is_regex ? "(?!)" : NULL;  // It allows no routing key.
    const bool is_added = principal_grant(user, &(struct grant){.access = access,
                                                                .vhost = text + starts[0],
                                                                .name = text + starts[1],
                                                                .key = count == 3 ? text + starts[2] : no_key,
                                                                .has_wildcards = !is_regex});
    assert(is_added || is_regex);
}

bool scopes_grant(const struct server_settings *server, json_t *scopes, const json_t *claims,
                  struct principal *user)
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
            grant((enum broker_access)kind, rest, scopes_are_regexes(server), claims, &patterns, user);
        }
    }
    const bool fits = patterns.len <= SCOPES_BYTES_MAX;
    buf_deinit(&patterns);
    return fits;
}
