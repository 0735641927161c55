// SPDX-License-Identifier: Apache-2.0
// A replica takes over in three steps: it elects itself, ends all sessions, and appends a configuration of
// itself alone. The configuration comes last in the log, so a restart that finds it has nothing to repeat.
#include "node/queue/queue_recovery.h"
#include "node/queue/leader/queue_leader.h"
#include "node/queue/queue_driver.h"

bool queue_replica_survey(struct queue_service *q, const struct queue_target *t, struct queue_survey *out)
{
    *out = (struct queue_survey){0};
    if (queue_type_traits(t->type)->has_driver) {
        const struct queue_drivers *drivers = (const struct queue_drivers *)(const void *)q;
        return drivers->driver[t->type]->survey(drivers->ctx[t->type], t->group, out);
    }
    const struct group *g = queue_replica_group(q, t->group);
    if (g == NULL) {
        return false;
    }
    struct consensus_status s;
    group_status(g, &s);
    *out = (struct queue_survey){.is_intact = !s.is_amnesiac,
                                 .is_leader = s.role == ROLE_LEADER,
                                 .last_term = group_last_term(g),
                                 .last_index = s.last,
                                 .config_index = s.config->index};
    for (uint32_t i = 0; i < s.config->count && out->voters_count < LIMIT_VOTERS; i++) {
        if (s.config->members[i].is_voter) {
            out->voters[out->voters_count++] = s.config->members[i].replica_id;
        }
    }
    return true;
}

// A session that attaches before this is applied has no effect, because its commands follow in the log.
void queue_recovery_end_sessions(struct queue_replica *r)
{
    const struct queue_busy *busy = queue_replica_state(r)->busy;
    r->must_end_sessions = false;
    if (busy == NULL) {
        return;
    }
    struct map nodes;
    map_init_u64(&nodes);
    list_each(item, &busy->sessions)
    {
        map_put(&nodes, list_entry(item, struct queue_fsm_session, link)->id.node, r);
    }
    uint64_t node, index;
    for (uint32_t pos = 0; map_next(&nodes, &pos, &node, NULL) != NULL;) {
        struct buf body = {0};
        buf_u32(&body, (uint32_t)node);
        buf_u64(&body, UINT64_MAX);
        r->must_end_sessions |=
            queue_lead_propose(r, QUEUE_COMMAND_NODE_DOWN, buf_span(&body), &index) != RC_OK;
        buf_deinit(&body);
    }
    map_deinit(&nodes);
}

void queue_replica_take_over(struct queue_service *q, uint64_t group)
{
    struct queue_replica *r = map_get(&q->replicas, group);
    if (r == NULL) {
        return;
    }
    const bool serves = queue_replica_serves(r);
    struct consensus_status s;
    group_status(r->handle, &s);
    if (!serves || s.config->count > 1) {
        r->must_end_sessions = true;
    } else if (r->must_end_sessions) {
        queue_recovery_end_sessions(r);
        return;
    }
    // Whatever the engine refuses now is asked for again.
    (void)!group_change_members(r->handle, &(struct member_change){.kind = MEMBER_TAKE_OVER});
}
