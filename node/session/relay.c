// SPDX-License-Identifier: Apache-2.0
#include "node/session/service.h"

void session_relay_set(struct session_service *s, const struct session_relay *relay)
{
    assert(!s->relay.published);
    s->relay = *relay;
}

// A worker that has no relay yet cannot tell.
bool session_relay_is_in_doubt(const struct session_service *s, const uint64_t fingerprint[2])
{
    return !s->relay.is_in_doubt || s->relay.is_in_doubt(s->relay.ctx, fingerprint);
}

bool session_relay_send(struct session_service *s, uint32_t node, uint32_t worker,
                        const Cluster__CourierHead *head, struct buf *payload)
{
    return courier_send(s, node, worker, head, payload);
}
