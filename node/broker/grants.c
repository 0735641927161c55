// SPDX-License-Identifier: Apache-2.0
#include "node/broker/grants.h"
#include "node/base/mem.h"
#include "node/broker/pattern.h"
#include <stdlib.h>

struct rule {
    enum broker_access access;
    struct pattern vhost, name;
    struct pattern key;  // Its text is NULL if every key is allowed.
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
    buf_deinit(&g->list);
    free(g);
}

bool grants_add(struct grants *g, const struct grant *grant)
{
    struct buf why = {0};
    const bool is_valid = !rule_at(g, GRANTS_MAX - 1) && (unsigned)grant->access < ACCESS_KINDS &&
                          pattern_check(grant->vhost, &why) && pattern_check(grant->name, &why) &&
                          (!grant->key || pattern_check(grant->key, &why));
    buf_deinit(&why);
    if (!is_valid) {
        return false;
    }
    struct rule r = {.access = grant->access};
    pattern_init(&r.vhost, grant->vhost);
    pattern_init(&r.name, grant->name);
    if (grant->key) {
        pattern_init(&r.key, grant->key);
    }
    buf_bytes(&g->list, &r, sizeof(r));
    return true;
}

void grants_replace(struct grants *g, struct grants *from)
{
    assert(from->holds == 1);
    const struct buf old = g->list;
    g->list = from->list;
    g->version++;
    from->list = old;
    grants_release(from);
}

bool grants_at(const struct grants *g, size_t i, struct grant *out)
{
    const struct rule *r = rule_at(g, i);
    if (r) {
        *out = (struct grant){r->access, r->vhost.text, r->name.text, r->key.text};
    }
    return r != NULL;
}

bool grants_open_vhost(struct grants *g, struct matcher *m, struct span vhost)
{
    struct rule *r;
    for (size_t i = 0; (r = rule_at(g, i)); i++) {
        if (pattern_matches(m, &r->vhost, vhost)) {
            return true;
        }
    }
    return false;
}

bool grants_allow(struct grants *g, struct matcher *m, struct span vhost, enum broker_access access,
                  struct span name, const struct span *key)
{
    struct rule *r;
    for (size_t i = 0; (r = rule_at(g, i)); i++) {
        if (r->access == access && pattern_matches(m, &r->vhost, vhost) &&
            pattern_matches(m, &r->name, name) &&
            (!key || !r->key.text || pattern_matches(m, &r->key, *key))) {
            return true;
        }
    }
    return false;
}
