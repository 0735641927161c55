// SPDX-License-Identifier: Apache-2.0
// The LDAP back end: a login is a bind, and queries give tags and permissions (docs/reference/ldap.md).
//
// A user's identity is its DN, a NUL, the name that it binds with, and another NUL.
#include "node/auth/ldap/pool.h"
#include "node/auth/secret.h"
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/base/reader.h"
#include "node/base/utf8.h"
#include "node/broker/access/users.h"
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

enum { LATE_TIMER_MS = 500 };  // The connection's own deadline comes first, because its error says more.

struct service {
    struct ldap_client client;
    struct ldap_pool *pool;
    struct ldap_query queries[LDAP_PURPOSES];
    bool searches[LDAP_PURPOSES];
};

struct request {
    struct ldap_job job;
    const struct service *service;
    enum ldap_purpose purpose;  // PURPOSE_TAGS for a login.
    struct buf text;            // Holds `values` and `password`.
    struct ldap_values values;
    struct span password;
    bool is_proven;  // A login whose password need not be checked.
    struct buf dn, bind_name;
    uint32_t tags;  // Bit n is set if part n of the tags query holds.

    struct ldap_connection *connection;
    bool is_bound_as_user;
    bool is_password_refused;
};
static_assert(USER_TAGS_MAX <= 32, "request.tags has a bit for each");

static void *open_service(const struct auth_setup *setup, struct buf *error)
{
    const struct ldap_settings *settings = setup->settings;
    struct service *s = mem_zalloc(sizeof(*s));
    if (!ldap_client_init(&s->client, setup, error)) {
        free(s);
        return NULL;
    }
    for (enum ldap_purpose p = 0; p < LDAP_PURPOSES; p++) {
        const bool is_valid = ldap_query_parse(span_str(settings->queries[p]), p, &s->queries[p], error);
        assert(is_valid);  // The configuration has been checked.
        s->searches[p] = ldap_query_searches(&s->queries[p]);
    }
    s->pool = ldap_pool_create(&s->client);
    return s;
}

// ---- on a thread of the pool ----

static const char *text_of(const struct buf *b)
{
    return (const char *)b->ptr;
}

static void set_text(struct buf *b, struct span text)
{
    b->len = 0;
    buf_span_bytes(b, text);
    buf_u8(b, 0);
    b->len--;
}

static enum auth_verdict conclude(struct request *r, enum auth_verdict verdict, const char *reason)
{
    snprintf(r->job.reason, sizeof(r->job.reason), "%s", reason);
    return verdict;
}

static enum auth_verdict bind_user(struct request *r)
{
    const enum ldap_truth truth =
        ldap_connection_bind_user(r->connection, text_of(&r->bind_name), r->password);
    r->is_bound_as_user = truth == TRUTH_YES;
    r->is_password_refused = truth == TRUTH_NO;
    return truth == TRUTH_YES ? AUTH_ACCEPTED : truth == TRUTH_NO ? AUTH_REFUSED : AUTH_FAILED;
}

static enum ldap_truth search_as(struct request *r, const struct ldap_account *account,
                                 const struct ldap_search *search, struct ldap_results *out)
{
    bool is_bound;
    if (ldap_account_is_user(account)) {
        is_bound = r->is_bound_as_user || bind_user(r) == AUTH_ACCEPTED;
    } else {
        r->is_bound_as_user = false;
        is_bound = ldap_connection_bind_account(r->connection, account);
    }
    return is_bound ? ldap_connection_search(r->connection, search, out) : TRUTH_FAILED;
}

static enum ldap_truth search_for_query(void *ctx, const struct ldap_search *search, struct ldap_results *out)
{
    struct request *r = ctx;
    return search_as(r, &r->service->client.settings->other, search, out);
}

static enum ldap_truth evaluate(struct request *r, const struct ldap_query *query)
{
    const struct ldap_directory directory = {search_for_query, r, r->service->client.settings->group_base};
    r->values.of[VARIABLE_USER_DN] = buf_span(&r->dn);
    return ldap_query_evaluate(query, &r->values, &directory);
}

