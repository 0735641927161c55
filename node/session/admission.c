// SPDX-License-Identifier: Apache-2.0
// Admits publishes under quotas (admission.h).
//
// A publish that is ahead of a rate has paid already and waits on a timer. A publisher has at most one such
// publish, so waiting publishers take turns without a list that the workers would have to share. At a high
// rate the bucket gains many messages between two timers, and the first to wake would take them all. So while
// others wait and the bucket is nearly empty, a publisher gets only its share of the time that it has waited.
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "node/session/service.h"
#include <stdlib.h>

static const uint64_t CONTENDED_NS = 20 * NS_PER_MS;  // A bucket with less than this is nearly empty.
static const uint64_t YIELD_NS = NS_PER_MS;           // The wait of a publisher that has used its share.

enum admission_state {
    IDLE,
    BLOCKED,    // A request waits for its vhost.
    THROTTLED,  // A request waits for `timer`.
};

struct admission_gate {
    struct list link;          // admissions.all
    struct list changed_link;  // admissions.changed
    struct session_service *service;
    struct session *session;  // May be NULL.
    struct span names[QUOTA_OWNERS];
    const struct quota_rule *rules[QUOTA_OWNERS];  // Either may be NULL.
    uint64_t rates_versions[QUOTA_OWNERS];         // Of those rules; 0 for NULL.
    enum admission_state state;
    bool was_held, was_rejecting;  // As the session was last told.
    bool must_resume;              // A wait has been ended outside the turn.
    bool has_paid;                 // For `paid`, which is a request that has not been granted yet.
    uint64_t paid[RATE_UNITS];
    uint64_t share_ns;  // What it may still take while others wait.

    // While it is THROTTLED.
    struct timer timer;
    struct quota_meter *awaited;
    uint64_t since_ns, until_ns;

    void (*resume)(void *ctx);
    void *ctx;
};

static void add(_Atomic uint64_t *counter, uint64_t amount)
{
    atomic_fetch_add_explicit(counter, amount, memory_order_relaxed);
}

static uint64_t now_of(const struct admission_gate *a)
{
    return clock_mono_ns(a->service->config.clock);
}

static void move(struct admission_gate *a, enum admission_state next)
{
    assert((a->state == IDLE) != (next == IDLE));
    assert((a->awaited != NULL) == (next == THROTTLED));
    a->state = next;
}

const struct quota_rule *session_service_quota_rule(struct session_service *s, enum quota_owner owner,
                                                    struct span name)
{
    const struct quota_source *source = &s->admissions.source;
    return source->find ? source->find(source->ctx, owner, name) : NULL;
}

struct admission_status admission_status_of(const struct admission_gate *a)
{
    struct admission_status status = {.is_blocked = a->state == BLOCKED,
                                      .is_throttled = a->state == THROTTLED};
    const struct quota_rule *rule = a->rules[QUOTA_OF_VHOST];
    if (rule) {
        const bool has_consumer = a->session && a->session->consumers > 0;
        status.is_held = rule->level >= (has_consumer ? QUOTA_FAR_OVER : QUOTA_OVER);
        status.rejects = rule->rejects;
        status.reason = rule->reason;
    }
    return status;
}

// ---- rates ----

static bool has_rates(const struct admission_gate *a)
{
    for (enum quota_owner owner = 0; owner < QUOTA_OWNERS; owner++) {
        const struct quota_rule *rule = a->rules[owner];
        if (rule && (rule->rates[RATE_MESSAGES] > 0 || rule->rates[RATE_BYTES] > 0)) {
            return true;
        }
    }
    return false;
}

// What the tightest of the buckets has answered.
struct payment {
    int64_t wait_ns;  // As rate_take returns it.
    uint64_t cost_ns;
    struct quota_meter *meter;  // NULL if no rate applies.
};

