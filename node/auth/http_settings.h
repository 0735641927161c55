// SPDX-License-Identifier: Apache-2.0
// The keys of the HTTP back end, `auth_http.*`.
#pragma once
#include "node/config/key.h"

enum http_path { PATH_USER, PATH_VHOST, PATH_RESOURCE, PATH_TOPIC, HTTP_PATHS };

struct http_settings {
    char *urls[HTTP_PATHS];
    bool is_post;
    bool discloses_reasons;
    uint32_t request_timeout_ms, connection_timeout_ms;
    struct config_tls tls;
};

const char *http_path_key(enum http_path path);  // Such as "auth_http.user_path".

extern const struct config_section http_sections[];
extern const struct foreign_key http_foreign_keys[];
MUST_USE enum rc http_settings_derive(struct loader *l, void *settings);
