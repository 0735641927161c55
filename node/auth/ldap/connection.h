// SPDX-License-Identifier: Apache-2.0
// One connection to an LDAP server. Its calls block until the deadline at most, except for the lookup of a
// host name. Thread: the one of the pool that owns it.
#pragma once
#include "node/auth/backend.h"
#include "node/auth/ldap/settings.h"
#include "node/net/tls.h"

// What all connections share.
struct ldap_client {
    const struct ldap_settings *settings;
    const struct clock *clock;
    struct tls_context *tls;  // NULL without TLS.
};
// Loads libldap and the certificates. It runs once, before any connection is made.
MUST_USE bool ldap_client_init(struct ldap_client *client, const struct auth_setup *setup, struct buf *error);

struct ldap_connection {
    const struct ldap_client *client;
    struct ldap *handle;  // NULL while it is closed.
    struct transport transport;
    const char *host;
    const struct ldap_account *account;  // Whom it is bound as. NULL for a user, or after a failed bind.

    // The owner sets both for each request. The second replaces the first once the server has answered.
    uint64_t deadline_ns, final_deadline_ns;
    size_t bytes_left;  // That the current answer may still have.
    bool is_lost;       // It must be closed, and another connection may do better.
    bool has_timed_out;
    char error[AUTH_REASON_BYTES];  // Of the last call that failed.
};

MUST_USE bool ldap_connection_open(struct ldap_connection *c, const char *host);
void ldap_connection_close(struct ldap_connection *c);  // Also after a failed open.
// TRUTH_NO means that the server does not accept these credentials. An empty password is never sent.
enum ldap_truth ldap_connection_bind_user(struct ldap_connection *c, const char *name, struct span password);
// Does nothing if it is bound as that account already.
MUST_USE bool ldap_connection_bind_account(struct ldap_connection *c, const struct ldap_account *account);
// As ldap_directory.search.
enum ldap_truth ldap_connection_search(struct ldap_connection *c, const struct ldap_search *search,
                                       struct ldap_results *out);
