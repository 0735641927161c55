// SPDX-License-Identifier: Apache-2.0
// The permissions of one principal whose back end is asked about each use (node/broker/access/grants.h).
//
// A check looks for a decision. If there is none, the question is put and the check fails; the work is
// repeated when the answer has come. A permission is kept for at most its time to live. If it is used after
// about half of that time, it is renewed in the background, so a busy client never waits for it again. A
// refusal is kept only until the work has been repeated.
//
// One piece of work may need several answers, one after another, and must find them all at once in the end.
// So nothing that was decided during a run of waits is dropped before that run is over.
#include "node/auth/request.h"
#include "node/base/units.h"
#include <stdio.h>
#include <stdlib.h>

enum {
    DECISIONS_MAX = 4096,                    // Beyond this, the one that was used longest ago goes.
    DECISIONS_MIN = GRANTS_CHECKS_MAX + 28,  // The same limit while the worker's budget is spent.
    DECISION_OVERHEAD_BYTES = 80,            // In the map and the allocator.
    // So many requests may be under way, and others wait their turn. One client must not occupy all
    // connections to the back end.
    QUESTIONS_MAX = 16,
    RENEWALS_MAX = 8,
    NAME_BYTES_MAX = 1024,  // No object or key has a longer name, so none is asked about.
    AGINGS_PER_TTL = 4,
    RUN_GAP_MS = 100,   // A run of waits is over this long after its last answer.
    RUN_MAX_MS = 60000  // A client that never stops asking starts a new run after this long.
};

enum state { OPEN, ALLOWED, DENIED };

struct decision {
    struct decisions *owner;
    struct list link;     // In owner->open or owner->decided.
    struct list waiting;  // grants_wait.link
    struct auth_request request;
    enum state state;
    bool is_old;  // Its next use renews it.
    uint64_t decided_ns;
    char *reason;  // What the client may know about a refusal, or NULL.
    size_t key_len;
    uint8_t key[];
};

struct decisions {
    struct authority authority;
    struct list link;  // auth.authorities
    struct auth *auth;
    struct grants *grants;  // They own this struct.
    struct config_chain_part part;
    struct auth_subject subject;  // Its spans point into `text`.
    struct buf text;
    uint32_t limit_ms;  // For the next question, as in struct auth_query.

    struct map by_key;
    struct list open, decided;  // Both from the least to the most recent.
    uint32_t open_count, renewing_count, denied_count;
    struct decision *missed;  // The open one that a check has last failed for, or NULL.
    struct timer timer;
    uint64_t aging_ns;  // When permissions are next looked at; 0 while there is no decision.
    uint64_t run_began_ns, run_ends_ns;
    bool has_backlog;      // A question of this run had to wait its turn.
    uint64_t gives_up_ns;  // Until then such questions are refused, because one before them has failed.
    bool has_skipped_renewal;
    uint64_t charged;
    char refusal[AUTH_REASON_BYTES + 64];
};

static uint64_t now_of(const struct decisions *d)
{
    return clock_mono_ns(d->auth->config.clock);
}

static uint64_t ttl_ns_of(const struct decisions *d)
{
    return d->auth->config.node->config->permission_ttl_ms * NS_PER_MS;
}

static void charge(struct decisions *d, int64_t bytes)
{
    budget_set(d->auth->config.budget, BUDGET_ACCESS, &d->charged, d->charged + (uint64_t)bytes);
}

static int64_t bytes_of(const struct decision *e)
{
    return (int64_t)(sizeof(*e) + e->key_len + DECISION_OVERHEAD_BYTES + (e->reason ? strlen(e->reason) : 0));
}

static void wake(struct decision *e)
{
    struct decisions *d = e->owner;
    list_splice(&d->auth->woken, &e->waiting);
    d->missed = d->missed == e ? NULL : d->missed;
}

static void drop(struct decision *e)
{
    struct decisions *d = e->owner;
    d->open_count -= e->state == OPEN;
    d->denied_count -= e->state == DENIED;
    d->renewing_count -= e->state != OPEN && e->request.call;
    auth_request_cancel(&e->request);
    wake(e);
    map_remove_bytes(&d->by_key, span_of(e->key, e->key_len));
    list_remove(&e->link);
    charge(d, -bytes_of(e));
    free(e->reason);
    free(e);
}

