// SPDX-License-Identifier: Apache-2.0
#include "node/auth/ldap/template.h"
#include <ctype.h>

void ldap_values_init(struct ldap_values *v, struct span username)
{
    *v = (struct ldap_values){.of[VARIABLE_USERNAME] = username};
    const uint8_t *slash = username.len > 0 ? memchr(username.ptr, '\\', username.len) : NULL;
    const size_t before = slash ? (size_t)(slash - username.ptr) : 0, behind = username.len - before - 1;
    if (before > 0 && behind > 0 && !memchr(slash + 1, '\\', behind)) {
        v->of[VARIABLE_AD_DOMAIN] = span_of(username.ptr, before);
        v->of[VARIABLE_AD_USER] = span_of(slash + 1, behind);
    }
}

enum ldap_variable ldap_variable_find(struct span name)
{
    static const char *const names[LDAP_VARIABLES] = {"username",   "ad_domain",  "ad_user",  "user_dn",
                                                      "vhost",      "client_id",  "resource", "name",
                                                      "permission", "routing_key"};
    static const char prefix[] = "variable_map.";  // RabbitMQ has some variables of topics under it.
    if (span_starts_with(name, prefix)) {
        name = span_of(name.ptr + strlen(prefix), name.len - strlen(prefix));
    }
    enum ldap_variable v = 0;
    while (v < LDAP_VARIABLES && !span_equal(name, span_str(names[v]))) {
        v++;
    }
    return v;
}

// Returns the length of the ${variable} that `text` starts with, or 0.
static size_t variable_at(const char *text, enum ldap_variable *v)
{
    const char *end = text[0] == '$' && text[1] == '{' ? strchr(text, '}') : NULL;
    if (!end) {
        return 0;
    }
    *v = ldap_variable_find(span_of(text + 2, (size_t)(end - text - 2)));
    return (size_t)(end - text + 1);
}

struct span ldap_template_check(const char *text, enum ldap_variable last)
{
    for (; *text; text++) {
        enum ldap_variable v;
        const size_t len = variable_at(text, &v);
        if (len > 0 && v > last) {
            return span_of(text, len);
        }
    }
    return span_str("");
}

static void terminate(struct buf *out)
{
    buf_u8(out, 0);
    out->len--;
}

static void put_in_dn(struct buf *out, struct span value)
{
    for (size_t i = 0; i < value.len; i++) {
        const uint8_t c = value.ptr[i];
        const bool is_outer_space = c == ' ' && (i == 0 || i + 1 == value.len);
        if (c < ' ') {
            buf_printf(out, "\\%02x", c);
        } else if (is_outer_space || (c == '#' && i == 0) || strchr("\"+,;<=>\\", c)) {
            buf_printf(out, "\\%c", c);
        } else {
            buf_u8(out, c);
        }
    }
}

// Letters and digits are escaped too, because they have a meaning behind "(?" or "{".
static void put_in_regex(struct buf *out, struct span value, bool is_quoted)
{
    buf_span_bytes(out, span_str(is_quoted ? "\\E" : ""));
    for (size_t i = 0; i < value.len; i++) {
        buf_printf(out, value.ptr[i] < 0x80 ? "\\x%02x" : "%c", value.ptr[i]);
    }
    buf_span_bytes(out, span_str(is_quoted ? "\\Q" : ""));
}

void ldap_template_fill(const char *text, enum ldap_place place, const struct ldap_values *v, struct buf *out)
{
    const bool is_dn = place == PLACE_DN && strchr(text, '=');
    bool is_quoted = false, is_escaped = false;  // Between \Q and \E; behind a backslash.
    while (*text) {
        enum ldap_variable variable = LDAP_VARIABLES;
        const size_t len = variable_at(text, &variable);
        if (variable == LDAP_VARIABLES || !v->of[variable].ptr) {
            is_quoted = is_escaped && (*text == 'Q' || *text == 'E') ? *text == 'Q' : is_quoted;
            is_escaped = *text == '\\' && (is_quoted || !is_escaped);
            buf_u8(out, (uint8_t)*text++);
            continue;
        }
        if (place == PLACE_REGEX) {
            put_in_regex(out, v->of[variable], is_quoted);
        } else if (is_dn && variable != VARIABLE_USER_DN) {
            put_in_dn(out, v->of[variable]);
        } else {
            buf_span_bytes(out, v->of[variable]);
        }
        is_escaped = false;
        text += len;
    }
    terminate(out);
}

void ldap_filter_equal(struct buf *out, const char *attribute, struct span value)
{
    buf_printf(out, "(%s=", attribute);
    for (size_t i = 0; i < value.len; i++) {
        const uint8_t c = value.ptr[i];
        buf_printf(out, c < ' ' || c > '~' || strchr("*()\\", c) ? "\\%02x" : "%c", c);
    }
    buf_u8(out, ')');
    terminate(out);
}

bool ldap_is_attribute(const char *name)
{
    const char *at = name;
    while (isalnum((unsigned char)*at) || (at > name && *at && strchr("-;.", *at))) {
        at++;
    }
    return at > name && *at == '\0';
}
