// SPDX-License-Identifier: Apache-2.0
// Texts with ${variables}. A value is escaped for the place where the text is used, and is never searched for
// further variables. Any thread.
#pragma once
#include "node/base/buf.h"

// Each stage of a connection knows the variables of the stages before it.
enum ldap_variable {
    VARIABLE_USERNAME,
    VARIABLE_AD_DOMAIN,
    VARIABLE_AD_USER,
    VARIABLE_USER_DN,
    VARIABLE_VHOST,
    VARIABLE_CLIENT_ID,
    VARIABLE_RESOURCE,
    VARIABLE_NAME,
    VARIABLE_PERMISSION,
    VARIABLE_ROUTING_KEY,
    LDAP_VARIABLES
};

// A variable whose `ptr` is NULL has no value, and stays in a text as it is written.
struct ldap_values {
    struct span of[LDAP_VARIABLES];
};
// Sets the user's name, and its two parts if it has the form DOMAIN\user.
void ldap_values_init(struct ldap_values *v, struct span username);
// Returns LDAP_VARIABLES for an unknown name.
enum ldap_variable ldap_variable_find(struct span name);

enum ldap_place {
    PLACE_TEXT,
    PLACE_DN,  // Escapes as RFC 4514 says, except for ${user_dn} and in a text without '=', which is no DN.
    PLACE_REGEX
};
// Appends the text and a NUL, which out->len does not count.
void ldap_template_fill(const char *text, enum ldap_place place, const struct ldap_values *v,
                        struct buf *out);
// Returns the first ${variable} that is unknown or comes after `last`, or an empty span.
struct span ldap_template_check(const char *text, enum ldap_variable last);

// Appends "(attribute=value)", with the value escaped as RFC 4515 says, and a NUL as above.
void ldap_filter_equal(struct buf *out, const char *attribute, struct span value);
bool ldap_is_attribute(const char *name);
