// SPDX-License-Identifier: Apache-2.0
// Decides what becomes of the buffer queue of a link that is being retired.
//
// A buffer's name does not include that of the upstream. So two links of one exchange share it if their
// upstreams are the same broker, and have separate buffers with the same name if they are not. The other link
// is known to use this broker if one of its intermediate exchanges is found there, or if it has one of this
// link's addresses.
//
// Nothing is known of a link that has other addresses and has never connected. It gets a few seconds to do
// so. After that the buffer stays, even if it seems empty: a queue whose node is down is reported as not
// found, one without a majority as empty, and a quorum queue cannot be deleted on a condition.
#include "node/base/escape.h"
#include "node/base/reply_code.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include "node/broker/vhosts.h"
#include "node/link/federation/exchange_link.h"
#include "node/link/uri.h"
#include <strings.h>

enum { POLLS_MAX = 50 };

// In the order of certainty.
enum likeness { OTHER_VHOST, SAME_VHOST, SAME_ADDRESS };

static enum likeness compare_uris(const struct link_uri *a, const struct link_uri *b)
{
    if (!span_equal(link_uri_vhost(a), link_uri_vhost(b))) {
        return OTHER_VHOST;
    }
    if (!a->host || !b->host) {
        return a->host == b->host ? SAME_ADDRESS : SAME_VHOST;
    }
    return strcasecmp(a->host, b->host) == 0 && a->port == b->port ? SAME_ADDRESS : SAME_VHOST;
}

static enum likeness compare_upstreams(const struct upstream *own, const struct upstream *other)
{
    enum likeness best = OTHER_VHOST;
    struct buf why = {0};
    struct link_uri a, b;
    for (uint32_t i = 0; i < own->uris_count; i++) {
        if (!link_uri_parse(own->uris[i], &a, &why)) {
            continue;
        }
        for (uint32_t j = 0; j < other->uris_count; j++) {
            if (link_uri_parse(other->uris[j], &b, &why)) {
                const enum likeness likeness = compare_uris(&a, &b);
                best = likeness > best ? likeness : best;
                link_uri_deinit(&b);
            }
        }
        link_uri_deinit(&a);
    }
    buf_deinit(&why);
    return best;
}

static void note_use(struct exchange_link *x, enum buffer_use use)
{
    if (use > x->sharing.use) {
        x->sharing.use = use;
    }
}

// ---- the decision ----

static void decide(struct exchange_link *x)
{
    struct forwarder *f = &x->forwarder;
    if (x->sharing.use == USE_NONE) {
        intermediate_retire(x, BUFFER_IS_DELETED);
    } else if (x->sharing.use == USE_ESTABLISHED) {
        intermediate_retire(x, BUFFER_STAYS);
    } else if (x->sharing.polls++ < POLLS_MAX) {
        forwarder_wake_at(f, forwarder_now(f) + retry_longest_ns(RETRY_SOON));
    } else if (x->sharing.use == USE_EXPECTED) {
        link_warn(f->link,
                  "the buffer queue '%s' goes on collecting for another upstream that has not connected yet",
                  escape_name(buf_span(&x->buffer)).text);
        intermediate_retire(x, BUFFER_COLLECTS);
    } else {
        link_warn(f->link,
                  "the buffer queue '%s' stays with any messages in it, because another upstream may be the "
                  "same broker; if it is not, delete the queue by hand",
                  escape_name(buf_span(&x->buffer)).text);
        intermediate_retire(x, BUFFER_STAYS);
    }
}

// ---- the other links ----

static void end_look_up(struct exchange_link *x, const struct link_answer *answer,
                        enum buffer_use use_if_found)
{
    if (answer->code != REPLY_NOT_FOUND) {
        if (!forwarder_succeeded(&x->forwarder, answer, "look up the exchange of another link")) {
            return;
        }
        note_use(x, use_if_found);
    }
    if (--x->sharing.look_ups == 0) {
        decide(x);
    }
}

static void on_complete_exchange(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    end_look_up(ctx, answer, USE_ESTABLISHED);
}

static void on_other_exchange(void *ctx, struct link_end *end, const struct link_answer *answer)
{
    (void)end;
    end_look_up(ctx, answer, USE_EXPECTED);
}

static void look_up(struct exchange_link *x, const json_t *suffix, link_answer_fn *done)
{
    x->sharing.look_ups++;
    exchange_link_look_up(x, intermediate_name(x, json_string_value(suffix)), done);
}

static bool have_same(const json_t *a, const json_t *b, const char *key)
{
    return json_equal(json_object_get(a, key), json_object_get(b, key));
}

// `state` is what the other link has saved, and may be NULL.
static void examine_state(struct exchange_link *x, const json_t *state, enum likeness likeness)
{
    const json_t *own = link_state(x->forwarder.link);
    const bool has_named_buffer = have_same(state, own, "source");
    if (has_named_buffer && !have_same(state, own, "buffer")) {
        return;  // The cluster was renamed between the first starts of the two links.
    }
    const json_t *complete = has_named_buffer ? json_object_get(state, EXCHANGE_KEY_COMPLETE) : NULL;
    const json_t *others = has_named_buffer ? json_object_get(state, EXCHANGE_KEY_OTHERS) : NULL;
    if (likeness == SAME_ADDRESS) {
        note_use(x, USE_EXPECTED);
    }
    if (complete) {
        look_up(x, complete, on_complete_exchange);
    } else {
        note_use(x, USE_UNKNOWN);
    }
    for (size_t i = 0; i < json_array_size(others); i++) {
        look_up(x, json_array_get(others, i), on_other_exchange);
    }
}

// The link itself is among these if it has been defined again meanwhile. It will then start without its
// state.
static void examine_link(void *ctx, const struct link_name *id)
{
    struct exchange_link *x = ctx;
    const struct forwarder *f = &x->forwarder;
    struct link_plan plan;
    if (!federated_exchange_kind.plan(f->link->context, id, &plan)) {
        return;
    }
    struct upstream other;
    upstream_read(plan.definition, id, f->ops->source_key, &other);
    const enum likeness likeness = compare_upstreams(&f->upstream, &other);
    if (likeness != OTHER_VHOST && span_equal(other.source, f->upstream.source)) {
        json_t *state = link_state_of_other(f->link, id);
        examine_state(x, state, likeness);
        json_decref(state);
    }
    json_decref(plan.definition);
}

void shared_buffer_examine(struct forwarder *f)
{
    struct exchange_link *x = exchange_link_of(f);
    assert(x->is_retiring);
    assert(x->sharing.look_ups == 0);
    x->sharing.use = USE_NONE;
    struct broker_vhost *v = broker_vhost_find(f->link->context->broker, span_str(f->link->id.vhost));
    if (v) {
        federated_exchange_kind.each_of_exchange(v, f->link->id.name, examine_link, x);
    }
    if (x->sharing.look_ups == 0) {
        decide(x);
    }
}
