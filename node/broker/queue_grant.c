// SPDX-License-Identifier: Apache-2.0
// A member that does not vote yet is recorded as joining, which is how listings and the checks before
// stopping or forgetting a node recognize it.
#include "node/broker/queue_grant.h"
#include "node/broker/queue_parts.h"

static void granted(struct op *op, const struct meta_result *r)
{
    if (r->rc == RC_OK) {
        op_ok(op);
    } else {
        op_refuse(op, r->rc, 406, "the queue's record was not changed: %s", rc_text(r->rc));
    }
}

static void add_put(struct meta_command *c, const struct queue *q, const struct queue_record *record)
{
    const struct queue_target *target = record->target;
    Warren__QueueMember members[LIMIT_VOTERS];
    bool is_announcing = false;
    for (uint32_t i = 0; i < target->members_count; i++) {
        members[i] = (Warren__QueueMember)WARREN__QUEUE_MEMBER__INIT;
        members[i].replica_id = target->members[i].replica_id;
        members[i].node_id = target->members[i].node_id;
        members[i].is_joining = members[i].is_filling = !target->members[i].is_voter;
        is_announcing |= members[i].replica_id == 0;
    }
    Warren__QueueEpoch epoch = WARREN__QUEUE_EPOCH__INIT;
    epoch.epoch = record->epoch.epoch;
    epoch.leader_node = record->epoch.leader_node;
    epoch.leader_incarnation = record->epoch.leader_incarnation;
    epoch.preferred_node = record->epoch.preferred_node;
    epoch.is_forced = record->epoch.is_forced;

    struct queue_target founding;
    struct buf payload = {0};
    queue_founding(q, &founding);
    queue_record_encode(q, &founding, members, target->members_count, &epoch, is_announcing, &payload);
    const struct meta_path path = path_queue(record->vhost, record->name);
    meta_put(c, &path, buf_span(&payload), META_IF_VERSION, record->version);
    if (is_announcing) {
        meta_allocate_ids(c, (uint32_t)payload.len - 8, 1);
    }
    buf_deinit(&payload);
}

void broker_queue_grant(struct broker *b, const struct queue_record *record, broker_done_fn *done, void *ctx)
{
    struct broker_vhost *v = broker_vhost_find(b, record->vhost);
    const struct queue *q = v != NULL ? vhost_queue(v, record->name) : NULL;
    struct op *op = op_create(b, v, span_of(NULL, 0), done, ctx);
    if (q == NULL || q->pub.target->group != record->target->group) {
        op_refuse(op, RC_NOT_FOUND, 404, "the queue no longer exists");
        return;
    }
    struct meta_command c;
    meta_command_init(&c);
    add_put(&c, q, record);
    op->committed = granted;
    op_submit(op, &c);
}

struct queue_epoch queue_epoch_of(const Warren__QueueRecord *r)
{
    const Warren__QueueEpoch *e = r->epoch;
    return e == NULL ? (struct queue_epoch){0}
                     : (struct queue_epoch){.epoch = e->epoch,
                                            .leader_incarnation = e->leader_incarnation,
                                            .leader_node = e->leader_node,
                                            .preferred_node = e->preferred_node,
                                            .is_forced = e->is_forced};
}
