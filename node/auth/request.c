// SPDX-License-Identifier: Apache-2.0
// A call is a query that a back end works on, and the requests that wait for it.
//
// Its timer is its deadline until the back end answers, and is due at once after that. So requests are only
// ever called back from auth_turn, whatever the back end was doing.
#include "node/auth/request.h"
#include "node/base/reader.h"
#include "node/base/units.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

struct call {
    struct auth_query query;  // Its spans point into `text`.
    struct access_question question;
    struct auth *auth;
    struct config_chain_part part;
    enum auth_verdict verdict;  // AUTH_LATER until there is one.
    struct timer timer;
    struct list requests;  // auth_request.link
    bool is_ending;        // The requests are being called back.
    uint64_t started_ns, cache_generation, charged;
    uint8_t digest[SECRET_DIGEST_BYTES];
    struct buf text;
};

enum auth_verdict auth_because(struct auth_query *q, enum auth_verdict verdict, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(q->reason, sizeof(q->reason), format, args);
    va_end(args);
    return verdict;
}

// ---- replies ----

void auth_reply_deinit(struct auth_reply *reply)
{
    principal_deinit(&reply->principal);
    buf_deinit(&reply->identity);
}

static void reply_take(struct auth_query *q, enum auth_verdict verdict, struct auth_reply *out)
{
    *out = (struct auth_reply){.verdict = verdict,
                               .is_reason_public = q->is_reason_public && verdict != AUTH_FAILED,
                               .uses_stored_permissions = q->uses_stored_permissions,
                               .hides_name = q->hides_name,
                               .keeps_secret = q->keeps_secret,
                               .principal = q->principal,
                               .identity = q->new_identity};
    memcpy(out->reason, q->reason, sizeof(out->reason));
    principal_init(&q->principal);
    q->new_identity = (struct buf){0};
}

static void reply_copy(const struct auth_reply *from, struct auth_reply *to)
{
    *to = *from;
    principal_copy(&to->principal, &from->principal);
    to->identity = (struct buf){0};
    buf_span_bytes(&to->identity, buf_span(&from->identity));
}

// This form never leaves the process. It has no grants.
static void reply_pack(const struct auth_reply *r, struct buf *out)
{
    const struct principal *p = &r->principal;
    const uint8_t flags[] = {(uint8_t)r->verdict, r->is_reason_public, r->uses_stored_permissions,
                             r->hides_name, r->keeps_secret};
    buf_bytes(out, flags, sizeof(flags));
    buf_str8(out, span_str(r->reason));
    buf_str32(out, buf_span(&r->identity));
    buf_str8(out, span_str(p->name));
    buf_u64(out, (uint64_t)p->expires_at_ms);
    buf_u64(out, (uint64_t)p->max_connections);
    buf_u64(out, (uint64_t)p->max_channels);
    for (uint32_t i = 0; i < p->tags_count; i++) {
        buf_str32(out, span_str(p->tags[i]));
    }
}

static void reply_unpack(struct span packed, struct auth_reply *out)
{
    struct reader r = reader_of(packed);
    *out = (struct auth_reply){.verdict = reader_u8(&r)};
    out->is_reason_public = reader_u8(&r);
    out->uses_stored_permissions = reader_u8(&r);
    out->hides_name = reader_u8(&r);
    out->keeps_secret = reader_u8(&r);
    const struct span reason = reader_str8(&r);
    snprintf(out->reason, sizeof(out->reason), "%.*s", (int)reason.len,
             reason.ptr ? (const char *)reason.ptr : "");
    buf_span_bytes(&out->identity, reader_str32(&r));
    struct principal *p = &out->principal;
    principal_set_name(p, reader_str8(&r));
    p->expires_at_ms = (int64_t)reader_u64(&r);
    p->max_connections = (int64_t)reader_u64(&r);
    p->max_channels = (int64_t)reader_u64(&r);
    while (reader_left(&r) > 0) {
        principal_add_tag(p, reader_str32(&r));
    }
    assert(!r.is_bad);
}

// ---- calls ----

static const struct auth_backend *backend_of(const struct call *c)
{
    return c->auth->config.node->backends[c->part.backend];
}

static struct auth_health *health_of(const struct call *c)
{
    return &c->auth->config.node->health[c->part.backend];
}

