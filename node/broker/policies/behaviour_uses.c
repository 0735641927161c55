// SPDX-License-Identifier: Apache-2.0
// The clients of this node that have relied on a behaviour of RabbitMQ 3 (compatibility.h).
//
// Worker 0 keeps them in memory, and copies them to the metadata store so that they outlast a restart. Each
// node writes only its own records, one at a time, and no client waits for that.
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include "node/broker/placement/membership.h"
#include "node/broker/policies/compatibility_parts.h"
#include "node/broker/record.h"
#include <stdio.h>

// For each behaviour of a vhost. Further clients share one entry, so that no behaviour goes unreported.
enum { CLIENTS_MAX = 20 };
enum {
    STALE_MS = 24 * 3600 * 1000,  // After so long without a use, a client makes room for a new one.
    PRECISION_MS = 3600 * 1000,   // The stored time of a client's last use may be so far behind.
};

const struct behaviour_use *broker_use_at(const struct broker_vhost *v, size_t position)
{
    const struct behaviour_use *uses = (const void *)v->behaviour_uses.ptr;
    return position < v->behaviour_uses.len / sizeof(*uses) ? &uses[position] : NULL;
}

// Returns whether the change is worth a write.
static bool merge(struct behaviour_use *known, struct behaviour_use use)
{
    const int64_t first_ms = use.first_ms < known->first_ms ? use.first_ms : known->first_ms;
    const bool is_much_later = use.last_ms / PRECISION_MS > known->last_ms / PRECISION_MS;
    if (use.last_ms >= known->last_ms) {
        *known = use;
    }
    known->first_ms = first_ms;
    return is_much_later;
}

static bool is_named(const struct behaviour_use *use)
{
    return use->client.protocol[0] != '\0';
}

// Returns whether the change is worth a write.
static bool remember(struct broker_vhost *v, struct behaviour_use use)
{
    struct behaviour_use *uses = (void *)v->behaviour_uses.ptr, *oldest = NULL;
    uint32_t clients = 0;
    for (size_t i = 0; i < v->behaviour_uses.len / sizeof(use); i++) {
        if (uses[i].behaviour != use.behaviour) {
            continue;
        }
        if (memcmp(&uses[i].client, &use.client, sizeof(use.client)) == 0) {
            return merge(&uses[i], use);
        }
        clients += is_named(&uses[i]);
        if (is_named(&uses[i]) && (!oldest || uses[i].last_ms < oldest->last_ms)) {
            oldest = &uses[i];
        }
    }
    assert(clients <= CLIENTS_MAX);
    if (clients < CLIENTS_MAX || !is_named(&use)) {
        buf_bytes(&v->behaviour_uses, &use, sizeof(use));
        return true;
    }
    const bool replaces_oldest = use.last_ms - oldest->last_ms > STALE_MS;
    struct behaviour_use unnamed = replaces_oldest ? *oldest : use;
    unnamed.client = (struct behaviour_client){0};
    if (replaces_oldest) {
        *oldest = use;
    }
    return remember(v, unnamed) || replaces_oldest;
}

void broker_note_use(struct broker_vhost *v, const struct behaviour_use *use)
{
    const uint32_t bit = 1u << use->behaviour;
    if (v->broker->config.configured_behaviours & bit) {
        return;
    }
    if (broker_vhost_behaves(v, use->behaviour)) {
        if (remember(v, *use)) {
            v->unsaved_behaviours |= bit;
            v->broker->compatibility->save_at = 0;
        }
    } else if (behaviour_is_silent(use->behaviour) && !(v->logged_behaviours & bit)) {
        v->logged_behaviours |= bit;
        log_notice(
            "user '%s' at %s has met a difference from RabbitMQ 3 in vhost '%s' (%s): by default, %s. If the "
            "application was written for 3, use update_vhost_metadata --compatibility 3, or set "
            "warren.compatibility = 3",
            escape_name(span_str(use->client.user)).text, use->client.host,
            escape_name(span_str(v->name)).text, behaviour_name(use->behaviour),
            behaviour_under_4(use->behaviour));
    }
}

// ---- the records ----

static struct span own_leaf(const struct broker *b, enum behaviour behaviour, struct buf *storage)
{
    storage->len = 0;
    buf_printf(storage, PATH_BEHAVIOUR_USES "%s:%.200s", behaviour_name(behaviour), b->config.node_name);
    assert(storage->len <= META_NAME_MAX);
    return buf_span(storage);
}