// Replaces r->dn by the DN of the one entry that has it as its lookup attribute.
static enum auth_verdict look_up_dn(struct request *r, const struct ldap_account *account)
{
    const struct ldap_settings *s = r->service->client.settings;
    struct buf filter = {0};
    ldap_filter_equal(&filter, s->lookup_attribute, buf_span(&r->dn));
    const struct ldap_search search = {s->lookup_base, SCOPE_SUBTREE, text_of(&filter), NULL};
    struct ldap_results found = {0};
    const enum ldap_truth truth = search_as(r, account, &search, &found);
    struct reader first = reader_of(buf_span(&found.texts));
    const struct span dn = reader_str32(&first);
    enum auth_verdict verdict = AUTH_ACCEPTED;
    if (truth == TRUTH_FAILED || (truth != TRUTH_YES && !r->is_bound_as_user)) {
        verdict = AUTH_FAILED;
    } else if (found.count > 1) {
        verdict =
            conclude(r, AUTH_REFUSED, "several entries have that name in auth_ldap.dn_lookup_attribute");
    } else if (dn.len > 0 && !memchr(dn.ptr, 0, dn.len)) {
        set_text(&r->dn, dn);
    } else if (!r->is_bound_as_user) {  // After a bind the user is known to exist, and the pattern is its DN.
        verdict = conclude(r, AUTH_UNKNOWN_USER, "no entry has that name in auth_ldap.dn_lookup_attribute");
    }
    buf_deinit(&found.texts);
    buf_deinit(&filter);
    return verdict;
}

static enum auth_verdict identify(struct request *r)
{
    const struct ldap_settings *s = r->service->client.settings;
    r->dn.len = r->bind_name.len = 0;
    ldap_template_fill(s->user_dn_pattern, PLACE_DN, &r->values, &r->dn);
    ldap_template_fill(s->user_bind_pattern, PLACE_DN, &r->values, &r->bind_name);
    const struct ldap_account *seeker =
        r->is_proven && ldap_account_is_user(&s->lookup) ? &s->other : &s->lookup;
    const bool seeks_first = s->lookup_attribute && !ldap_account_is_user(seeker);
    enum auth_verdict verdict = AUTH_ACCEPTED;
    if (seeks_first) {
        verdict = look_up_dn(r, seeker);
        set_text(&r->bind_name, buf_span(&r->dn));
    }
    if (verdict == AUTH_ACCEPTED && !r->is_proven) {
        verdict = bind_user(r);
    }
    return verdict == AUTH_ACCEPTED && s->lookup_attribute && !seeks_first ? look_up_dn(r, seeker) : verdict;
}

static enum auth_verdict log_in(struct request *r)
{
    const struct ldap_query *tags = &r->service->queries[PURPOSE_TAGS];
    enum auth_verdict verdict = identify(r);
    r->tags = 0;
    for (uint32_t i = 0; verdict == AUTH_ACCEPTED && i < tags->count; i++) {
        const enum ldap_truth truth = evaluate(r, &tags->parts[i]);
        r->tags |= (uint32_t)(truth == TRUTH_YES) << i;
        verdict = truth == TRUTH_FAILED ? AUTH_FAILED : verdict;
    }
    return verdict;
}

static enum auth_verdict decide(struct request *r)
{
    switch (evaluate(r, &r->service->queries[r->purpose])) {
    case TRUTH_YES:
        return AUTH_ACCEPTED;
    case TRUTH_NO:
        return conclude(r, AUTH_REFUSED, "the query is false");
    case TRUTH_UNKNOWN:
        return conclude(r, AUTH_REFUSED,
                        "the query has no answer, as when an entry that it names is missing");
    default:  // A password that has changed since the login is no error of the server.
        return r->is_password_refused ? AUTH_REFUSED : AUTH_FAILED;
    }
}

static enum auth_verdict run(struct ldap_job *job, struct ldap_connection *c)
{
    struct request *r = container_of(job, struct request, job);
    r->connection = c;
    r->is_bound_as_user = r->is_password_refused = false;
    return r->purpose == PURPOSE_TAGS ? log_in(r) : decide(r);
}

// ---- on a worker ----

