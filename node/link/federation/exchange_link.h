// SPDX-License-Identifier: Apache-2.0
// What the files of exchange links share. Owner thread: the link's worker.
#pragma once
#include "node/base/map_cursor.h"
#include "node/link/federation/forwarder.h"

enum pass_stage {
    PASS_NONE,
    PASS_BINDING,    // It makes the bindings that are missing upstream.
    PASS_UNBINDING,  // It removes those that it has not met.
};

// The bindings that a link has made from the upstream exchange to an intermediate exchange (bindings.c).
struct upstream_bindings {
    struct map made;           // The routing key with its length, then the arguments -> struct made_binding
    struct map_cursor cursor;  // Over the downstream bindings, and then over `made`.
    enum pass_stage stage;
    uint64_t pass;      // Numbers the passes.
    uint32_t requests;  // Those without an answer.
    bool is_following;  // An intermediate exchange is ready for them.
    bool wants_pass;
    uint64_t pass_after_ns;
    void (*caught_up)(struct forwarder *f);  // Called once, after the next pass. May be NULL.
};

// The steps from a connection to a consumer. A link that is being retired takes some of the same.
enum exchange_stage {
    EXCHANGE_CONNECTING,   // Until the upstream exchange is known to exist.
    EXCHANGE_CLEARING,     // It deletes the exchanges that earlier connections have left unfinished.
    EXCHANGE_SAVING_NAME,  // The name of the new intermediate exchange is being saved.
    EXCHANGE_DECLARING_BUFFER,
    EXCHANGE_DECLARING,  // The intermediate exchange.
    EXCHANGE_BINDING,    // That exchange gets the buffer queue and all the bindings.
    EXCHANGE_SAVING_COMPLETE,
    EXCHANGE_DELETING,  // The exchange that it replaces, and the buffer of a link that is being retired.
    EXCHANGE_CONSUMING,
    EXCHANGE_RETIRED,
};

enum { EXCHANGE_SUFFIX_BYTES = 40 };

// Keys of the saved state.
#define EXCHANGE_KEY_COMPLETE                                                                                \
    "exchange"  // The suffix of the intermediate exchange that had all the bindings last.
#define EXCHANGE_KEY_OTHERS "others"  // The suffixes of other ones that may exist, oldest first.

// What becomes of the buffer queue of a link that is being retired.
enum buffer_fate {
    BUFFER_IS_DELETED,
    BUFFER_STAYS,     // Only the link's intermediate exchanges are deleted.
    BUFFER_COLLECTS,  // The link's bindings stay too, until a later link replaces them.
};

// Whether another link uses the same buffer queue. The highest value of any link counts.
enum buffer_use {
    USE_NONE,
    USE_UNKNOWN,      // It has never connected, and may name the same broker.
    USE_EXPECTED,     // It names the same broker, but has not made its bindings there.
    USE_ESTABLISHED,  // Its bindings feed the buffer.
};

// The state of shared_buffer.c.
struct buffer_sharing {
    enum buffer_use use;
    uint32_t look_ups;  // Those without an answer.
    uint32_t polls;
};

// The state of outlet_choose.
struct exchange_link;
struct outlet_choice {
    uint8_t asked;  // The number of the outlet that is being looked up.
    void (*done)(struct exchange_link *x, json_t *state);
};

struct exchange_link {
    struct forwarder forwarder;  // First.
    enum exchange_stage stage;
    bool is_retiring;
    struct buf buffer;        // The name of the buffer queue.
    struct buf cluster_name;  // Of the downstream.

    struct buf intermediate;               // The buffer's name, a space and `suffix`.
    char suffix[EXCHANGE_SUFFIX_BYTES];    // Of the intermediate exchange that gets the bindings.
    char replaced[EXCHANGE_SUFFIX_BYTES];  // Of the one that had them before. May be empty.
    bool is_plain;       // The upstream lacks the type x-federation-upstream, so the link filters.
    uint32_t deletions;  // Those that have no answer yet.

    struct outlet_choice outlet_choice;

    uint64_t check_at_ns;
    uint32_t checks;  // The requests of a check that have no answer yet.
    struct upstream_bindings bindings;

    // These are used only while the link is being retired.
    struct buffer_sharing sharing;
    enum buffer_fate fate;
};

static inline struct exchange_link *exchange_link_of(struct forwarder *f)
{
    return container_of(f, struct exchange_link, forwarder);
}

// exchange_link.c. The first returns NULL if the exchange has just been deleted.
const struct broker_exchange *exchange_link_downstream(const struct exchange_link *x);
// Sets the link's timer to when its bindings or its check need it.
void exchange_link_schedule(struct exchange_link *x);

void exchange_link_move(struct exchange_link *x, enum exchange_stage next);
// These ask the upstream, and give `x` to `done`.
void exchange_link_request(struct exchange_link *x, struct link_request r, link_answer_fn *done);
void exchange_link_look_up(struct exchange_link *x, struct span exchange, link_answer_fn *done);

// buffer.c
// These are the first steps of a running link, and of one that is being retired. They lead to
// intermediate_begin and intermediate_retire.
void buffer_build(struct forwarder *f);
void buffer_retire(struct forwarder *f);
// Declares the buffer queue, and leads to intermediate_build.
void buffer_declare(struct exchange_link *x);
// Fails the link if the upstream or the intermediate exchange has gone.
void buffer_check(struct exchange_link *x);
// Whether the link may ever have declared a buffer queue.
bool buffer_was_declared(const struct link *l);

// shared_buffer.c: looks for other links that need the buffer queue, and leads to intermediate_retire.
void shared_buffer_examine(struct forwarder *f);

// intermediate.c: the steps from when the buffer has its name until the link consumes or is retired.
void intermediate_begin(struct exchange_link *x);
void intermediate_retire(struct exchange_link *x, enum buffer_fate fate);
// The result is valid until the forwarder's scratch buffer is used again.
struct span intermediate_name(struct exchange_link *x, const char *suffix);
void intermediate_build(struct exchange_link *x);
link_answer_fn intermediate_on_bound;  // The intermediate exchange now leads to the buffer.
void intermediate_on_saved(struct link *l);
void intermediate_note_failure(struct forwarder *f, const struct link_error *why);
// Whether a link that keeps its buffer has anything to do upstream when it is retired.
bool intermediate_needs_hand_over(const struct link *l);

// outlet.c
// Gives `done` a copy of the link's state that names an outlet, unless the link is to have none.
void outlet_choose(struct exchange_link *x, void (*done)(struct exchange_link *x, json_t *state));
// The link's outlet and that of its predecessor, as intermediate_name gives them. Empty if there is none.
struct span outlet_name(struct exchange_link *x);
struct span outlet_former_name(struct exchange_link *x);
// Leads the intermediate exchange to the buffer through the outlet, and then calls intermediate_on_bound.
void outlet_bind(struct exchange_link *x);

// bindings.c
// Starts binding the intermediate exchange, and calls `caught_up` once that has all the bindings.
void bindings_follow(struct exchange_link *x, void (*caught_up)(struct forwarder *f));
// Leaves the struct zeroed.
void bindings_deinit(struct upstream_bindings *b);
// Does a slice of the work that is due.
void bindings_advance(struct exchange_link *x);
uint64_t bindings_next(const struct upstream_bindings *b);
