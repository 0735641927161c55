// SPDX-License-Identifier: Apache-2.0
// Where a command with --url goes, and as whom (docs/reference/remote-login.md). No error quotes the URL, a
// password or a token.
#pragma once
#include "node/tools/ctl/arguments.h"

enum { URL_HOSTS_MAX = 32 };

// The strings are owned. It does not change once it is complete, so threads may share it.
struct url_site {
    struct url_host {
        char *base;  // Scheme, host, port and path prefix, without a slash at the end.
        bool is_https, is_loopback;
    } hosts[URL_HOSTS_MAX];
    size_t hosts_count;
    char *user;           // NULL if the login is a token.
    char *authorization;  // The line of that HTTP header.
    const char *ca_file;  // Borrowed. NULL means the system's authorities.
    bool allows_plain_http;
};

// Puts WARREN_URL into a command that names no other way to its node, and checks that the options go
// together. Returns false after appending the reason to `error`.
MUST_USE bool url_choose(struct command *c, struct buf *error);

// Reads a list of URLs that commas separate. Returns the reason why it is refused, or NULL. `s` begins zeroed
// but for `allows_plain_http`. No I/O.
const char *url_site_parse(struct url_site *s, const char *text);
// Reads the command's URL, and then its password or token. Gives an error answer, or NULL. Call
// url_site_deinit in either case.
json_t *url_site_init(struct url_site *s, const struct command *c, bool may_prompt);
void url_site_deinit(struct url_site *s);
