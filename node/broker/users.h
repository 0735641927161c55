// SPDX-License-Identifier: Apache-2.0
// Users, their passwords and their permissions.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"

// Checks a password against the salted hash (operator-plane §6.1). Copied fields into *out.
struct broker_user {
    char name[256];
    bool is_impersonator;
};
MUST_USE bool broker_authenticate(struct broker *b, struct span user, struct span password,
                                  struct broker_user *out);
void broker_user_each(struct broker *b, void (*each)(void *ctx, struct span name, bool is_administrator),
                      void *ctx);
void broker_permission_each(struct broker_vhost *v,
                            void (*each)(void *ctx, struct span user, const char *const patterns[3]),
                            void *ctx);
bool broker_user_exists(struct broker *b, struct span user);
bool broker_may_enter(struct broker *b, struct span user, struct broker_vhost *v);  // Has permissions there.
enum broker_access { ACCESS_CONFIGURE, ACCESS_WRITE, ACCESS_READ };
// PCRE2 patterns, compiled once and cached per (user, vhost). `name` of the default exchange is
// "amq.default".
MUST_USE bool broker_allowed(struct broker *b, struct span user, struct broker_vhost *v,
                             enum broker_access access, struct span name);

void broker_user_put(struct broker *b, struct span name, struct span password, bool must_exist,
                     bool must_be_new, broker_done_fn *done, void *ctx);
void broker_user_delete(struct broker *b, struct span name, broker_done_fn *done, void *ctx);
void broker_permissions_put(struct broker *b, struct span user, struct span vhost, struct span configure,
                            struct span write, struct span read, broker_done_fn *done, void *ctx);