// Everything that an answer can depend on goes into `text`, so equal texts get equal answers.
static struct call *call_create(struct auth *a, struct config_chain_part part, const struct auth_query *asked)
{
    struct call *c = mem_alloc(sizeof(*c));
    *c = (struct call){.query = *asked, .auth = a, .part = part, .verdict = AUTH_LATER};
    list_init(&c->requests);
    struct auth_query *q = &c->query;
    if (asked->question) {
        c->question = *asked->question;
        q->question = &c->question;
    }
    const uint8_t head[] = {part.backend,
                            part.is_cached,
                            q->is_certified,
                            q->is_authenticated,
                            q->question != NULL,
                            (uint8_t)c->question.subject,
                            (uint8_t)c->question.access};
    struct span *const spans[] = {&q->name,          &q->secret,      &q->address,  &q->client_id,
                                  &q->vhost,         &q->tags,        &q->identity, &c->question.vhost,
                                  &c->question.name, &c->question.key};
    size_t bytes = sizeof(head);
    for (size_t i = 0; i < sizeof(spans) / sizeof(spans[0]); i++) {
        bytes += sizeof(uint32_t) + spans[i]->len;
    }
    buf_reserve(&c->text, bytes);  // It must not move, or leave copies of the secret behind.
    buf_bytes(&c->text, head, sizeof(head));
    for (size_t i = 0; i < sizeof(spans) / sizeof(spans[0]); i++) {
        buf_str32(&c->text, *spans[i]);
        spans[i]->ptr = c->text.ptr + c->text.len - spans[i]->len;
    }
    q->config = &a->config;
    q->timeout_ms = AUTH_TIMEOUT_MS;
    principal_init(&q->principal);
    principal_set_name(&q->principal, q->question ? span_str("") : q->name);
    return c;
}

static void call_free(struct call *c)
{
    budget_set(c->auth->config.budget, BUDGET_ACCESS, &c->charged, 0);
    principal_deinit(&c->query.principal);
    buf_deinit(&c->query.new_identity);
    secret_wipe(&c->text);
    free(c);
}

static void count_answer(struct call *c)
{
    const enum auth_outcome outcome = c->verdict == AUTH_ACCEPTED ? OUTCOME_ALLOWED
                                      : c->verdict == AUTH_FAILED ? OUTCOME_FAILED
                                                                  : OUTCOME_DENIED;
    auth_health_count(health_of(c), outcome, c->query.reason[0] ? c->query.reason : "it gave no reason");
}

static void begin_wait(struct call *c)
{
    struct auth *a = c->auth;
    assert(backend_of(c)->cancel);
    c->started_ns = clock_mono_ns(a->config.clock);
    timer_set(&a->call_timers, &c->timer, c->started_ns + c->query.timeout_ms * NS_PER_MS);
    map_put_bytes(&a->calls, span_of(c->digest, sizeof(c->digest)), c);
    budget_set(a->config.budget, BUDGET_ACCESS, &c->charged, sizeof(*c) + c->text.cap);
    auth_health_begin_wait(health_of(c));
}

// `unanswered` is what to count if the back end is still at work.
static void end_wait(struct call *c, enum auth_outcome unanswered)
{
    struct auth *a = c->auth;
    timer_cancel(&a->call_timers, &c->timer);
    map_remove_bytes(&a->calls, span_of(c->digest, sizeof(c->digest)));
    auth_health_end_wait(health_of(c), clock_mono_ns(a->config.clock) - c->started_ns);
    if (c->verdict != AUTH_LATER) {
        count_answer(c);
        return;
    }
    backend_of(c)->cancel(a->states[c->part.backend], &c->query);
    c->verdict = auth_because(&c->query, AUTH_FAILED, "no answer within %u ms", c->query.timeout_ms);
    auth_health_count(health_of(c), unanswered, c->query.reason);
}

void auth_answer(struct auth_query *q, enum auth_verdict verdict)
{
    struct call *c = container_of(q, struct call, query);
    assert(c->verdict == AUTH_LATER);
    assert(verdict != AUTH_LATER);
    c->verdict = verdict;
    timer_set(&c->auth->call_timers, &c->timer, 0);
}

// ---- the cache ----