static void load(struct broker_vhost *v, enum behaviour behaviour, struct span payload)
{
    Warren__BehaviourUsesRecord *r = warren__behaviour_uses_record__unpack(NULL, payload.len, payload.ptr);
    for (size_t i = 0; r && i < r->n_uses; i++) {
        const Warren__BehaviourUse *stored = r->uses[i];
        struct behaviour_use use = {
            .behaviour = behaviour, .first_ms = stored->first_ms, .last_ms = stored->last_ms};
        snprintf(use.client.user, sizeof(use.client.user), "%s", stored->user);
        snprintf(use.client.host, sizeof(use.client.host), "%s", stored->host);
        snprintf(use.client.protocol, sizeof(use.client.protocol), "%s", stored->protocol);
        snprintf(use.client.product, sizeof(use.client.product), "%s", stored->product);
        snprintf(use.connection_name, sizeof(use.connection_name), "%s", stored->connection_name);
        remember(v, use);
    }
    warren__behaviour_uses_record__free_unpacked(r, NULL);
}

void behaviour_uses_told(struct broker *b, const struct meta_change *c)
{
    struct broker_vhost *v = broker_vhost_find(b, c->path->names[1]);
    struct buf leaf = {0};
    for (enum behaviour behaviour = 0; b->config.worker == 0 && behaviour < BEHAVIOURS; behaviour++) {
        if (span_equal(c->path->names[2], own_leaf(b, behaviour, &leaf))) {
            records_note(b, c);
            if (v && !c->is_deleted) {
                load(v, behaviour, c->payload);
            }
        }
    }
    buf_deinit(&leaf);
}

struct saving {
    struct broker *broker;
    struct span vhost;  // Owned.
    enum behaviour behaviour;
};

static void on_saved(void *ctx, const struct broker_result *r)
{
    struct saving *s = ctx;
    struct compatibility *c = s->broker->compatibility;
    assert(c->is_saving);
    c->is_saving = false;
    struct broker_vhost *v = broker_vhost_find(s->broker, s->vhost);
    if (v && r->rc != RC_OK) {
        v->unsaved_behaviours |= 1u << s->behaviour;
        c->save_at = membership_now(s->broker) + retry_shortest_ns(RETRY_RARELY);
    }
    free_span(s->vhost);
    free(s);
}

static void save(struct broker_vhost *v, enum behaviour behaviour)
{
    Warren__BehaviourUse entries[CLIENTS_MAX + 1], *pointers[CLIENTS_MAX + 1];
    Warren__BehaviourUsesRecord r = WARREN__BEHAVIOUR_USES_RECORD__INIT;
    r.uses = pointers;
    const struct behaviour_use *use;
    for (size_t i = 0; r.n_uses <= CLIENTS_MAX && (use = broker_use_at(v, i)); i++) {
        if (use->behaviour != behaviour) {
            continue;
        }
        Warren__BehaviourUse *stored = &entries[r.n_uses];
        pointers[r.n_uses++] = stored;
        warren__behaviour_use__init(stored);
        stored->user = record_text(use->client.user);
        stored->host = record_text(use->client.host);
        stored->protocol = record_text(use->client.protocol);
        stored->product = record_text(use->client.product);
        stored->connection_name = record_text(use->connection_name);
        stored->first_ms = use->first_ms;
        stored->last_ms = use->last_ms;
    }
    struct saving *s = mem_alloc(sizeof(*s));
    *s = (struct saving){v->broker, copy_span(span_str(v->name)), behaviour};
    struct buf leaf = {0};
    const struct record_edit edit = {.path = path_in_vhost(s->vhost, own_leaf(v->broker, behaviour, &leaf)),
                                     .fields = &r.base,
                                     .how = PUT_ANY,
                                     .needs = {path_vhost(s->vhost)}};
    v->unsaved_behaviours &= ~(1u << behaviour);
    v->broker->compatibility->is_saving = true;
    record_edit(v->broker, &edit, on_saved, s);
    buf_deinit(&leaf);
}

uint64_t behaviour_uses_turn(struct broker *b, uint64_t now)
{
    struct compatibility *c = b->compatibility;
    if (c->is_saving) {
        return UINT64_MAX;  // The answer brings another turn.
    }
    if (now < c->save_at) {
        return c->save_at;
    }
    uint32_t pos = 0;
    for (struct broker_vhost *v; (v = map_next(&b->vhosts, &pos, NULL, NULL));) {
        if (v->unsaved_behaviours != 0) {
            save(v, (enum behaviour)__builtin_ctz(v->unsaved_behaviours));
            return now;
        }
    }
    c->save_at = UINT64_MAX;
    return UINT64_MAX;
}
