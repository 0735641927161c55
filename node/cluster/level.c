// SPDX-License-Identifier: Apache-2.0
// The cluster's level (base/level.h) is raised, and this node follows it.
//
// The leader of the metadata group proposes its program's level once every member is there and says in its hello that it
// knows it, unless an operator holds the level (broker/level_hold.h). A new cluster gets it with its founding record.
// Until then all work by the old rules, and any node may go back to the old program. A node that has seen the
// command keeps older programs out: of the cluster by its hello, which offers no protocol below the level, and of its data
// directory by the identity file, whose version the level is.
#include "consensus/store/catch_up.h"
#include "node/base/feature.h"
#include "node/base/log.h"
#include "node/base/retry.h"
#include "node/broker/policies/level_hold.h"
#include "node/cluster/cluster.h"

enum { RAISE_MS = 5000 };

struct census {
    uint32_t members;  // This node too.
    uint32_t ready;    // Of those: there, and know the level.
    bool has_older;    // Somebody is there who does not, and may be about to join.
};

static void count_member(void *ctx, const struct broker_node *b)
{
    (void)b;
    ((struct census *)ctx)->members++;
}

static void count_peer(void *ctx, const struct peer_info *p)
{
    struct census *c = ctx;
    if (p->verdict == NODE_ALIVE && p->hello) {
        const bool is_older = p->hello->protocol_max < CLUSTER_LEVEL_OWN;
        c->has_older |= is_older;
        c->ready += !is_older && p->node_id != 0;
    }
}

bool level_has_older_peer(struct cluster *n)
{
    struct census c = {0};
    peer_net_each(n->peers, count_peer, &c);
    return c.has_older;
}

static bool may_raise(struct cluster *n)
{
    struct consensus_status s;
    group_status(metastore_group(n->metastore), &s);
    if (s.role != ROLE_LEADER || !s.is_ready || metastore_seen(n->metastore, 0) < s.config->index) {
        return false;
    }
    struct census c = {.ready = 1};
    broker_node_each(n->broker, count_member, &c);
    peer_net_each(n->peers, count_peer, &c);
    return c.ready == c.members && !c.has_older;
}

static void on_raised(void *ctx, const struct meta_result *r)
{
    (void)r;  // If it was not, it is proposed again.
    ((struct cluster *)ctx)->level.is_busy = false;
}

static void raise_level(struct cluster *n)
{
    struct meta_command c;
    meta_command_init(&c);
    broker_level_hold_require(n->broker, &c);
    meta_raise_level(&c, CLUSTER_LEVEL_OWN);
    n->level.is_busy = true;
    metastore_submit(n->metastore, 0, &c, RAISE_MS, on_raised, n);
    meta_command_deinit(&c);
}

static void save_run(struct job *job)
{
    struct cluster *n = container_of(job, struct cluster, level.job);
    n->level.rc = identity_write(n->disk, &n->level.saved);
}

static void save_done(struct job *job)
{
    struct cluster *n = container_of(job, struct cluster, level.job);
    n->level.is_busy = false;
    if (n->level.rc != RC_OK) {
        log_warning("the cluster's level was not written to the identity file: %s; the next start does it",
                    rc_text(n->level.rc));
        return;
    }
    // Only now does the identity file keep older programs out.
    if (feature_is_enabled(FEATURE_SEGMENTS_IN_PLACE, n->level.saved.level)) {
        store_keep_in_place(n->store);
    }
    if (feature_is_enabled(FEATURE_SNAPSHOT_OFFERS, n->level.saved.level)) {
        store_enable_offers(n->store);
    }
    if (feature_is_enabled(FEATURE_REPLACED_ENTRIES, n->level.saved.level)) {
        store_record_replaced(n->store);
    }
}

static void follow(struct cluster *n, uint32_t level)
{
    log_notice("the cluster is at level %u: programs that do not know it can no longer run its nodes", level);
    n->identity.level = level;
    member_introduce(n);
    n->level = (struct level){.is_busy = true, .job = {.run = save_run, .done = save_done}, .saved = n->identity};
    exec_submit(n->hooks.disk_thread(n->hooks.ctx), &n->level.job);
}

uint64_t level_turn(struct cluster *n, uint64_t now)
{
    const uint32_t level = metastore_level(n->metastore, 0);
    if (n->level.is_busy || level == 0 || !metastore_group(n->metastore)) {
        return UINT64_MAX;  // The end of each wakes the worker.
    }
    if (level > n->identity.level) {
        follow(n, level);
    } else if (level < CLUSTER_LEVEL_OWN && !broker_level_is_held(n->broker) && now >= n->level.at_ns && may_raise(n)) {
        n->level.at_ns = now + retry_longest_ns(RETRY_SOON);
        raise_level(n);
    }
    return level < CLUSTER_LEVEL_OWN && !broker_level_is_held(n->broker) ? now + retry_longest_ns(RETRY_SOON) : UINT64_MAX;
}