// ---- aging ----

static bool is_in_run(const struct decisions *d, uint64_t now_ns)
{
    return d->open_count > 0 || now_ns < d->run_ends_ns;
}

static void set_timer(struct decisions *d, uint64_t now_ns)
{
    if (map_count(&d->by_key) == 0) {
        d->aging_ns = 0;
        timer_cancel(&d->auth->aging_timers, &d->timer);
        return;
    }
    d->aging_ns = d->aging_ns > 0 ? d->aging_ns : now_ns + ttl_ns_of(d) / AGINGS_PER_TTL;
    const uint64_t soon_ns = d->denied_count > 0 ? now_ns + RUN_GAP_MS * NS_PER_MS : UINT64_MAX;
    timer_set_if_earlier(&d->auth->aging_timers, &d->timer, soon_ns < d->aging_ns ? soon_ns : d->aging_ns);
}

static void on_timer(struct timer *t)
{
    struct decisions *d = container_of(t, struct decisions, timer);
    const uint64_t now_ns = now_of(d), ttl_ns = ttl_ns_of(d);
    const bool is_aging = now_ns >= d->aging_ns;
    list_each(item, &d->decided)
    {
        struct decision *e = list_entry(item, struct decision, link);
        const uint64_t age_ns = now_ns - e->decided_ns;
        const bool is_needed = is_in_run(d, now_ns) && e->decided_ns >= d->run_began_ns;
        const bool is_over = e->state == DENIED || (is_aging && age_ns + ttl_ns / AGINGS_PER_TTL > ttl_ns);
        if (is_over && !is_needed) {
            drop(e);
        } else if (is_aging && e->state == ALLOWED) {
            e->is_old = age_ns > ttl_ns / 8 * 3;  // Before the last aging that keeps it.
        }
    }
    if (is_aging) {
        d->aging_ns = 0;
        d->grants->version++;  // Cached routes pass a check again, which renews what is old.
    }
    set_timer(d, now_ns);
}

// ---- asking ----

static void decide(struct decision *e, struct auth_reply *reply)
{
    struct decisions *d = e->owner;
    // A permission outlasts a renewal that fails, until its time is up.
    if (e->state == OPEN || reply->verdict != AUTH_FAILED) {
        d->open_count -= e->state == OPEN;
        d->grants->version += e->state == ALLOWED && reply->verdict != AUTH_ACCEPTED;
        e->state = reply->verdict == AUTH_ACCEPTED ? ALLOWED : DENIED;
        e->decided_ns = now_of(d);
        e->is_old = false;
        d->denied_count += e->state == DENIED;
        if (e->state == DENIED && reply->is_reason_public && reply->reason[0] != '\0') {
            e->reason = mem_strndup(reply->reason, strlen(reply->reason));
            charge(d, (int64_t)strlen(e->reason));
        }
        list_remove(&e->link);
        list_add_tail(&d->decided, &e->link);
        set_timer(d, e->decided_ns);
    }
    auth_reply_deinit(reply);
}

static void on_answer(struct auth_request *r, struct auth_reply *reply)
{
    struct decision *e = container_of(r, struct decision, request);
    struct decisions *d = e->owner;
    if (e->state == OPEN) {
        d->run_ends_ns = now_of(d) + RUN_GAP_MS * NS_PER_MS;
        d->gives_up_ns = d->has_backlog && reply->verdict == AUTH_FAILED ? d->run_ends_ns : d->gives_up_ns;
        wake(e);
    } else if (--d->renewing_count == 0 && d->has_skipped_renewal) {
        d->has_skipped_renewal = false;
        d->grants->version++;
    }
    decide(e, reply);
}

