// SPDX-License-Identifier: Apache-2.0
// Parses the URIs of links (uri.h).
//
// A password with an unescaped "/" or "?" would be taken for a host, a path or a query, and then be shown. So
// an "@" behind the host is an error, and no error quotes a value.
#include "node/link/uri.h"
#include "node/base/decimal.h"
#include "node/base/mem.h"
#include "node/base/percent.h"
#include "node/base/reader.h"
#include "node/base/utf8.h"
#include <ctype.h>
#include <stdlib.h>
#include <strings.h>

enum { PORT = 5672, TLS_PORT = 5671, CONNECTION_TIMEOUT_MS = 10000, DEPTH = 10, FRAME_MAX_MIN = 4096 };

static bool refuse(struct buf *why, const char *text)
{
    buf_printf(why, "%s", text);
    return false;
}

static bool has_byte(struct span text, char byte)
{
    return text.len > 0 && memchr(text.ptr, byte, text.len);
}

// Leaves what precedes `at` in `*text`, and returns what follows it. If `at` is NULL, so is the result's ptr.
static struct span cut_at(struct span *text, const uint8_t *at)
{
    if (!at) {
        return (struct span){0};
    }
    const struct span rest = span_of(at + 1, text->len - (size_t)(at - text->ptr) - 1);
    text->len -= rest.len + 1;
    return rest;
}

static struct span cut(struct span *text, char separator)
{
    return cut_at(text, text->len > 0 ? memchr(text->ptr, separator, text->len) : NULL);
}

static void forget(char *secret)
{
    if (secret) {
        explicit_bzero(secret, strlen(secret));
    }
    free(secret);
}

// Replaces `*out` with the percent-decoded text.
static bool decode(struct span text, char **out, struct buf *why)
{
    forget(*out);
    *out = mem_zalloc(text.len + 1);
    for (size_t len = 0; text.len > 0; len++) {
        uint8_t byte = 0;
        if (!percent_take(&text, &byte) || byte == 0) {
            return refuse(why, "it has a % that is not followed by two hexadecimal digits, or a NUL");
        }
        (*out)[len] = (char)byte;
    }
    return true;
}

static bool read_number(struct span text, uint32_t least, uint32_t most, uint32_t *out)
{
    uint64_t n = 0;
    if (!decimal_parse(text, most, &n) || n < least) {
        return false;
    }
    *out = (uint32_t)n;
    return true;
}

// ---- the query ----

struct parameter {
    struct span name, value;
    struct link_uri *uri;
    struct buf *why;
};

static bool is_named(const struct parameter *p, const char *name)
{
    return span_equal(p->name, span_str(name));
}

static bool has_value(const struct parameter *p, const char *value)
{
    return p->value.len == strlen(value) && strncasecmp((const char *)p->value.ptr, value, p->value.len) == 0;
}

static bool expect(const struct parameter *p, const char *what)
{
    buf_printf(p->why, "the query parameter '%.*s' must be %s", (int)p->name.len, (const char *)p->name.ptr,
               what);
    return false;
}

static bool take_number(const struct parameter *p, uint32_t least, uint32_t most, uint32_t *out)
{
    if (read_number(p->value, least, most, out)) {
        return true;
    }
    expect(p, "a number");
    buf_printf(p->why, " from %u to %u", least, most);
    return false;
}

static bool take_mechanism(const struct parameter *p)
{
    static const char *const NAMES[] = {[LINK_PLAIN] = "plain",
                                        [LINK_AMQPLAIN] = "amqplain",
                                        [LINK_EXTERNAL] = "external",
                                        [LINK_ANONYMOUS] = "anonymous",
                                        [LINK_NO_SASL] = "none"};
    if (p->uri->mechanisms_count == LINK_MECHANISMS_MAX) {
        return expect(p, "given at most four times");
    }
    const bool is_sasl = is_named(p, "sasl");
    for (enum link_mechanism m = LINK_PLAIN; m <= (is_sasl ? LINK_NO_SASL : LINK_ANONYMOUS); m++) {
        if (has_value(p, NAMES[m]) || (m == LINK_ANONYMOUS && has_value(p, "anon"))) {
            p->uri->mechanisms[p->uri->mechanisms_count++] = m;
            return true;
        }
    }
    return expect(p, is_sasl ? "plain, external, anon or none" : "plain, amqplain, external or anonymous");
}

// A list may also allow versions before 1.2, which are never used.
static bool take_versions(const struct parameter *p)
{
    char *list = NULL;
    bool is_valid = decode(p->value, &list, p->why);
    for (struct span rest = span_str(list); is_valid && rest.len > 0;) {
        struct parameter item = {.value = rest};
        rest = cut(&item.value, ',');
        if (has_value(&item, "tlsv1.2")) {
            p->uri->tls_versions |= LINK_TLS_1_2;
        } else if (has_value(&item, "tlsv1.3")) {
            p->uri->tls_versions |= LINK_TLS_1_3;
        } else if (!has_value(&item, "tlsv1.1") && !has_value(&item, "tlsv1")) {
            is_valid = expect(p, "a list of TLS versions, such as tlsv1.2,tlsv1.3");
        }
    }
    free(list);
    return is_valid && (p->uri->tls_versions != 0 || expect(p, "a list that has tlsv1.2 or tlsv1.3"));
}