static struct payment pay(struct admission_gate *a, const uint64_t amounts[RATE_UNITS], uint64_t now)
{
    struct payment tightest = {0};
    for (enum quota_owner owner = 0; owner < QUOTA_OWNERS; owner++) {
        const struct quota_rule *rule = a->rules[owner];
        for (enum rate_unit unit = 0; rule && unit < RATE_UNITS; unit++) {
            if (rule->rates[unit] == 0) {
                continue;
            }
            const uint64_t cost_ns = rate_cost_ns(amounts[unit], rule->rates[unit]);
            const int64_t wait_ns = rate_take(&rule->meter->buckets[unit], cost_ns, now);
            add(&rule->meter->shared_published[unit], amounts[unit]);
            if (!tightest.meter || wait_ns > tightest.wait_ns) {
                tightest = (struct payment){wait_ns, cost_ns, rule->meter};
            }
        }
    }
    return tightest;
}

static void refund_to(const struct admission_gate *a, const struct quota_rule *rule)
{
    for (enum rate_unit unit = 0; rule && unit < RATE_UNITS; unit++) {
        if (rule->rates[unit] > 0) {
            rate_refund(&rule->meter->buckets[unit], rate_cost_ns(a->paid[unit], rule->rates[unit]));
        }
    }
}

// Returns 0 if the publisher may go on.
static uint64_t wait_after(struct admission_gate *a, const struct payment *p)
{
    if (p->wait_ns > 0) {
        return (uint64_t)p->wait_ns;
    }
    if (!p->meter || (uint64_t)-p->wait_ns >= CONTENDED_NS ||
        atomic_load_explicit(&p->meter->shared_waiting, memory_order_relaxed) == 0) {
        return 0;
    }
    if (p->cost_ns > a->share_ns) {
        return YIELD_NS;
    }
    a->share_ns -= p->cost_ns;
    return 0;
}

static void begin_wait(struct admission_gate *a, struct quota_meter *meter, uint64_t now, uint64_t until_ns)
{
    a->awaited = meter;
    a->since_ns = now;
    a->until_ns = until_ns;
    atomic_fetch_add_explicit(&meter->shared_waiting, 1, memory_order_relaxed);
    timer_set(&a->service->admissions.timers, &a->timer, until_ns);
    move(a, THROTTLED);
}

static void end_wait(struct admission_gate *a)
{
    if (a->state == THROTTLED) {
        const uint64_t waited_ns = now_of(a) - a->since_ns;
        const uint32_t waiting =
            atomic_fetch_sub_explicit(&a->awaited->shared_waiting, 1, memory_order_relaxed);
        assert(waiting > 0);
        add(&a->awaited->shared_throttled_ns, waited_ns);
        a->share_ns = min_u64(waited_ns / waiting, CONTENDED_NS);
        a->awaited = NULL;
        timer_cancel(&a->service->admissions.timers, &a->timer);
    }
    if (a->state != IDLE) {
        move(a, IDLE);
    }
}

static void on_timer(struct timer *t)
{
    struct admission_gate *a = container_of(t, struct admission_gate, timer);
    end_wait(a);
    a->resume(a->ctx);
}

// Returns false if the publisher must wait.
static bool pay_or_wait(struct admission_gate *a, const uint64_t amounts[RATE_UNITS])
{
    if (!has_rates(a)) {
        return true;
    }
    const uint64_t now = now_of(a);
    const struct payment payment = pay(a, amounts, now);
    const uint64_t wait_ns = wait_after(a, &payment);
    if (wait_ns > 0) {
        end_wait(a);
        begin_wait(a, payment.meter, now, now + wait_ns);
    }
    return wait_ns == 0;
}

