// SPDX-License-Identifier: Apache-2.0
// The keys under `auth_ldap.`.
#pragma once
#include "node/auth/ldap/query.h"
#include "node/config/key.h"

// Whom a connection is bound as for a search.
struct ldap_account {
    bool is_anonymous;
    char *user_dn, *password;  // Without these and `is_anonymous`, it is the user who logs in.
};

struct ldap_settings {
    struct config_list servers;
    bool has_no_servers;
    uint32_t port;
    bool uses_ssl, uses_starttls;
    struct config_tls tls;
    char *server_name;  // Checked and sent in place of a server's host. "none" sends no name.
    uint32_t timeout_ms, idle_timeout_ms, connections_max;
    int log_detail;  // 0 logs nothing.

    char *user_dn_pattern, *user_bind_pattern;
    char *lookup_attribute, *lookup_base, *group_base;  // Or NULL.
    struct ldap_account lookup, other;
    char *queries[LDAP_PURPOSES];
};

static inline bool ldap_account_is_user(const struct ldap_account *a)
{
    return !a->is_anonymous && !a->user_dn;
}

extern const struct config_section ldap_sections[];
extern const struct foreign_key ldap_foreign_keys[];
enum rc ldap_settings_derive(struct loader *l, void *settings);