static void log_verdict(const struct request *r)
{
    const struct span *of = r->values.of;
    struct buf subject = {0};
    buf_printf(&subject, "%s", r->purpose == PURPOSE_TAGS ? "login" : "access to");
    for (enum ldap_variable v = VARIABLE_VHOST; r->purpose != PURPOSE_TAGS && v < LDAP_VARIABLES; v++) {
        if (of[v].ptr) {
            buf_printf(&subject, " '%s'", escape_name(of[v]).text);
        }
    }
    log_info("LDAP: user '%s', %.*s: %s%s", escape_name(of[VARIABLE_USERNAME]).text, (int)subject.len,
             text_of(&subject), r->job.verdict == AUTH_ACCEPTED ? "allowed" : "denied: ", r->job.reason);
    buf_deinit(&subject);
}

static void describe_user(const struct request *r, struct auth_query *q)
{
    const struct service *s = r->service;
    for (uint32_t i = 0; i < s->queries[PURPOSE_TAGS].count; i++) {
        if (r->tags >> i & 1) {
            principal_add_tag(&q->principal, span_str(s->queries[PURPOSE_TAGS].parts[i].label));
        }
    }
    buf_bytes(&q->new_identity, r->dn.ptr, r->dn.len + 1);
    buf_bytes(&q->new_identity, r->bind_name.ptr, r->bind_name.len + 1);
    q->keeps_secret =
        ldap_account_is_user(&s->client.settings->other) &&
        (s->searches[PURPOSE_VHOST] || s->searches[PURPOSE_RESOURCE] || s->searches[PURPOSE_TOPIC]);
}

// Hands the outcome to `q`, unless that is NULL, and frees the request.
static enum auth_verdict finish(struct request *r, struct auth_query *q)
{
    const enum auth_verdict verdict = r->job.verdict;
    if (q) {
        auth_because(q, verdict, "%s", r->job.reason);
        if (verdict == AUTH_ACCEPTED && r->purpose == PURPOSE_TAGS) {
            describe_user(r, q);
        }
        if (r->service->client.settings->log_detail > 0) {
            log_verdict(r);
        }
    }
    secret_wipe(&r->text);
    buf_deinit(&r->dn);
    buf_deinit(&r->bind_name);
    free(r);
    return verdict;
}

static void end(struct ldap_job *job, struct auth_query *q)
{
    const enum auth_verdict verdict = finish(container_of(job, struct request, job), q);
    if (q) {
        auth_answer(q, verdict);
    }
}

// Copies what it needs, because the query may be cancelled while a thread works on the request.
static struct request *request_create(const struct service *s, enum ldap_purpose purpose,
                                      const struct ldap_values *values, struct span password)
{
    struct request *r = mem_alloc(sizeof(*r));
    *r = (struct request){.job = {.run = run, .end = end}, .service = s, .purpose = purpose};
    size_t bytes = password.len + 1;
    for (enum ldap_variable v = 0; v < LDAP_VARIABLES; v++) {
        bytes += values->of[v].len;
    }
    buf_reserve(&r->text, bytes);
    for (enum ldap_variable v = 0; v < LDAP_VARIABLES; v++) {
        r->values.of[v] =
            (struct span){values->of[v].ptr ? r->text.ptr + r->text.len : NULL, values->of[v].len};
        buf_span_bytes(&r->text, values->of[v]);
    }
    r->password = span_of(r->text.ptr + r->text.len, password.len);
    buf_span_bytes(&r->text, password);
    return r;
}

// A directory ignores case and extra spaces in names. Logins count apart from the questions of those who have
// logged in, since anybody can try a name.
static uint64_t owner_of(const struct request *r)
{
    const struct span name = r->purpose == PURPOSE_TAGS ? r->values.of[VARIABLE_USERNAME] : buf_span(&r->dn);
    struct buf folded = {0};
    buf_u8(&folded, r->purpose == PURPOSE_TAGS);
    for (size_t i = 0; i < name.len; i++) {
        if (name.ptr[i] != ' ') {
            buf_u8(&folded, (uint8_t)tolower(name.ptr[i]));
        }
    }
    const uint64_t hash = hash_bytes(buf_span(&folded));
    buf_deinit(&folded);
    return hash;
}

static enum auth_verdict submit(struct request *r, struct auth_query *q)
{
    // The servers share the time, so the pool must know if the client has less.
    const uint32_t most_ms = q->limit_ms > 2 * LATE_TIMER_MS ? q->limit_ms - LATE_TIMER_MS : q->limit_ms;
    const uint32_t own_ms = r->service->client.settings->timeout_ms;
    const uint32_t timeout_ms = most_ms > 0 && most_ms < own_ms ? most_ms : own_ms;
    r->job.owner = owner_of(r);
    q->ctx = r;
    q->timeout_ms = timeout_ms + LATE_TIMER_MS;
    const char *refusal = ldap_pool_submit(r->service->pool, &r->job, q, timeout_ms);
    if (!refusal) {
        return AUTH_LATER;
    }
    r->job.verdict = conclude(r, AUTH_FAILED, refusal);
    return finish(r, q);
}

