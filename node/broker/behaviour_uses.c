// SPDX-License-Identifier: Apache-2.0
// The clients of a vhost that have relied on a behaviour of RabbitMQ 3 since this node started
// (compatibility.h).
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/broker/compatibility_parts.h"

// For each behaviour of a vhost. Further clients share one entry, so that no behaviour goes unreported.
enum { CLIENTS_MAX = 20 };

const struct behaviour_use *broker_use_at(const struct broker_vhost *v, size_t position)
{
    const struct behaviour_use *uses = (const void *)v->behaviour_uses.ptr;
    return position < v->behaviour_uses.len / sizeof(*uses) ? &uses[position] : NULL;
}

static void record(struct broker_vhost *v, struct behaviour_use use)
{
    struct behaviour_use *uses = (void *)v->behaviour_uses.ptr;
    uint32_t clients = 0;
    for (size_t i = 0; i < v->behaviour_uses.len / sizeof(use); i++) {
        if (uses[i].behaviour != use.behaviour) {
            continue;
        }
        if (memcmp(&uses[i].client, &use.client, sizeof(use.client)) == 0) {
            use.first_ms = uses[i].first_ms;
            uses[i] = use;
            return;
        }
        if (++clients == CLIENTS_MAX) {
            use.client = (struct behaviour_client){0};
        }
    }
    assert(clients <= CLIENTS_MAX);
    buf_bytes(&v->behaviour_uses, &use, sizeof(use));
}

void broker_note_use(struct broker_vhost *v, const struct behaviour_use *use)
{
    const uint32_t bit = 1u << use->behaviour;
    if (v->broker->config.configured_behaviours & bit) {
        return;
    }
    if (broker_vhost_behaves(v, use->behaviour)) {
        record(v, *use);
    } else if (behaviour_is_silent(use->behaviour) && !(v->logged_behaviours & bit)) {
        v->logged_behaviours |= bit;
        log_notice(
            "user '%s' at %s has met a difference from RabbitMQ 3 in vhost '%s' (%s): by default, %s. If the "
            "application was written for 3, use update_vhost_metadata --compatibility 3, or set "
            "warren.compatibility = 3",
            escape_name(span_str(use->client.user)).text, use->client.host,
            escape_name(span_str(v->name)).text, behaviour_name(use->behaviour),
            behaviour_under_4(use->behaviour));
    }
}