static void ask(struct decision *e, const struct access_question *question)
{
    struct decisions *d = e->owner;
    const struct auth_subject *s = &d->subject;
    struct buf secret = {0};
    secret_open(&d->auth->config.node->keys, s->name, s->sealed_secret, &secret);
    const struct auth_query asked = {.name = s->name,
                                     .secret = buf_span(&secret),
                                     .address =
                                         question->subject == SUBJECT_VHOST ? s->address : span_str(""),
                                     .client_id = s->client_id,
                                     .limit_ms = d->limit_ms,
                                     .question = question,
                                     .tags = s->tags,
                                     .identity = s->identity};
    d->limit_ms = 0;
    struct auth_reply reply;
    auth_request_start(d->auth, d->part, &asked, &e->request, &reply);
    secret_wipe(&secret);
    if (reply.verdict != AUTH_LATER) {
        decide(e, &reply);
    } else if (e->state != OPEN) {
        d->renewing_count++;
    }
}

static bool may_ask(const struct decisions *d, uint32_t under_way, uint32_t most)
{
    return under_way < (budget_is_spent(d->auth->config.budget, BUDGET_ACCESS) ? 1 : most);
}

static void renew(struct decision *e, const struct access_question *question)
{
    if (may_ask(e->owner, e->owner->renewing_count, RENEWALS_MAX)) {
        e->is_old = false;
        ask(e, question);
    } else {
        e->owner->has_skipped_renewal = true;
    }
}

static void make_room(struct decisions *d)
{
    const uint32_t most =
        budget_is_spent(d->auth->config.budget, BUDGET_ACCESS) ? DECISIONS_MIN : DECISIONS_MAX;
    while (map_count(&d->by_key) >= most && !list_is_empty(&d->decided)) {
        drop(list_entry(d->decided.next, struct decision, link));
    }
}

static struct decision *open_decision(struct decisions *d, struct span key,
                                      const struct access_question *question)
{
    make_room(d);
    const uint64_t now_ns = now_of(d);
    if (!is_in_run(d, now_ns) || now_ns - d->run_began_ns > RUN_MAX_MS * NS_PER_MS) {
        d->run_began_ns = now_ns;
        d->has_backlog = false;
    }
    struct decision *e = mem_alloc(sizeof(*e) + key.len);
    *e = (struct decision){.owner = d, .request.done = on_answer, .key_len = key.len};
    memcpy(e->key, key.ptr, key.len);
    list_init(&e->waiting);
    list_add_tail(&d->open, &e->link);
    map_put_bytes(&d->by_key, span_of(e->key, key.len), e);
    d->open_count++;
    charge(d, bytes_of(e));
    ask(e, question);
    return e;
}

static struct span key_of(const struct access_question *q, struct buf *to)
{
    to->len = 0;
    buf_u8(to, (uint8_t)q->subject);
    buf_u8(to, (uint8_t)q->access);
    buf_str16(to, q->vhost);
    buf_str16(to, q->name);
    buf_span_bytes(to, q->key);
    return buf_span(to);
}

static bool allows(struct authority *a, const struct access_question *question)
{
    struct decisions *d = container_of(a, struct decisions, authority);
    d->refusal[0] = '\0';
    if (question->name.len > NAME_BYTES_MAX || question->key.len > NAME_BYTES_MAX) {
        return false;
    }
    const struct span key = key_of(question, &d->auth->scratch);
    struct decision *e = map_get_bytes(&d->by_key, key);
    if (!e && now_of(d) < d->gives_up_ns) {
        return false;
    }
    if (!e && may_ask(d, d->open_count, QUESTIONS_MAX)) {
        e = open_decision(d, key, question);
    } else if (!e) {
        d->has_backlog = true;
        e = list_entry(d->open.prev, struct decision, link);
    } else if (e->is_old && !e->request.call) {
        renew(e, question);
    }
    if (e->state == OPEN) {
        d->missed = e;
        return false;
    }
    list_remove(&e->link);
    list_add_tail(&d->decided, &e->link);
    if (e->reason) {
        const char *module = d->auth->config.node->backends[d->part.backend]->config.aliases;
        snprintf(d->refusal, sizeof(d->refusal), " by backend %.*s: %s",
                 module ? (int)strcspn(module, "|") : 0, module ? module : "", e->reason);
    }
    return e->state == ALLOWED;
}