static bool recall(struct call *c, struct auth_reply *reply)
{
    struct auth *a = c->auth;
    struct buf packed = {0};
    const bool is_found =
        c->part.is_cached && auth_cache_get(&a->config.node->cache, c->digest, clock_mono_ns(a->config.clock),
                                            &packed, &c->cache_generation);
    if (is_found) {
        reply_unpack(buf_span(&packed), reply);
    }
    buf_deinit(&packed);
    return is_found;
}

// Only answers that took time get here. A principal with its own grants comes from a token, which is checked
// without asking anyone.
static void remember(struct call *c, const struct auth_reply *reply)
{
    struct auth_node *node = c->auth->config.node;
    const bool is_wanted =
        reply->verdict == AUTH_ACCEPTED || (reply->verdict != AUTH_FAILED && node->config->caches_refusals);
    if (!c->part.is_cached || backend_of(c)->is_local || !is_wanted || reply->principal.grants) {
        return;
    }
    struct buf packed = {0};
    reply_pack(reply, &packed);
    auth_cache_put(&node->cache, c->digest, buf_span(&packed), c->cache_generation,
                   clock_mono_ns(c->auth->config.clock) + node->config->cache_ttl_ms * NS_PER_MS);
    buf_deinit(&packed);
}

// ---- requests ----

// Equal requests share one deadline, which is the earliest that any of them needs.
static void join(struct call *c, uint32_t limit_ms, struct auth_request *r, struct auth_reply *reply)
{
    const uint64_t until_ns = clock_mono_ns(c->auth->config.clock) + limit_ms * NS_PER_MS;
    if (limit_ms > 0 && timer_set_if_earlier(&c->auth->call_timers, &c->timer, until_ns)) {
        c->query.timeout_ms = (uint32_t)((until_ns - c->started_ns) / NS_PER_MS);
    }
    r->call = c;
    list_add_tail(&c->requests, &r->link);
    *reply = (struct auth_reply){.verdict = AUTH_LATER};
}

// Returns true if the back end need not be asked.
static bool is_known(struct call *c, struct auth_request *r, struct auth_reply *reply)
{
    secret_digest(&c->auth->config.node->keys, buf_span(&c->text), c->digest);
    if (recall(c, reply)) {
        auth_health_count(health_of(c), OUTCOME_CACHED, NULL);
        return true;
    }
    struct call *equal = map_get_bytes(&c->auth->calls, span_of(c->digest, sizeof(c->digest)));
    if (equal) {
        auth_health_count(health_of(c), OUTCOME_JOINED, NULL);
        join(equal, c->query.limit_ms, r, reply);
    }
    return equal != NULL;
}

void auth_request_start(struct auth *a, struct config_chain_part part, const struct auth_query *asked,
                        struct auth_request *r, struct auth_reply *reply)
{
    assert(!r->call);
    struct call *c = call_create(a, part, asked);
    const struct auth_backend *backend = backend_of(c);
    if (backend->cancel && is_known(c, r, reply)) {
        call_free(c);
        return;
    }
    c->verdict = (asked->question ? backend->ask : backend->check)(a->states[part.backend], &c->query);
    if (c->verdict == AUTH_LATER) {
        begin_wait(c);
        join(c, asked->limit_ms, r, reply);
        return;
    }
    count_answer(c);
    reply_take(&c->query, c->verdict, reply);
    call_free(c);
}

void auth_request_cancel(struct auth_request *r)
{
    struct call *c = r->call;
    if (!c) {
        return;
    }
    r->call = NULL;
    list_remove(&r->link);
    if (list_is_empty(&c->requests) && !c->is_ending) {
        end_wait(c, OUTCOME_CANCELLED);
        call_free(c);
    }
}

static void on_due(struct timer *t)
{
    struct call *c = container_of(t, struct call, timer);
    end_wait(c, OUTCOME_TIMED_OUT);
    struct auth_reply reply;
    reply_take(&c->query, c->verdict, &reply);
    remember(c, &reply);
    c->is_ending = true;
    for (struct list *item; (item = list_pop(&c->requests));) {
        struct auth_request *r = list_entry(item, struct auth_request, link);
        struct auth_reply own;
        reply_copy(&reply, &own);
        r->call = NULL;
        r->done(r, &own);
    }
    auth_reply_deinit(&reply);
    call_free(c);
}

void auth_calls_turn(struct auth *a, uint64_t now_ns)
{
    timer_heap_fire(&a->call_timers, now_ns, on_due);
}