enum admission_verdict admission_ask(struct admission_gate *a, const struct admission_request *request,
                                     void (*resume)(void *ctx), void *ctx)
{
    a->resume = resume;
    a->ctx = ctx;
    if (a->state != IDLE) {
        return a->state == BLOCKED ? ADMISSION_BLOCKED : ADMISSION_THROTTLED;
    }
    const struct admission_status status = admission_status_of(a);
    if (status.is_held && !request->is_held_by_protocol && !(status.rejects && request->can_be_refused)) {
        move(a, BLOCKED);
        return ADMISSION_BLOCKED;
    }
    if (a->has_paid) {
        a->has_paid = false;
        return ADMISSION_GRANTED;
    }
    a->paid[RATE_MESSAGES] = request->messages;
    a->paid[RATE_BYTES] = request->bytes;
    a->has_paid = !pay_or_wait(a, a->paid);
    return a->has_paid ? ADMISSION_THROTTLED : ADMISSION_GRANTED;
}

void admission_charge(struct admission_gate *a, uint64_t messages, uint64_t bytes)
{
    if (has_rates(a)) {
        pay(a, (const uint64_t[RATE_UNITS]){[RATE_MESSAGES] = messages, [RATE_BYTES] = bytes}, now_of(a));
    }
}

void admission_charge_and_wait(struct admission_gate *a, uint64_t messages, uint64_t bytes,
                               void (*resume)(void *ctx), void *ctx)
{
    a->resume = resume;
    a->ctx = ctx;
    pay_or_wait(a, (const uint64_t[RATE_UNITS]){[RATE_MESSAGES] = messages, [RATE_BYTES] = bytes});
}

void admission_cancel(struct admission_gate *a)
{
    end_wait(a);
    for (enum quota_owner owner = 0; a->has_paid && owner < QUOTA_OWNERS; owner++) {
        refund_to(a, a->rules[owner]);
    }
    a->has_paid = a->must_resume = false;
}

uint64_t admission_wait_ms(const struct admission_gate *a)
{
    const uint64_t now = now_of(a);
    return a->state == THROTTLED && a->until_ns > now ? (a->until_ns - now) / NS_PER_MS : 0;
}

void admission_count_refused(struct admission_gate *a, uint64_t messages)
{
    assert(a->rules[QUOTA_OF_VHOST]);
    add(&a->rules[QUOTA_OF_VHOST]->meter->shared_refused, messages);
}

// ---- following the rules ----

static void note_change(struct admission_gate *a)
{
    const struct admission_status status = admission_status_of(a);
    const bool is_news =
        status.is_held != a->was_held || (status.is_held && status.rejects != a->was_rejecting);
    if (a->state == BLOCKED && (is_news || !status.is_held)) {
        end_wait(a);
        a->must_resume = true;
    }
    if ((is_news || a->must_resume) && list_is_empty(&a->changed_link)) {
        list_add_tail(&a->service->admissions.changed, &a->changed_link);
    }
}

// A request that waits is made again under new rates. node/quota has forgiven the debts of the changed ones.
static void follow_rules(struct admission_gate *a)
{
    bool is_unchanged[QUOTA_OWNERS];
    for (enum quota_owner owner = 0; owner < QUOTA_OWNERS; owner++) {
        a->rules[owner] = session_service_quota_rule(a->service, owner, a->names[owner]);
        const uint64_t version = a->rules[owner] ? a->rules[owner]->rates_version : 0;
        is_unchanged[owner] = version == a->rates_versions[owner];
        a->rates_versions[owner] = version;
    }
    if (!is_unchanged[QUOTA_OF_VHOST] || !is_unchanged[QUOTA_OF_USER]) {
        for (enum quota_owner owner = 0; a->has_paid && owner < QUOTA_OWNERS; owner++) {
            refund_to(a, is_unchanged[owner] ? a->rules[owner] : NULL);
        }
        a->has_paid = false;
        a->must_resume |= a->state != IDLE;
        end_wait(a);
    }
    note_change(a);
}

