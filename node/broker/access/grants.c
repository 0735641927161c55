// SPDX-License-Identifier: Apache-2.0
#include "node/broker/access/grants.h"
#include "node/base/budget.h"
#include "node/base/mem.h"
#include "node/broker/access/wildcard.h"
#include "node/broker/pattern.h"
#include <stdlib.h>

struct rule {
    enum broker_access access;
    bool has_wildcards;  // The patterns are then never compiled.
    struct pattern vhost, name;
    struct pattern key;  // Its text is NULL if the grant has none.
};

static struct rule *rule_at(const struct grants *g, size_t i)
{
    return i < g->list.len / sizeof(struct rule) ? (struct rule *)g->list.ptr + i : NULL;
}

struct grants *grants_create(void)
{
    return grants_hold(mem_zalloc(sizeof(struct grants)));
}

struct grants *grants_hold(struct grants *g)
{
    if (g) {
        g->holds++;
    }
    return g;
}

void grants_release(struct grants *g)
{
    if (!g || --g->holds > 0) {
        return;
    }
    struct rule *r;
    for (size_t i = 0; (r = rule_at(g, i)); i++) {
        pattern_deinit(&r->vhost);
        pattern_deinit(&r->name);
        pattern_deinit(&r->key);
    }
    if (g->authority) {
        g->authority->destroy(g->authority);
    }
    if (g->budget) {
        budget_release(g->budget, BUDGET_ACCESS, g->charged);
    }
    buf_deinit(&g->list);
    free(g);
}

bool grants_add(struct grants *g, const struct grant *grant)
{
    struct buf why = {0};
    const bool is_valid =
        !rule_at(g, GRANTS_MAX - 1) && (unsigned)grant->access < ACCESS_KINDS &&
        (grant->has_wildcards || (pattern_check(grant->vhost, &why) && pattern_check(grant->name, &why) &&
                                  (!grant->key || pattern_check(grant->key, &why))));
    buf_deinit(&why);
    if (!is_valid) {
        return false;
    }
    struct rule r = {.access = grant->access, .has_wildcards = grant->has_wildcards};
    pattern_init(&r.vhost, grant->vhost);
    pattern_init(&r.name, grant->name);
    if (grant->key) {
        pattern_init(&r.key, grant->key);
    }
    buf_bytes(&g->list, &r, sizeof(r));
    return true;
}

bool grants_charge(struct grants *g, struct budget *budget)
{
    enum { ALLOCATION_BYTES = 24 };  // What malloc adds to a short text.
    assert(!g->budget);
    uint64_t bytes = g->list.cap;
    const struct rule *r;
    for (size_t i = 0; (r = rule_at(g, i)); i++) {
        bytes += strlen(r->vhost.text) + strlen(r->name.text) + (r->key.text ? strlen(r->key.text) : 0) +
                 (size_t)3 * ALLOCATION_BYTES;
    }
    bytes = bytes > GRANTS_FREE_BYTES ? bytes - GRANTS_FREE_BYTES : 0;
    if (bytes > budget_left(budget, BUDGET_ACCESS)) {
        return false;
    }
    g->budget = budget;
    budget_set(budget, BUDGET_ACCESS, &g->charged, bytes);
    return true;
}

void grants_replace(struct grants *g, struct grants *from)
{
    assert(from->holds == 1);
    const struct grants old = *g;
    g->list = from->list;
    g->authority = from->authority;
    g->budget = from->budget;
    g->charged = from->charged;
    g->version++;
    from->list = old.list;
    from->budget = old.budget;
    from->charged = old.charged;
    from->authority = old.authority;
    if (g->authority) {
        g->authority->moved(g->authority, g);
    }
    grants_release(from);
}

bool grants_at(const struct grants *g, size_t i, struct grant *out)
{
    const struct rule *r = rule_at(g, i);
    if (r) {
        *out = (struct grant){r->access, r->vhost.text, r->name.text, r->key.text, r->has_wildcards};
    }
    return r != NULL;
}

// In a grant's regular expression, {vhost} stands for the name of the vhost that is asked about.
static bool regex_matches(struct matcher *m, struct pattern *p, struct span vhost, struct span name)
{
    static const char VARIABLE[] = "{vhost}";
    if (!strstr(p->text, VARIABLE)) {
        return pattern_matches(m, p, name);
    }
    struct buf text = {0};
    const char *rest = p->text;
    for (const char *at; (at = strstr(rest, VARIABLE)); rest = at + strlen(VARIABLE)) {
        buf_printf(&text, "%.*s", (int)(at - rest), rest);
        for (size_t i = 0; i < vhost.len; i++) {
            buf_printf(&text, "\\x%02x", vhost.ptr[i]);
        }
    }
    buf_bytes(&text, rest, strlen(rest) + 1);
    struct pattern expanded;
    pattern_init(&expanded, (const char *)text.ptr);
    const bool matches = pattern_matches(m, &expanded, name);
    pattern_deinit(&expanded);
    buf_deinit(&text);
    return matches;
}

static bool rule_allows(struct rule *r, struct matcher *m, const struct access_question *q)
{
    if (q->subject != SUBJECT_VHOST && r->access != q->access) {
        return false;
    }
    struct pattern *const patterns[] = {&r->vhost, &r->name, &r->key};
    const struct span texts[] = {q->vhost, q->name, q->key};
    const size_t count = q->subject == SUBJECT_VHOST ? 1 : q->subject == SUBJECT_TOPIC ? 3 : 2;
    bool is_allowed = true;
    for (size_t i = 0; is_allowed && i < count; i++) {
        const char *text = patterns[i]->text;
        is_allowed = r->has_wildcards ? text && wildcard_matches(text, q->vhost, texts[i])
                                      : !text || regex_matches(m, patterns[i], q->vhost, texts[i]);
    }
    return is_allowed;
}

bool grants_allow(struct grants *g, struct matcher *m, const struct access_question *question)
{
    if (g->authority) {
        return g->authority->allows(g->authority, question);
    }
    struct rule *r;
    for (size_t i = 0; (r = rule_at(g, i)); i++) {
        if (rule_allows(r, m, question)) {
            return true;
        }
    }
    return false;
}
