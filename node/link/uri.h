// SPDX-License-Identifier: Apache-2.0
// The URIs of shovels and federation upstreams (https://www.rabbitmq.com/docs/uri-spec,
// docs/reference/shovels.md).
//
// No text that these functions produce contains a user name, a password or a value of the query.
// Thread: any.
#pragma once
#include "node/base/buf.h"

enum { LINK_URI_BYTES_MAX = 16384 };  // A password may be a token.

enum link_mechanism { LINK_PLAIN, LINK_AMQPLAIN, LINK_EXTERNAL, LINK_ANONYMOUS, LINK_NO_SASL };
enum { LINK_MECHANISMS_MAX = 4 };
enum { LINK_TLS_1_2 = 1, LINK_TLS_1_3 = 2 };

// Strings are decoded and owned. Those that the URI lacks are NULL.
struct link_uri {
    char *shown;  // The URI without its credentials and query, for logs, listings and headers.
    char *host;   // NULL: the end is in this cluster and uses no socket.
    uint16_t port;
    bool has_port;  // Otherwise `port` is the default of the scheme.
    bool is_tls;
    char *user, *password;
    char *vhost;  // NULL: the default, which is "/".

    int32_t heartbeat_s;  // -1: the default.
    uint32_t connection_timeout_ms;
    uint32_t frame_max;                                   // 0: what the server offers.
    uint16_t channel_max;                                 // Likewise.
    enum link_mechanism mechanisms[LINK_MECHANISMS_MAX];  // In order of preference.
    uint8_t mechanisms_count;                             // 0: the default.

    char *cacertfile, *certfile, *keyfile, *key_password;
    char *server_name;  // Sent as SNI and checked against the certificate, in place of `host`.
    bool is_verified, sends_server_name;
    uint8_t tls_versions;  // Bits. 0: the URI names none, so both may be used.
    bool has_depth;
    uint32_t depth;  // The most intermediate certificates.

    char *hostname;           // AMQP 1.0: for the open frame.
    int64_t idle_timeout_ms;  // AMQP 1.0. -1: the default.
};

// Returns false, and appends the reason to `why`, if the URI is not valid. There is nothing to free then.
MUST_USE bool link_uri_parse(struct span text, struct link_uri *out, struct buf *why);
void link_uri_deinit(struct link_uri *uri);
// Appends the URI of a vhost of this cluster.
void link_uri_put_local(struct buf *to, struct span vhost);
// Appends what may be shown of any text, valid or not.
void link_uri_put_shown(struct buf *to, struct span text);

static inline struct span link_uri_vhost(const struct link_uri *uri)
{
    return span_str(uri->vhost ? uri->vhost : "/");
}
// Only an administrator may define a link with such a URI, because the files are the node's.
static inline bool link_uri_names_files(const struct link_uri *uri)
{
    return uri->cacertfile || uri->certfile || uri->keyfile;
}