static struct span or_empty(struct span s)
{
    return s.len > 0 ? s : span_str("");
}

static enum auth_verdict check(void *state, struct auth_query *q)
{
    const struct service *s = state;
    const bool queries_as_user = ldap_account_is_user(&s->client.settings->other);
    if (q->principal.name[0] == '\0' || !utf8_is_valid(q->name) || memchr(q->name.ptr, 0, q->name.len)) {
        return AUTH_UNKNOWN_USER;
    }
    if (q->is_certified && queries_as_user) {
        return auth_because(q, AUTH_REFUSED, "a login without a password needs auth_ldap.other_bind");
    }
    const bool is_proven = (q->is_certified || q->is_authenticated) && !queries_as_user;
    if (!is_proven && q->secret.len == 0) {
        return auth_because(q, AUTH_REFUSED, "the password is empty");
    }
    struct ldap_values values;
    ldap_values_init(&values, q->name);
    values.of[VARIABLE_VHOST] = q->vhost.len > 0 ? q->vhost : (struct span){0};
    struct request *r = request_create(s, PURPOSE_TAGS, &values, is_proven ? span_str("") : q->secret);
    r->is_proven = is_proven;
    return submit(r, q);
}

static enum auth_verdict ask(void *state, struct auth_query *q)
{
    static const char *const subjects[] = {
        [SUBJECT_QUEUE] = "queue", [SUBJECT_EXCHANGE] = "exchange", [SUBJECT_TOPIC] = "topic"};
    static const char *const permissions[] = {
        [ACCESS_CONFIGURE] = "configure", [ACCESS_WRITE] = "write", [ACCESS_READ] = "read"};
    const struct service *s = state;
    const struct access_question *question = q->question;
    const uint8_t *nul = q->identity.len > 0 ? memchr(q->identity.ptr, 0, q->identity.len - 1) : NULL;
    if (!nul) {
        return auth_because(q, AUTH_REFUSED, "the user's DN is not known");
    }
    struct ldap_values values;
    ldap_values_init(&values, q->name);
    enum ldap_purpose purpose = PURPOSE_VHOST;
    values.of[VARIABLE_VHOST] = question->vhost;
    values.of[VARIABLE_CLIENT_ID] = q->client_id.len > 0 ? q->client_id : (struct span){0};
    if (question->subject != SUBJECT_VHOST) {
        purpose = PURPOSE_RESOURCE;
        values.of[VARIABLE_RESOURCE] = span_str(subjects[question->subject]);
        values.of[VARIABLE_NAME] = or_empty(question->name);
        values.of[VARIABLE_PERMISSION] = span_str(permissions[question->access]);
    }
    if (question->subject == SUBJECT_TOPIC) {
        purpose = PURPOSE_TOPIC;
        values.of[VARIABLE_ROUTING_KEY] = or_empty(question->key);
    }
    struct request *r = request_create(s, purpose, &values, q->secret);
    const size_t dn_len = (size_t)(nul - q->identity.ptr);
    set_text(&r->dn, span_of(q->identity.ptr, dn_len));
    set_text(&r->bind_name, span_of(nul + 1, q->identity.len - dn_len - 2));
    if (s->searches[purpose]) {
        return submit(r, q);
    }
    r->job.verdict = decide(r);
    return finish(r, q);
}

static void cancel(void *state, struct auth_query *q)
{
    const struct service *s = state;
    struct request *r = q->ctx;
    ldap_pool_cancel(s->pool, &r->job);
}

const struct auth_backend ldap_backend = {
    .config = {.name = "ldap",
               .aliases = "rabbit_auth_backend_ldap",
               .sections = ldap_sections,
               .bytes = sizeof(struct ldap_settings),
               .foreign_keys = ldap_foreign_keys,
               .derive = ldap_settings_derive},
    .open = open_service,
    .check = check,
    .ask = ask,
    .cancel = cancel,
};