static struct admission_gate *create(struct session_service *s, struct session *session, struct span vhost,
                                     struct span user)
{
    if (!session_service_quota_rule(s, QUOTA_OF_VHOST, vhost) &&
        !session_service_quota_rule(s, QUOTA_OF_USER, user)) {
        return NULL;
    }
    struct admission_gate *a = mem_zalloc(sizeof(*a) + vhost.len + user.len);
    struct buf names = {.ptr = (uint8_t *)(a + 1), .cap = vhost.len + user.len};
    buf_span_bytes(&names, vhost);
    buf_span_bytes(&names, user);
    a->names[QUOTA_OF_VHOST] = span_of(names.ptr, vhost.len);
    a->names[QUOTA_OF_USER] = span_of(names.ptr + vhost.len, user.len);
    a->service = s;
    a->session = session;
    list_init(&a->changed_link);
    list_add_tail(&s->admissions.all, &a->link);
    follow_rules(a);
    return a;
}

struct admission_gate *admission_create(struct session_service *s, struct span vhost, struct span user)
{
    return create(s, NULL, vhost, user);
}

void admission_destroy(struct admission_gate *a)
{
    if (a) {
        admission_cancel(a);
        list_remove(&a->link);
        list_remove(&a->changed_link);
        free(a);
    }
}

void admission_attach(struct session *session)
{
    if (session->is_open && !session->admission) {
        session->admission = create(session->service, session, session->vhost_name, session->user_name);
    }
}

void session_count_consumer(struct session *session, bool has_come)
{
    assert(has_come || session->consumers > 0);
    session->consumers = has_come ? session->consumers + 1 : session->consumers - 1;
    if (session->admission) {
        note_change(session->admission);
    }
}

// ---- the service ----

void admissions_init(struct admissions *all)
{
    list_init(&all->all);
    list_init(&all->changed);
}

void session_service_set_quota_source(struct session_service *s, const struct quota_source *source)
{
    s->admissions.source = *source;
}

void session_service_quotas_changed(struct session_service *s)
{
    s->admissions.changes++;
    list_each(item, &s->admissions.all)
    {
        follow_rules(list_entry(item, struct admission_gate, link));
    }
    list_each(item, &s->sessions)
    {
        admission_attach(list_entry(item, struct session, link));
    }
}

uint64_t session_service_quota_changes(const struct session_service *s)
{
    return s->admissions.changes;
}

// `resume` may destroy an admission without a session.
static void tell_change(struct admission_gate *a)
{
    const struct admission_status status = admission_status_of(a);
    struct session *session = a->session;
    a->was_held = status.is_held;
    a->was_rejecting = status.rejects;
    if (a->must_resume) {
        a->must_resume = false;
        a->resume(a->ctx);
    }
    if (session && session->protocol->alarms_changed) {
        session->protocol->alarms_changed(session, session->service->alarms);
    }
}

void admissions_turn(struct session_service *s, uint64_t now_ns)
{
    for (struct list *item; (item = list_pop(&s->admissions.changed));) {
        tell_change(list_entry(item, struct admission_gate, changed_link));
    }
    timer_heap_fire(&s->admissions.timers, now_ns, on_timer);
}

uint64_t admissions_next(const struct admissions *all)
{
    return list_is_empty(&all->changed) ? timer_heap_next(&all->timers) : 0;
}

void session_service_send_quota_use(struct session_service *s, uint32_t node, uint64_t number,
                                    struct span payload)
{
    Cluster__CourierHead head = CLUSTER__COURIER_HEAD__INIT;
    head.kind = CLUSTER__COURIER_KIND__QUOTA_USE;
    head.incarnation = s->config.cluster.incarnation;
    head.report = number;
    struct buf copy = {0};
    buf_span_bytes(&copy, payload);
    (void)courier_send(s, node, 0, &head, &copy);  // The next report makes up for a lost one.
}

bool vhost_is_over_quota(struct session_service *s, struct span vhost)
{
    const struct quota_rule *rule = session_service_quota_rule(s, QUOTA_OF_VHOST, vhost);
    return rule && rule->level != QUOTA_WITHIN;
}

void vhost_count_refused(struct session_service *s, struct span vhost)
{
    const struct quota_rule *rule = session_service_quota_rule(s, QUOTA_OF_VHOST, vhost);
    if (rule) {
        add(&rule->meter->shared_refused, 1);
    }
}
