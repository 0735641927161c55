// SPDX-License-Identifier: Apache-2.0
// Asks the back ends one after another, and waits for those that answer later.
//
// A login that waits has a timer, which is its deadline until the back end answers and is due at once after
// that. So the caller is only ever called back from auth_turn, whatever the back end was doing.
#include "node/auth/chain.h"
#include "node/auth/backend.h"
#include "node/auth/sources.h"
#include "node/base/escape.h"
#include "node/base/list.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/timer_heap.h"
#include <stdlib.h>

enum { BACKENDS_MAX = 8 };

struct auth {
    struct auth_config config;
    void *states[BACKENDS_MAX];  // Of config.backends.
    struct timer_heap timers;    // login.timer
    struct login_sources sources;
};

struct login {
    struct auth_query query;
    struct auth *auth;
    struct login_wait *wait;
    struct timer timer;
    const struct auth_backend *only;  // As in struct credentials.
    size_t at;                        // The back end that is being asked.
    enum auth_verdict verdict;        // Its answer; AUTH_LATER until there is one.
    enum auth_verdict refusal;        // The most telling answer of those before it.
    const char *how;
    const char *protocol, *address;  // As in struct login_origin. The address is in `text`.
    bool is_loopback;
    size_t text_bytes;
    char text[];  // The connection's name and the address with their NULs, the user's name and the secret.
};

struct auth *auth_create(const struct auth_config *config)
{
    struct auth *a = mem_zalloc(sizeof(*a));
    a->config = *config;
    const struct auth_backend *const *all = config->backends ? config->backends : auth_backends;
    a->config.backends = all;
    for (size_t i = 0; all[i]; i++) {
        assert(i < BACKENDS_MAX);
        a->states[i] = all[i]->start ? all[i]->start(&a->config) : NULL;
    }
    return a;
}

void auth_destroy(struct auth *a)
{
    assert(auth_next(a) == UINT64_MAX);
    for (size_t i = 0; a->config.backends[i]; i++) {
        if (a->config.backends[i]->stop) {
            a->config.backends[i]->stop(a->states[i]);
        }
    }
    timer_heap_deinit(&a->timers);
    login_sources_clear(&a->sources);
    free(a);
}

const struct login_config *chain_login_config(const struct auth *a)
{
    return &a->config.login;
}

struct login_sources *auth_sources(struct auth *a)
{
    return &a->sources;
}

bool auth_renews(const struct principal *user)
{
    return user->backend->renews;
}

bool auth_reload(struct auth *a, struct principal *user)
{
    return !user->backend->reload || user->backend->reload(a->config.broker, user);
}

// ---- one login ----

static const struct auth_backend *backend_of(const struct login *l)
{
    return l->auth->config.backends[l->at];
}

static void login_free(struct login *l)
{
    timer_cancel(&l->auth->timers, &l->timer);
    principal_deinit(&l->query.principal);
    explicit_bzero(l->text, l->text_bytes);
    free(l);
}

static enum login_result refuse(const struct login *l, enum login_result result, struct span name,
                                const char *why)
{
    log_warning("connection %s: %s login refused: user '%s' - %s", l->text, l->how, escape_name(name).text,
                why);
    login_sources_count(&l->auth->sources, l->protocol, l->address, name, false);
    return result;
}

static bool is_loopback_user(const struct login_config *config, struct span name)
{
    for (uint32_t i = 0; i < config->loopback_users_count; i++) {
        if (span_equal(name, span_str(config->loopback_users[i]))) {
            return true;
        }
    }
    return false;
}

// An empty name would stand for the broker itself, so it is refused whatever the back end says.
static enum login_result admit(struct login *l, struct principal *user)
{
    struct principal *p = &l->query.principal;
    const struct auth_config *config = &l->auth->config;
    if (p->name[0] == '\0') {
        return refuse(l, LOGIN_REFUSED, l->query.name, "the name is not valid");
    }
    if (p->expires_at_ms != 0 && p->expires_at_ms <= clock_wall_ms(config->clock)) {
        return refuse(l, LOGIN_REFUSED, span_str(p->name), "the credentials have expired");
    }
    if (!l->is_loopback && is_loopback_user(&config->login, span_str(p->name))) {
        return refuse(l, LOGIN_REFUSED_REMOTE, span_str(p->name),
                      "this user can only connect via localhost (see loopback_users)");
    }
    if (l->query.uses_stored_permissions) {
        grants_release(p->grants);
        p->grants = NULL;
    } else if (!p->grants) {
        p->grants = grants_create();
    }
    login_sources_count(&l->auth->sources, l->protocol, l->address, span_str(p->name), true);
    p->backend = backend_of(l);
    *user = *p;
    principal_init(p);
    return LOGIN_OK;
}

