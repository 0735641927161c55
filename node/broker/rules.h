// SPDX-License-Identifier: Apache-2.0
// What the configuration says about new objects (node/config/rules.h): limits of the whole cluster, the rule
// for passwords, and the defaults of a new vhost. Each node enforces its own settings on what is asked of it.
// broker.h says on which thread these functions run.
#pragma once
#include "node/broker/broker.h"
#include <jansson.h>

struct node_config;

// rules_check.c; any thread. Checks the patterns, passwords and policies, which node/config cannot judge.
// Writes the first error to `error` and appends warnings, one per line.
MUST_USE enum rc broker_rules_check(const struct node_config *c, struct buf *warnings, struct buf *error);
// Returns false, and appends the reason to `why`, if a user may not be given this password.
MUST_USE bool broker_password_check(struct broker *b, struct span password, struct buf *why);
// The same if a policy or a global parameter is larger than the configuration allows.
MUST_USE bool broker_policy_size_check(const struct broker *b, const char *name, const json_t *definition,
                                       struct buf *why);
MUST_USE bool broker_parameter_size_check(const struct broker *b, const char *name, const json_t *value,
                                          struct buf *why);
// exchange_ops.c. The same if a new exchange of this type needs a plugin that is disabled.
MUST_USE bool broker_exchange_type_is_enabled(const struct broker *b, struct span type, struct buf *why);

// ---- limits.c ----

enum broker_counted { COUNTED_VHOSTS, COUNTED_EXCHANGES, COUNTED_QUEUES, COUNTED_KINDS };
enum { VHOST_FIRST_EXCHANGES = 7 };  // The default exchange and those whose names start with "amq.".

// How many more the cluster may get. INT64_MAX if there is no limit; negative if it is above its limit.
int64_t broker_room(struct broker *b, enum broker_counted kind);
// Appends that the limit is reached, in RabbitMQ's words.
void broker_explain_limit(const struct broker *b, enum broker_counted kind, struct buf *why);

// ---- vhost_defaults.c ----

// The max-queues with which a vhost of this name would start, or BROKER_NO_LIMIT.
int64_t broker_default_max_queues(struct broker *b, struct span vhost);
// Tells of each user that would get permissions in it, and would be created if it is missing.
void broker_default_user_each(struct broker *b, struct span vhost, void (*each)(void *ctx, const char *user),
                              void *ctx);
