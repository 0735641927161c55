// SPDX-License-Identifier: Apache-2.0
// Tells each session with consumers which of them, if any, is the queue's single active consumer.
//
// A session is told when that changes, when it has a new consumer, and after every attach, so a lost notice
// is made up for.
#include "node/queue/leader/queue_leader.h"

void queue_activity_tell(struct queue_server *v)
{
    const struct queue_fsm *f = queue_replica_state(v->replica);
    if (!f->settings.is_single_active || !v->fsm || list_is_empty(&v->fsm->consumers)) {
        return;
    }
    const struct queue_fsm_consumer *active = f->busy->active;
    const uint32_t id = active && active->session == v->fsm ? active->id : 0;
    const uint32_t newest = list_entry(v->fsm->consumers.prev, struct queue_fsm_consumer, in_session)->id;
    if (id == v->told_active && newest == v->told_newest) {
        return;
    }
    v->told_active = id;
    v->told_newest = newest;
    if (v->local) {
        queue_client_active(v->local, v->attach, id);
        return;
    }
    const size_t at = queue_lane_begin(v->lane, QUEUE_ITEM_ACTIVE, v->replica->group, v->id, v->attach);
    buf_u32(&v->lane->out, id);
    queue_lane_end(v->lane, at);
}

void queue_activity_note(struct queue_replica *r)
{
    const struct queue_fsm *f = queue_replica_state(r);
    if (!f->settings.is_single_active || !f->busy) {
        return;
    }
    struct queue_serving *serving = r->leading->serving;
    const struct queue_fsm_session *sessions[] = {queue_fsm_session_find(f, serving->active_session),
                                                  f->busy->active ? f->busy->active->session : NULL};
    serving->active_session = sessions[1] ? sessions[1]->id : (struct queue_session_id){0};
    for (size_t i = 0; i < 2; i++) {
        if (sessions[i] && sessions[i]->user) {
            queue_activity_tell(sessions[i]->user);
        }
    }
}

void queue_client_active(struct queue_session *s, uint32_t attach, uint32_t consumer)
{
    if (attach != s->attach || s->state != SESSION_ATTACHED || !s->cb->activity) {
        return;
    }
    const struct queue_client_consumer *c;
    for (uint32_t pos = 0; !s->is_closing && (c = map_next(&s->consumers, &pos, NULL, NULL));) {
        if (c->id != 0 && c->is_ready && !c->is_cancelling) {
            s->cb->activity(s->head.ctx, s, c->id, c->id == consumer);
        }
    }
}
