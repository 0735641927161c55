// SPDX-License-Identifier: Apache-2.0
// What exchange and queue links share: a connection to the upstream, one to the downstream vhost, and the
// way of a message from its delivery on the first to its confirm on the second.
//
// A forwarder is the first member of a link's `run`. Thread: the link's worker.
#pragma once
#include "node/base/map.h"
#include "node/broker/routing/exchange_federation.h"
#include "node/link/blockage.h"
#include "node/link/federation/upstream.h"
#include "node/link/headers.h"

struct forwarder;

struct forwarder_ops {
    const char *source_key;  // As for upstream_read.
    bool is_mandatory;       // A message without a route goes back to the upstream.
    // The ends are open.
    void (*opened)(struct forwarder *f);
    // Changes the headers in `f->edit`, and sets where the message goes. Returns false to drop it.
    bool (*prepare)(struct forwarder *f, const struct link_delivery *d, struct link_message *out);
    // Both may be NULL. The consumer has started or has been cancelled; the upstream end has failed.
    void (*consumer_changed)(struct forwarder *f);
    void (*upstream_failed)(struct forwarder *f, const struct link_error *why);
    // Called at `wake_at_ns`, which has been reset.
    void (*wake)(struct forwarder *f);
};

enum forwarder_state {
    FORWARDER_OPENING,
    FORWARDER_OPEN,
    FORWARDER_FINISHING,  // It must not start a consumer or new requests.
};

// Each state leads to the next, and the last to the first.
enum consumer_state { CONSUMER_NONE, CONSUMER_STARTING, CONSUMER_ACTIVE, CONSUMER_CANCELLING };

enum refusal_state {
    REFUSAL_NONE,
    REFUSAL_PAUSED,   // The downstream has refused a message, so the upstream is paused.
    REFUSAL_WATCHED,  // The link counts as stalled, although the message may have gone elsewhere meanwhile.
};

struct forwarder {
    struct link *link;
    const struct forwarder_ops *ops;
    struct upstream upstream;
    struct link_end *from, *to;  // `to` is NULL in a link that is being retired.
    enum forwarder_state state;
    uint32_t opening;  // Ends that are not open yet.
    enum consumer_state consumer;
    struct map unconfirmed;  // The number of a publish -> the tag of its delivery, in the pointer.
    enum refusal_state refusal;
    uint64_t refusal_ends_ns;  // When that state ends. UINT64_MAX for REFUSAL_NONE.
    struct blockage blockage;
    uint64_t first_ignored;  // The tag of the first delivery that was ignored during a blockage, or 0.
    uint64_t wake_at_ns;
    struct link_edit edit;
    struct buf scratch;
};

// `f` is zeroed memory from malloc, and becomes the link's `run`.
void forwarder_start(struct forwarder *f, struct link *l, const struct forwarder_ops *ops,
                     bool has_downstream);
// Closes the ends. The caller frees the memory.
void forwarder_stop(struct forwarder *f);
void forwarder_wake_at(struct forwarder *f, uint64_t at_ns);
uint64_t forwarder_now(const struct forwarder *f);

// The first needs CONSUMER_NONE, and the second CONSUMER_ACTIVE. `arguments` is a field table.
void forwarder_consume(struct forwarder *f, struct span queue, struct span arguments);
void forwarder_cancel(struct forwarder *f);
// Fails the link if the upstream has refused a request, which is described as "declare the queue", say.
MUST_USE bool forwarder_succeeded(struct forwarder *f, const struct link_answer *answer, const char *request);

// For struct link_kind.
void forwarder_finish(struct link *l);
void forwarder_wake(struct link *l);
void forwarder_describe(const struct link_name *id, const json_t *definition, const struct link *l,
                        const char *source_key, json_t *row);
