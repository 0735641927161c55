// SPDX-License-Identifier: Apache-2.0
// What the files of exchange links share. Owner thread: the link's worker.
#pragma once
#include "node/base/map_cursor.h"
#include "node/link/federation/forwarder.h"

// The bindings that a link has made from the upstream exchange to an intermediate exchange (bindings.c).
struct upstream_bindings {
    struct map made;           // The routing key with its length, then the arguments -> struct made_binding
    struct map_cursor cursor;  // Over the downstream bindings, and then over `made`.
    enum { PASS_NONE, PASS_BINDING, PASS_UNBINDING } stage;
    uint64_t pass;      // Numbers the passes.
    uint32_t requests;  // Those without an answer.
    bool is_following;  // An intermediate exchange is ready for them.
    bool wants_pass;
    uint64_t pass_after_ns;
    void (*caught_up)(struct forwarder *f);  // Called once, after the next pass. May be NULL.
};

struct exchange_link {
    struct forwarder forwarder;  // First.
    struct buf buffer;           // The name of the buffer queue.
    struct buf intermediate;     // That name, a space and `letter`.
    struct buf cluster_name;     // Of the downstream.
    char letter;                 // 'A' or 'B': the intermediate exchange that gets the bindings.
    bool exists[2];              // Which of the two were there when the link connected.
    uint32_t lookups;            // Of those two, the ones that have been answered.
    bool is_plain;               // The upstream lacks the type x-federation-upstream, so the link filters.
    bool is_declaring;           // The declaration of an intermediate exchange is under way.
    uint64_t check_at_ns;
    uint32_t checks;  // The requests of a check that have no answer yet.
    struct upstream_bindings bindings;
};

static inline struct exchange_link *exchange_link_of(struct forwarder *f)
{
    return container_of(f, struct exchange_link, forwarder);
}

// exchange_link.c. The first returns NULL if the exchange has just been deleted.
const struct broker_exchange *exchange_link_downstream(const struct exchange_link *x);
// Sets the link's timer to when its bindings or its check need it.
void exchange_link_schedule(struct exchange_link *x);

// buffer.c: declares the buffer queue and what leads to it, and then starts the consumer.
void buffer_build(struct forwarder *f);
// Fails the link if the upstream or the intermediate exchange has gone.
void buffer_check(struct exchange_link *x);
void buffer_note_failure(struct forwarder *f, const struct link_error *why);
// Whether the link has ever declared a buffer queue. If so, the other function deletes it and finishes.
bool buffer_was_declared(const struct link *l);
void buffer_delete(struct forwarder *f);

// bindings.c
// Starts binding the intermediate exchange, and calls `caught_up` once that has all the bindings.
void bindings_follow(struct exchange_link *x, void (*caught_up)(struct forwarder *f));
// Leaves the struct zeroed.
void bindings_deinit(struct upstream_bindings *b);
// Does a slice of the work that is due.
void bindings_advance(struct exchange_link *x);
uint64_t bindings_next(const struct upstream_bindings *b);