// Each back end starts from a blank principal, so nothing is inherited from one that did not accept.
static void ask_backend(struct login *l)
{
    struct auth_query *q = &l->query;
    principal_deinit(&q->principal);
    principal_set_name(&q->principal, q->name);
    q->uses_stored_permissions = false;
    q->timeout_ms = AUTH_TIMEOUT_MS;
    q->ctx = NULL;
    const bool is_asked = !l->only || l->only == backend_of(l);
    l->verdict = is_asked ? backend_of(l)->check(l->auth->states[l->at], q) : AUTH_UNKNOWN_USER;
}

// Goes on from the verdict of the current back end.
static enum login_result go_on(struct login *l, struct principal *user)
{
    static const char *const reasons[] = {[AUTH_UNKNOWN_USER] = "no such user",
                                          [AUTH_REFUSED] = "invalid credentials",
                                          [AUTH_FAILED] = "a back end failed or did not answer in time"};
    while (l->verdict != AUTH_ACCEPTED && l->verdict != AUTH_LATER) {
        l->refusal = l->verdict > l->refusal ? l->verdict : l->refusal;
        l->at++;
        if (!backend_of(l)) {
            return refuse(l, LOGIN_REFUSED, l->query.name, reasons[l->refusal]);
        }
        ask_backend(l);
    }
    if (l->verdict == AUTH_ACCEPTED) {
        return admit(l, user);
    }
    assert(backend_of(l)->cancel);
    const uint64_t now = clock_mono_ns(l->auth->config.clock);
    timer_set(&l->auth->timers, &l->timer, now + l->query.timeout_ms * UINT64_C(1000000));
    return LOGIN_PENDING;
}

static struct span keep(struct login *l, struct span text)
{
    char *to = l->text + l->text_bytes;
    if (text.len > 0) {
        memcpy(to, text.ptr, text.len);
    }
    l->text_bytes += text.len;
    return span_of(to, text.len);
}

enum login_result chain_ask(struct auth *a, const struct login_origin *origin, const char *how,
                            const struct credentials *c, struct login_wait *w, struct principal *user)
{
    assert(!w->query);
    const struct span connection = span_of(origin->connection, strlen(origin->connection) + 1);
    const char *host = origin->address ? origin->address : "";
    const struct span address = span_of(host, strlen(host) + 1);
    struct login *l = mem_alloc(sizeof(*l) + connection.len + address.len + c->name.len + c->password.len);
    *l = (struct login){.query = {.is_certified = c->is_certified, .config = &a->config},
                        .auth = a,
                        .wait = w,
                        .only = c->only,
                        .how = how,
                        .protocol = origin->protocol,
                        .is_loopback = origin->is_loopback};
    keep(l, connection);
    l->address = (const char *)keep(l, address).ptr;
    l->query.name = keep(l, c->name);
    l->query.secret = keep(l, c->password);
    ask_backend(l);
    const enum login_result result = go_on(l, user);
    if (result == LOGIN_PENDING) {
        w->query = &l->query;
    } else {
        login_free(l);
    }
    return result;
}

// ---- waiting ----

void auth_answer(struct auth_query *q, enum auth_verdict verdict)
{
    struct login *l = container_of(q, struct login, query);
    assert(l->verdict == AUTH_LATER);
    assert(verdict != AUTH_LATER);
    l->verdict = verdict;
    timer_set(&l->auth->timers, &l->timer, 0);
}

static void stop_waiting(struct login *l)
{
    if (l->verdict == AUTH_LATER) {
        backend_of(l)->cancel(l->auth->states[l->at], &l->query);
        l->verdict = AUTH_FAILED;
    }
}

void login_cancel(struct login_wait *w)
{
    if (w->query) {
        struct login *l = container_of(w->query, struct login, query);
        w->query = NULL;
        stop_waiting(l);
        login_free(l);
    }
}

static void on_due(struct timer *t)
{
    struct login *l = container_of(t, struct login, timer);
    stop_waiting(l);
    struct principal user;
    const enum login_result result = go_on(l, &user);
    if (result != LOGIN_PENDING) {
        struct login_wait *w = l->wait;
        w->query = NULL;
        login_free(l);
        w->done(w, result, result == LOGIN_OK ? &user : NULL);
    }
}

void auth_turn(struct auth *a)
{
    timer_heap_fire(&a->timers, clock_mono_ns(a->config.clock), on_due);
}

uint64_t auth_next(const struct auth *a)
{
    return timer_heap_next(&a->timers);
}
