// SPDX-License-Identifier: Apache-2.0
// A walk (walk.h) is a stage and up to three nested map cursors. A cursor closes when its map is freed, which
// is how the walk learns that its vhost or exchange has gone.
#include "node/broker/walk.h"
#include "node/base/map_cursor.h"
#include "node/broker/internal.h"
#include <stdlib.h>

enum { STEPS_PER_TURN = 1024 };

enum stage {
    STAGE_USERS,
    STAGE_VHOST,
    STAGE_PERMISSIONS,
    STAGE_TOPIC_PERMISSIONS,
    STAGE_POLICIES,
    STAGE_OPERATOR_POLICIES,
    STAGE_EXCHANGES,
    STAGE_QUEUES,
    STAGE_DEFAULT_BINDINGS,
    STAGE_BINDINGS,
    STAGE_VHOST_END,
};

struct broker_walk {
    struct broker_visitor visitor;
    void *ctx;
    enum stage stage;
    struct map_cursor vhosts, objects, bindings;
    struct broker_vhost *vhost;
    struct map_cursor in_vhost;  // It is never advanced, and stays open as long as `vhost` exists.
    // The names of the policies when their stage began, each with a NUL. A change moves a policy in the
    // ranking, so no position there is safe to continue from.
    struct buf policy_names;
    size_t policy_at;
};

struct broker_walk *broker_walk_create(struct broker *b, const struct broker_visitor *visitor, void *ctx)
{
    struct broker_walk *w = mem_alloc(sizeof(*w));
    *w = (struct broker_walk){.visitor = *visitor, .ctx = ctx};
    map_cursor_open(&w->vhosts, &b->vhosts);
    if (visitor->user) {
        map_cursor_open(&w->objects, &b->users);
    }
    return w;
}

void broker_walk_destroy(struct broker_walk *w)
{
    if (!w) {
        return;
    }
    map_cursor_close(&w->vhosts);
    map_cursor_close(&w->objects);
    map_cursor_close(&w->bindings);
    map_cursor_close(&w->in_vhost);
    buf_deinit(&w->policy_names);
    free(w);
}

static bool wants_bindings_of(struct broker_walk *w, const struct exchange *x)
{
    return w->visitor.binding && (!w->visitor.source || w->visitor.source(w->ctx, &x->pub));
}

static void note_policy(void *ctx, const struct broker_policy *p)
{
    buf_bytes(ctx, p->name, strlen(p->name) + 1);
}

static void begin_stage(struct broker_walk *w, enum stage stage)
{
    const struct broker_visitor *f = &w->visitor;
    struct broker_vhost *v = w->vhost;
    w->stage = stage;
    w->policy_names.len = w->policy_at = 0;
    if (stage == STAGE_PERMISSIONS && f->permission) {
        map_cursor_open(&w->objects, &v->permissions);
    } else if (stage == STAGE_TOPIC_PERMISSIONS && f->topic_permission) {
        map_cursor_open(&w->objects, &v->topic_permissions);
    } else if ((stage == STAGE_POLICIES && f->policy) ||
               (stage == STAGE_OPERATOR_POLICIES && f->operator_policy)) {
        broker_policy_each(v, stage == STAGE_OPERATOR_POLICIES, note_policy, &w->policy_names);
    } else if (stage == STAGE_EXCHANGES && f->exchange) {
        f->exchange(w->ctx, &v->default_exchange->pub);
        map_cursor_open(&w->objects, &v->exchanges);
    } else if ((stage == STAGE_QUEUES && f->queue) ||
               (stage == STAGE_DEFAULT_BINDINGS && wants_bindings_of(w, v->default_exchange))) {
        map_cursor_open(&w->objects, &v->queues);
    } else if (stage == STAGE_BINDINGS && f->binding) {
        map_cursor_open(&w->objects, &v->exchanges);
    }
}

static bool visit_policy(struct broker_walk *w, bool is_operator)
{
    if (w->policy_at == w->policy_names.len) {
        return false;
    }
    const struct span name = span_str((const char *)w->policy_names.ptr + w->policy_at);
    w->policy_at += name.len + 1;
    const struct broker_policy *p = broker_policy_find(w->vhost, name, is_operator);
    if (p) {
        (is_operator ? w->visitor.operator_policy : w->visitor.policy)(w->ctx, p);
    }
    return true;
}

static bool visit_binding(struct broker_walk *w)
{
    struct broker_binding b;
    if (broker_binding_next(&w->bindings, &b)) {
        w->visitor.binding(w->ctx, &b);
        return true;
    }
    const struct exchange *x = map_cursor_next(&w->objects);
    if (x && wants_bindings_of(w, x)) {
        map_cursor_open(&w->bindings, &x->by_leaf);
    }
    return x != NULL;
}

static void visit_object(struct broker_walk *w, const void *object)
{
    const struct broker_visitor *f = &w->visitor;
    if (w->stage == STAGE_USERS) {
        f->user(w->ctx,
                object);  // Its struct begins with the public part, as those of exchanges and queues do.
    } else if (w->stage == STAGE_EXCHANGES) {
        f->exchange(w->ctx, object);
    } else if (w->stage == STAGE_QUEUES) {
        f->queue(w->ctx, object);
    } else if (w->stage == STAGE_DEFAULT_BINDINGS) {
        const struct span name = ((const struct broker_queue *)object)->name;
        f->binding(w->ctx, &(struct broker_binding){
                               .source = span_str(""), .destination = name, .key = name, .to_queue = true});
    } else {
        const struct broker_permission p = permission_describe(w->vhost, object);
        (w->stage == STAGE_PERMISSIONS ? f->permission : f->topic_permission)(w->ctx, &p);
    }
}

// Returns false if the stage has nothing left.
static bool visit_next(struct broker_walk *w)
{
    if (w->stage == STAGE_POLICIES || w->stage == STAGE_OPERATOR_POLICIES) {
        return visit_policy(w, w->stage == STAGE_OPERATOR_POLICIES);
    }
    if (w->stage == STAGE_BINDINGS) {
        return visit_binding(w);
    }
    const void *object = map_cursor_next(&w->objects);
    if (object) {
        visit_object(w, object);
    }
    return object != NULL;
}

static bool enter_next_vhost(struct broker_walk *w)
{
    struct broker_vhost *v = w->vhost = map_cursor_next(&w->vhosts);
    if (v && (!w->visitor.vhost || w->visitor.vhost(w->ctx, v, span_str(v->name)))) {
        map_cursor_open(&w->in_vhost, &v->queues);
        begin_stage(w, STAGE_PERMISSIONS);
    }
    return v != NULL;
}

bool broker_walk_step(struct broker_walk *w)
{
    if (w->stage == STAGE_VHOST) {
        return enter_next_vhost(w);
    }
    if (w->stage != STAGE_USERS && !w->in_vhost.map) {
        w->stage = STAGE_VHOST;
    } else if (w->stage == STAGE_VHOST_END) {
        if (w->visitor.vhost_end) {
            w->visitor.vhost_end(w->ctx, w->vhost, span_str(w->vhost->name));
        }
        w->stage = STAGE_VHOST;
    } else if (!visit_next(w)) {
        begin_stage(w, w->stage + 1);
    }
    return true;
}

void broker_walk_turn(struct broker_walk **w)
{
    for (uint32_t i = 0; *w && i < STEPS_PER_TURN; i++) {
        if (!broker_walk_step(*w)) {
            broker_walk_destroy(*w);
            *w = NULL;
        }
    }
}