// ---- the authority ----

static bool wait(struct authority *a, struct grants_wait *w)
{
    struct decisions *d = container_of(a, struct decisions, authority);
    if (!d->missed) {
        return false;
    }
    grants_wait_cancel(w);
    list_add_tail(&d->missed->waiting, &w->link);
    d->missed = NULL;
    return true;
}

static void moved(struct authority *a, struct grants *to)
{
    container_of(a, struct decisions, authority)->grants = to;
}

static void drop_all(struct list *decisions)
{
    list_each(item, decisions)
    {
        drop(list_entry(item, struct decision, link));
    }
}

static void destroy(struct authority *a)
{
    struct decisions *d = container_of(a, struct decisions, authority);
    drop_all(&d->open);
    drop_all(&d->decided);
    timer_cancel(&d->auth->aging_timers, &d->timer);
    budget_set(d->auth->config.budget, BUDGET_ACCESS, &d->charged, 0);
    list_remove(&d->link);
    map_deinit(&d->by_key);
    buf_deinit(&d->text);
    free(d);
}

static void keep_subject(struct decisions *d)
{
    struct auth_subject *s = &d->subject;
    struct span *const spans[] = {&s->name,      &s->tags,     &s->address,
                                  &s->client_id, &s->identity, &s->sealed_secret};
    size_t bytes = 1;
    for (size_t i = 0; i < sizeof(spans) / sizeof(spans[0]); i++) {
        bytes += spans[i]->len;
    }
    buf_reserve(&d->text, bytes);
    for (size_t i = 0; i < sizeof(spans) / sizeof(spans[0]); i++) {
        buf_span_bytes(&d->text, *spans[i]);
        spans[i]->ptr = d->text.ptr + d->text.len - spans[i]->len;
    }
    s->backend = d->auth->config.node->backends[d->part.backend]->config.name;
    s->is_cached = d->part.is_cached;
}

void decisions_attach(struct auth *a, struct config_chain_part part, const struct auth_subject *subject,
                      uint32_t opening_ms, struct principal *user)
{
    grants_release(user->grants);
    user->grants = grants_create();
    struct decisions *d = mem_alloc(sizeof(*d));
    *d = (struct decisions){.authority = {allows, wait, moved, destroy, d->refusal},
                            .auth = a,
                            .grants = user->grants,
                            .part = part,
                            .subject = *subject,
                            .limit_ms = opening_ms};
    keep_subject(d);
    map_init_borrowed(&d->by_key);
    list_init(&d->open);
    list_init(&d->decided);
    list_add_tail(&a->authorities, &d->link);
    charge(d, (int64_t)(sizeof(*d) + d->text.cap));
    user->grants->authority = &d->authority;
}

const struct auth_subject *auth_subject_of(const struct principal *user)
{
    return grants_are_asked(user->grants)
               ? &container_of(user->grants->authority, struct decisions, authority)->subject
               : NULL;
}

void auth_adopt(struct auth *a, const struct auth_subject *subject, struct principal *user)
{
    const struct auth_node *node = a->config.node;
    for (uint8_t i = 0; node->backends[i]; i++) {
        const struct auth_backend *b = node->backends[i];
        if (node->config->used >> i & 1 && b->ask && strcmp(b->config.name, subject->backend) == 0) {
            const bool is_cached = subject->is_cached && node->config->is_cache_used;
            decisions_attach(a, (struct config_chain_part){i, is_cached}, subject, 0, user);
        }
    }
}

void auth_forget_permissions(struct auth *a)
{
    list_each(item, &a->authorities)
    {
        struct decisions *d = list_entry(item, struct decisions, link);
        drop_all(&d->decided);
        d->grants->version++;
    }
}

void decisions_turn(struct auth *a, uint64_t now_ns)
{
    timer_heap_fire(&a->aging_timers, now_ns, on_timer);
    struct list due;
    list_init(&due);
    list_splice(&due, &a->woken);
    for (struct list *item; (item = list_pop(&due));) {
        struct grants_wait *w = list_entry(item, struct grants_wait, link);
        w->done(w);
    }
}
