// SPDX-License-Identifier: Apache-2.0
// The keys that need CLUSTER_LEVEL_FIFTH, and the rules that they come to (policy.h).
#include "node/queue/policy/policy_keys.h"
#include "node/queue/policy/policy_rate.h"

const char *policy_argument_of_fifth_level(struct span arguments)
{
    struct table_value v;
    for (const struct policy_key *k = policy_keys; k->argument; k++) {
        if (k->is_of_fifth_level && table_find(arguments, k->argument, &v)) {
            return k->argument;
        }
    }
    return NULL;
}

const char *policy_key_of_fifth_level(struct span definition)
{
    struct table_value v;
    for (const struct policy_key *k = policy_keys; k->argument; k++) {
        if (k->is_of_fifth_level && table_find(definition, policy_key_name(k), &v)) {
            return policy_key_name(k);
        }
    }
    return NULL;
}

void policy_resolve_rules(const struct policy_sources *sources, struct queue_rules *out)
{
    *out = (struct queue_rules){0};
    if (queue_type_traits(sources->type)->has_driver) {
        return;
    }
    policy_rate_resolve(sources, out);
    policy_resolve_groups(sources, out);
}
