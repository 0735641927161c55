// SPDX-License-Identifier: Apache-2.0
// Upstreams, sets of upstreams, and the links that a policy makes of them (docs/reference/federation.md).
//
// The definition of a federation link is the value of its upstream, with the keys that a set overrides, and
// with the name of the policy under "policy". If another user's set widens what the upstream gives access to,
// "widened-by" has that user's name, or null for a user of an external back end. Thread: the worker's.
#pragma once
#include "node/broker/policies/policies.h"
#include "node/link/federation/federation.h"

enum { UPSTREAM_URIS_MAX = 32 };
enum upstream_ack_mode { UPSTREAM_ON_CONFIRM, UPSTREAM_ON_PUBLISH, UPSTREAM_NO_ACK };

// A definition, with its defaults. It points into the definition and the link's name.
struct upstream {
    struct span uris[UPSTREAM_URIS_MAX];
    uint32_t uris_count;
    const char *policy;
    struct span source;        // The upstream exchange or queue.
    struct span consumer_tag;  // Empty for the default.
    uint16_t prefetch;         // Never 0.
    enum upstream_ack_mode ack_mode;
    bool trusts_user_id;
    // The rest is for exchanges.
    int64_t max_hops;
    int64_t expires_ms, message_ttl_ms;  // Negative: not set.
    struct span queue_type;
    bool is_type_implied;  // The definition names none.
    bool keeps_buffer;
};
// `source_key` is "exchange" or "queue", here and below.
void upstream_read(const json_t *definition, const struct link_name *id, const char *source_key,
                   struct upstream *out);

// A link has the access of the user who defined its upstream, so others must not point it elsewhere.
bool upstream_is_misused(struct broker *b, const json_t *definition);

// Names the links that a policy, which may be NULL, gives to the exchange or queue of this name.
void upstream_each_link(struct broker_vhost *v, const struct broker_policy *policy, struct span name,
                        const char *source_key, link_name_fn *each, void *ctx);
// The plan of such a link. Returns false if the policy does not give the object that link.
bool upstream_plan(struct broker_vhost *v, const struct broker_policy *policy, const struct link_name *id,
                   const char *source_key, struct link_plan *out);
bool upstream_any_in(const struct broker_vhost *v);

// For struct link_kind.
uint64_t upstream_reconnect_delay_ms(const json_t *definition);
bool upstream_continues(const json_t *before, const json_t *after);