static bool take_tls_parameter(const struct parameter *p, bool *is_known)
{
    struct link_uri *uri = p->uri;
    char **text = is_named(p, "cacertfile") ? &uri->cacertfile
                  : is_named(p, "certfile") ? &uri->certfile
                  : is_named(p, "keyfile")  ? &uri->keyfile
                  : is_named(p, "password") ? &uri->key_password
                                            : NULL;
    *is_known = true;
    if (text) {
        return decode(p->value, text, p->why);
    }
    if (is_named(p, "verify")) {
        uri->is_verified = !has_value(p, "verify_none");
        return !uri->is_verified || has_value(p, "verify_peer") || expect(p, "verify_peer or verify_none");
    }
    if (is_named(p, "server_name_indication")) {
        uri->sends_server_name = !has_value(p, "disable");
        return !uri->sends_server_name ||
               (p->value.len > 0 ? decode(p->value, &uri->server_name, p->why) : expect(p, "a host name"));
    }
    if (is_named(p, "versions")) {
        return take_versions(p);
    }
    if (is_named(p, "depth")) {
        uri->has_depth = true;
        return take_number(p, 0, UINT8_MAX, &uri->depth);
    }
    // It allows wildcards in a certificate, which Warren always does.
    if (is_named(p, "customize_hostname_check")) {
        return has_value(p, "https") || expect(p, "https");
    }
    // A server always presents a certificate, so both values mean the same for a client.
    if (is_named(p, "fail_if_no_peer_cert")) {
        return has_value(p, "true") || has_value(p, "false") || expect(p, "true or false");
    }
    *is_known = false;
    return false;
}

static bool refuse_unknown(const struct parameter *p)
{
    bool is_word = p->name.len <= 32;
    for (size_t i = 0; i < p->name.len; i++) {
        is_word &= islower(p->name.ptr[i]) || p->name.ptr[i] == '_';
    }
    if (!is_word || !p->value.ptr) {
        return refuse(p->why, "its query has a part that is not NAME=VALUE with a known name");
    }
    buf_printf(p->why, "the query parameter '%.*s' is unknown", (int)p->name.len, (const char *)p->name.ptr);
    return false;
}

static bool take_parameter(const struct parameter *p)
{
    struct link_uri *uri = p->uri;
    uint32_t n = 0;
    bool is_valid, is_known;
    if (is_named(p, "heartbeat")) {
        is_valid = take_number(p, 0, UINT16_MAX, &n);
        uri->heartbeat_s = (int32_t)n;
    } else if (is_named(p, "connection_timeout")) {
        is_valid = take_number(p, 1, INT32_MAX, &uri->connection_timeout_ms);
    } else if (is_named(p, "channel_max")) {
        is_valid = take_number(p, 0, UINT16_MAX, &n) && (n != 1 || expect(p, "0 or at least 2"));
        uri->channel_max = (uint16_t)n;
    } else if (is_named(p, "frame_max") || is_named(p, "max_frame_size")) {
        is_valid = has_value(p, "0") || take_number(p, FRAME_MAX_MIN, INT32_MAX, &uri->frame_max);
    } else if (is_named(p, "auth_mechanism") || is_named(p, "sasl")) {
        is_valid = take_mechanism(p);
    } else if (is_named(p, "hostname")) {
        is_valid = decode(p->value, &uri->hostname, p->why);
    } else if (is_named(p, "idle_time_out")) {
        is_valid = take_number(p, 0, INT32_MAX, &n);
        uri->idle_timeout_ms = n;
    } else {
        is_valid = take_tls_parameter(p, &is_known);
        return !is_known ? refuse_unknown(p) : is_valid && (uri->is_tls || expect(p, "used with amqps://"));
    }
    return is_valid;
}

static bool read_query(struct span query, struct link_uri *uri, struct buf *why)
{
    while (query.len > 0) {
        struct parameter p = {.name = query, .uri = uri, .why = why};
        query = cut(&p.name, '&');
        p.value = cut(&p.name, '=');
        if (p.name.len > 0 && !take_parameter(&p)) {
            return false;
        }
    }
    return uri->certfile || !uri->keyfile || refuse(why, "the query parameter 'keyfile' needs 'certfile'");
}

// ---- the rest ----

