// SPDX-License-Identifier: Apache-2.0
#include "node/net/web_locality.h"
#include "node/config/config.h"
#include "node/config/node_name.h"
#include <arpa/inet.h>
#include <ctype.h>
#include <fnmatch.h>
#include <strings.h>

static bool is_word(struct span text, const char *word)
{
    return text.len == strlen(word) && strncasecmp((const char *)text.ptr, word, text.len) == 0;
}

bool web_is_proxy_header(struct span name)
{
    static const char *const names[] = {
        "Forwarded", "Via", "X-Real-IP", "X-Client-IP", "True-Client-IP", "CF-Connecting-IP"};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (is_word(name, names[i])) {
            return true;
        }
    }
    static const char family[] = "X-Forwarded";
    return name.len >= strlen(family) && is_word(span_of(name.ptr, strlen(family)), family);
}

bool web_origin_is_listed(const struct config_list *allowed, struct span origin)
{
    for (uint32_t i = 0; i < allowed->count; i++) {
        if (strcmp(allowed->items[i], "*") == 0 || is_word(origin, allowed->items[i])) {
            return true;
        }
    }
    return false;
}

// The host of "HOST", "HOST:PORT" or "[HOST]:PORT" in lower case. Returns false if it is none of these.
static bool read_host(struct span authority, struct node_name *out)
{
    size_t end = authority.len;
    while (end > 0 && isdigit(authority.ptr[end - 1])) {
        end--;
    }
    end = end > 0 && authority.ptr[end - 1] == ':' ? end - 1 : authority.len;
    const bool has_brackets = end > 2 && authority.ptr[0] == '[' && authority.ptr[end - 1] == ']';
    const size_t len = has_brackets ? end - 2 : end;
    if (len == 0 || len >= sizeof(out->text)) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        const uint8_t c = authority.ptr[has_brackets + i];
        if (!isalnum(c) && c != '.' && c != '-' && c != '_' && c != ':') {
            return false;
        }
        out->text[i] = (char)tolower(c);
    }
    out->text[len] = '\0';
    return true;
}

// RFC 6761, section 6.3, reserves these names.
static bool is_localhost(const char *host)
{
    return strcmp(host, "localhost") == 0 || fnmatch("*.localhost", host, 0) == 0;
}

bool web_origin_is_on_loopback(struct span origin)
{
    const uint8_t *mark = origin.len > 0 ? memmem(origin.ptr, origin.len, "://", 3) : NULL;
    const size_t skipped = mark ? (size_t)(mark - origin.ptr) + 3 : 0;
    struct node_name host;
    struct in_addr v4;
    if (origin.len == 0 || !read_host(span_of(origin.ptr + skipped, origin.len - skipped), &host)) {
        return false;
    }
    if (inet_pton(AF_INET, host.text, &v4) == 1) {
        return ntohl(v4.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
    }
    return is_localhost(host.text) || strcmp(host.text, "::1") == 0;
}

bool web_host_is_local(struct span authority, const char *node_name)
{
    struct node_name host;
    struct in_addr v4;
    if (!read_host(authority, &host)) {
        return false;
    }
    const char *at = strchr(node_name, '@');
    return !strchr(host.text, '.') || is_localhost(host.text) || inet_pton(AF_INET, host.text, &v4) == 1 ||
           (at && strcasecmp(host.text, at + 1) == 0) ||
           strcasecmp(host.text, node_name_own_host().text) == 0;
}
