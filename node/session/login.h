// SPDX-License-Identifier: Apache-2.0
// Logging in, for every protocol: the SASL mechanisms PLAIN (RFC 4616), AMQPLAIN, ANONYMOUS and EXTERNAL, and
// plain passwords for HTTP. The log says why a login failed; the client only learns that it did.
//
// Thread: the worker that owns the broker.
#pragma once
#include "node/base/buf.h"
#include "node/broker/users.h"

enum login_mechanism { LOGIN_AMQPLAIN, LOGIN_ANONYMOUS, LOGIN_EXTERNAL, LOGIN_PLAIN, LOGIN_MECHANISMS };

// Strings are borrowed for as long as the configuration is used.
struct login_config {
    uint32_t mechanisms;  // Bit n enables enum login_mechanism n; 0: all but EXTERNAL.
    const char *anonymous_user, *anonymous_pass;  // The login that ANONYMOUS stands for; NULL turns it off.
    const char *const *loopback_users;            // These users may log in from a loopback address only.
    uint32_t loopback_users_count;
};

// Where a login comes from.
struct login_origin {
    const char *connection;  // Names the connection in the log.
    bool is_loopback;        // The client's address is a loopback address.
    struct span identity;    // The user name in the client's verified TLS certificate; empty without one.
};

enum login_result {
    LOGIN_OK,
    LOGIN_REFUSED,            // Unknown user, wrong password or no usable certificate.
    LOGIN_OTHER_USER,         // session_login only: the session is logged in as another user.
    LOGIN_REFUSED_REMOTE,     // The credentials are right, but the user is a loopback user.
    LOGIN_MALFORMED,          // The response does not have the mechanism's format.
    LOGIN_UNKNOWN_MECHANISM,  // The mechanism does not exist or is not offered.
};

const char *login_mechanism_name(enum login_mechanism m);
// Returns false if `name` is no mechanism.
bool login_mechanism_find(struct span name, enum login_mechanism *out);
// Whether a client from `origin` may use the mechanism. EXTERNAL needs a certificate.
bool login_offers(const struct login_config *config, const struct login_origin *origin,
                  enum login_mechanism m);

// Both fill in `user` on LOGIN_OK and log the reason for any other result.
MUST_USE enum login_result login_sasl(struct broker *b, const struct login_config *config,
                                      const struct login_origin *origin, struct span mechanism,
                                      struct span response, struct broker_user *user);
MUST_USE enum login_result login_password(struct broker *b, const struct login_config *config,
                                          const struct login_origin *origin, struct span name,
                                          struct span password, struct broker_user *user);
