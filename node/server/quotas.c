// SPDX-License-Identifier: Apache-2.0
// Connects node/quota to the node's workers, its view of the other nodes, and its events.
#include "node/quota/quotas.h"
#include "node/event/events.h"
#include "node/server/node.h"

static bool is_alive(void *ctx, uint32_t node_id)
{
    const struct node *n = ctx;
    return host_node_is_alive(n->workers[0].host, node_id);
}

static void announce(void *ctx, const char *vhost, enum quota_key key, bool is_over)
{
    const struct node *n = ctx;
    events_quota_changed(n->workers[0].sessions, vhost, quota_key_name(key), is_over);
}

struct quota_service *node_quota_service_create(struct node *n)
{
    return quota_service_create(&(struct quota_service_config){.workers = n->workers_count,
                                                               .post = node_post,
                                                               .is_alive = is_alive,
                                                               .announce = announce,
                                                               .ctx = n});
}
