// SPDX-License-Identifier: Apache-2.0
#include "node/net/url.h"
#include "node/base/percent.h"
#include <ctype.h>
#include <strings.h>

struct span url_origin(const char *url)
{
    const size_t start = strncasecmp(url, "https://", 8) == 0  ? 8
                         : strncasecmp(url, "http://", 7) == 0 ? 7
                                                               : 0;
    size_t end = start;
    while (isalnum((unsigned char)url[end]) || (url[end] != '\0' && strchr("-._:[]", url[end]))) {
        end++;
    }
    bool is_valid = start > 0 && end > start && (url[end] == '\0' || url[end] == '/' || url[end] == '?');
    for (const char *at = url + end; *at; at++) {
        is_valid &= *at > ' ' && *at <= '~' && *at != '#' && *at != '"';
    }
    return span_of(url, is_valid ? end : 0);
}

bool url_is_https(const char *url)
{
    return url_origin(url).len > 0 && strncasecmp(url, "https://", 8) == 0;
}

void url_add_parameter(struct buf *form, struct span name, struct span value)
{
    buf_bytes(form, "&", form->len > 0);
    percent_encode(form, name, PERCENT_FORM);
    buf_u8(form, '=');
    percent_encode(form, value, PERCENT_FORM);
}