static bool read_host(struct span text, struct link_uri *uri, struct buf *why)
{
    struct span port;
    const bool is_bracketed = span_starts_with(text, "[");
    if (is_bracketed) {
        struct span before = text;
        text = cut(&before, '[');
        struct span between = cut(&text, ']');
        const bool is_closed = between.ptr != NULL;
        port = cut(&between, ':');
        if (!is_closed || between.len > 0 || text.len == 0) {
            return refuse(why, "its IPv6 address is not valid");
        }
    } else {
        port = cut(&text, ':');
    }
    uint32_t number = uri->is_tls ? TLS_PORT : PORT;
    if (port.len > 0 && !read_number(port, 1, UINT16_MAX, &number)) {
        return refuse(why, "its port is not a number from 1 to 65535");
    }
    uri->port = (uint16_t)number;
    uri->has_port = port.len > 0;
    for (size_t i = 0; i < text.len; i++) {
        if (!isalnum(text.ptr[i]) && !has_byte(span_str(is_bracketed ? ":." : "-._"), (char)text.ptr[i])) {
            return refuse(why, "its host is not a host name or an address");
        }
    }
    if (text.len > UINT8_MAX) {
        return refuse(why, "its host is longer than 255 bytes");
    }
    text = text.len == 0 && port.len > 0 ? span_str("localhost") : text;
    uri->host = text.len > 0 ? mem_strndup(text.ptr, text.len) : NULL;
    return uri->host || !uri->is_tls || refuse(why, "amqps:// needs a host");
}

static bool read_vhost(struct span path, struct link_uri *uri, struct buf *why)
{
    if (has_byte(path, '/')) {
        return refuse(why, "a / in the name of its vhost must be written as %2F");
    }
    if (path.len > 0 && !decode(path, &uri->vhost, why)) {
        return false;
    }
    const struct span vhost = link_uri_vhost(uri);
    return (vhost.len <= UINT8_MAX && utf8_is_valid(vhost)) ||
           refuse(why, "the name of its vhost must be UTF-8 of at most 255 bytes");
}

static bool read_uri(struct span text, struct link_uri *uri, struct buf *why)
{
    uri->is_tls = span_starts_with(text, "amqps://");
    if (!uri->is_tls && !span_starts_with(text, "amqp://")) {
        return refuse(why, "it must begin with amqp:// or amqps://");
    }
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] <= ' ' || text.ptr[i] == 0x7f) {
            return refuse(why, "spaces and control characters in it must be percent-encoded");
        }
    }
    if (text.len > LINK_URI_BYTES_MAX || !utf8_is_valid(text)) {
        return refuse(why, "it must be UTF-8 of at most 16384 bytes");
    }
    struct span authority = cut(&text, '/');
    authority = cut(&authority, '/');
    const struct span query = cut(&authority, '?'), path = cut(&authority, '/');
    if (has_byte(query, '@') || has_byte(path, '@')) {
        return refuse(
            why, "it has an @ behind its host; write @ as %40, and / and ? in a password as %2F and %3F");
    }
    struct span host = cut_at(&authority, authority.len ? memrchr(authority.ptr, '@', authority.len) : NULL);
    if (host.ptr) {
        const struct span password = cut(&authority, ':');
        if (!decode(authority, &uri->user, why) || (password.ptr && !decode(password, &uri->password, why))) {
            return false;
        }
    } else {
        host = authority;
    }
    if (!read_host(host, uri, why) || !read_vhost(path, uri, why) || !read_query(query, uri, why)) {
        return false;
    }
    struct buf shown = {0};
    buf_printf(&shown, "%s://", uri->is_tls ? "amqps" : "amqp");
    buf_span_bytes(&shown, host);
    buf_span_bytes(&shown, span_str(path.ptr ? "/" : ""));
    buf_span_bytes(&shown, path);
    buf_u8(&shown, 0);
    uri->shown = (char *)shown.ptr;
    return true;
}

bool link_uri_parse(struct span text, struct link_uri *out, struct buf *why)
{
    *out = (struct link_uri){.heartbeat_s = -1,
                             .idle_timeout_ms = -1,
                             .connection_timeout_ms = CONNECTION_TIMEOUT_MS,
                             .is_verified = true,
                             .sends_server_name = true,
                             .depth = DEPTH};
    const bool is_valid = read_uri(text, out, why);
    if (!is_valid) {
        link_uri_deinit(out);
    }
    return is_valid;
}

void link_uri_deinit(struct link_uri *uri)
{
    char *const texts[] = {uri->shown,    uri->host,         uri->user,       uri->password,
                           uri->vhost,    uri->cacertfile,   uri->certfile,   uri->keyfile,
                           uri->hostname, uri->key_password, uri->server_name};
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        forget(texts[i]);
    }
    *uri = (struct link_uri){0};
}

void link_uri_put_shown(struct buf *to, struct span text)
{
    struct link_uri uri;
    struct buf why = {0};
    const bool is_valid = link_uri_parse(text, &uri, &why);
    buf_printf(to, "%s", is_valid ? uri.shown : "(a URI that is not valid)");
    link_uri_deinit(&uri);
    buf_deinit(&why);
}

void link_uri_put_local(struct buf *to, struct span vhost)
{
    buf_printf(to, "amqp:///");
    percent_encode(to, vhost, PERCENT_FORM);
}
