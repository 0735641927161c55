// SPDX-License-Identifier: Apache-2.0
#include "node/broker/queue_draft.h"
#include "node/base/reply_code.h"
#include "node/broker/queue_parts.h"
#include "node/broker/record.h"
#include "node/broker/standby_records.h"

void draft_init(struct draft *d, const struct queue *q)
{
    *d = (struct draft){
        .count = q->pub.target->members_count, .plan = queue_plan_of(q), .version = q->version};
    for (uint32_t i = 0; i < d->count; i++) {
        Warren__QueueMember *m = &d->members[i];
        warren__queue_member__init(m);
        m->replica_id = q->pub.target->members[i].replica_id;
        m->node_id = q->pub.target->members[i].node_id;
        m->is_joining = q->pub.joining >> i & 1;
        m->is_filling = q->pub.filling >> i & 1;
        m->is_non_voter = q->pub.non_voters >> i & 1;
        m->is_lost = q->pub.lost >> i & 1;
        m->is_vacant = q->pub.vacant >> i & 1;
        m->is_successor = q->pub.successors >> i & 1;
    }
}

void draft_drop(struct draft *d, uint32_t at)
{
    d->count--;
    memmove(&d->members[at], &d->members[at + 1], (d->count - at) * sizeof(d->members[0]));
}

void draft_note_removal(struct draft *d, uint32_t node_id)
{
    if (node_id != d->plan.move.from) {
        d->plan.default_size = 0;
    }
}

void draft_announce(struct draft *d, uint32_t at, uint32_t node_id, bool is_non_voter)
{
    assert(at < LIMIT_VOTERS && at <= d->count);
    const bool is_successor = at < d->count;
    d->count += at == d->count;
    warren__queue_member__init(&d->members[at]);
    d->members[at].is_successor = is_successor;
    d->members[at].node_id = node_id;
    d->members[at].is_joining = true;
    d->members[at].is_filling = !is_non_voter;
    d->members[at].is_non_voter = is_non_voter;
    d->is_announcing = true;
}

// The metadata here may be too old to show that a new member's node is being decommissioned.
static void require_same_placement(const struct queue *q, const struct draft *d, struct meta_command *m)
{
    struct broker *b = q->vhost->broker;
    for (uint32_t i = 0; i < d->count; i++) {
        const struct broker_node *node = broker_node_by_id(b, d->members[i].node_id);
        if (d->members[i].replica_id == 0 && node != NULL) {
            const struct meta_path path = path_placement(node->name);
            const uint64_t version = record_version(b, &path);
            meta_require(m, &path, version != 0 ? META_IF_VERSION : META_IF_ABSENT, version);
        }
    }
}

void draft_command(const struct queue *q, struct draft *d, struct meta_command *m)
{
    struct queue_target founding;
    queue_founding(q, &founding);
    struct buf payload = {0};
    queue_record_encode(q, &founding, d->members, d->count, &d->plan, d->is_announcing, &payload);
    const struct meta_path path = path_queue(span_str(q->vhost->name), q->pub.name);
    meta_command_init(m);
    if (d->loses_data) {
        standby_note_loss(q->vhost, q->pub.name, m);
    }
    meta_put(m, &path, buf_span(&payload), META_IF_VERSION, d->version);
    if (d->is_announcing) {
        meta_allocate_ids(m, (uint32_t)payload.len - 8, 1);
        require_same_placement(q, d, m);
    }
    buf_deinit(&payload);
}

static void on_committed(struct op *op, const struct meta_result *r)
{
    if (r->rc == RC_OK) {
        op_ok(op);
    } else {
        op_refuse(op, r->rc, REPLY_PRECONDITION_FAILED, "the queue's record was not changed: %s",
                  rc_text(r->rc));
    }
}

void draft_submit(struct broker *b, const struct queue *q, struct draft *d, broker_done_fn *done, void *ctx)
{
    struct op *op = op_create(b, q->vhost, span_of(NULL, 0), done, ctx);
    struct meta_command m;
    draft_command(q, d, &m);
    op->committed = on_committed;
    op_submit(op, &m);
}
