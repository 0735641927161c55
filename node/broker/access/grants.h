// SPDX-License-Identifier: Apache-2.0
// Permissions that came with a login, in place of those that are stored under the user's name. They are a
// list of grants, or an authority that is asked about each use.
//
// No check waits. If the authority has no answer yet, the check fails and the question is put. Whoever can
// repeat the work then calls grants_wait, and whoever does not has denied.
//
// Thread: the worker that made them.
#pragma once
#include "node/base/buf.h"
#include "node/base/list.h"
#include "node/base/rc.h"

struct budget;
struct grants;
struct matcher;

enum broker_access { ACCESS_CONFIGURE, ACCESS_WRITE, ACCESS_READ, ACCESS_KINDS };
enum {
    GRANTS_MAX = 2048,
    GRANTS_FREE_BYTES = 64 << 10,  // About 200 grants. They count as part of a connection's fixed cost.
};

// The texts are regular expressions, which match anywhere in a name as those of stored permissions do.
struct grant {
    enum broker_access access;
    const char *vhost, *name;
    const char *key;  // The routing keys that it allows on a topic exchange; NULL allows all.
    // The texts are patterns of wildcard.h instead, and without `key` no routing key is allowed.
    bool has_wildcards;
};

enum access_subject { SUBJECT_VHOST, SUBJECT_QUEUE, SUBJECT_EXCHANGE, SUBJECT_TOPIC };

// `kind` is "queue" or "exchange".
static inline enum access_subject access_subject_of(const char *kind)
{
    return kind[0] == 'q' ? SUBJECT_QUEUE : SUBJECT_EXCHANGE;
}

// May the user do this?
struct access_question {
    enum access_subject subject;
    struct span vhost;
    enum broker_access access;  // Not for a vhost.
    struct span name;           // Of the queue or exchange.
    struct span key;            // Only for a topic.
};

// Owned by whoever waits, who sets `done`. It needs no other initialisation than zeroes.
struct grants_wait {
    // The checks should be repeated. It is called once, from the worker's turn, at the latest at the back
    // end's deadline.
    void (*done)(struct grants_wait *w);
    struct list link;  // Private.
};

// Someone outside the broker who decides. node/auth implements it.
struct authority {
    bool (*allows)(struct authority *a, const struct access_question *question);
    bool (*wait)(struct authority *a, struct grants_wait *w);  // As grants_wait.
    // It now belongs to other grants, after grants_replace.
    void (*moved)(struct authority *a, struct grants *to);
    void (*destroy)(struct authority *a);
    const char *refusal;  // What the client may know about the last refusal, to end its error; or "".
};

// An authority keeps the answers of at least this many checks. Work that makes more at once may have to wait
// again and again, so it needs a deadline of its own.
enum { GRANTS_CHECKS_MAX = 100 };

struct grants {
    uint32_t holds;
    uint64_t version;             // Rises when a check that succeeded must be made again.
    struct buf list;              // Private to grants.c.
    struct authority *authority;  // Owned. NULL if the list decides.
    struct budget *budget;        // Of `charged`, or NULL.
    uint64_t charged;
};

// Who asks for something. All parts are borrowed.
struct broker_caller {
    struct span name;       // Empty for an operator or the broker itself, who may do everything.
    struct grants *grants;  // NULL: the permissions that are stored under the name apply.
    const char *client_id;  // What {client_id} stands for in topic permissions. May be NULL.
};
#define BROKER_ITSELF ((struct broker_caller){0})

// Gives one hold on a list that allows nothing.
struct grants *grants_create(void);
// Both accept NULL.
struct grants *grants_hold(struct grants *g);
void grants_release(struct grants *g);
// Copies the grant. Returns false if a pattern is not valid or the list is full.
MUST_USE bool grants_add(struct grants *g, const struct grant *grant);
// Charges what a finished list takes beyond GRANTS_FREE_BYTES, for as long as it exists. Returns false, and
// charges nothing, if the account lacks that much.
MUST_USE bool grants_charge(struct grants *g, struct budget *budget);
// Gives `g` the list of `from`, for everyone who holds it, and releases `from`.
void grants_replace(struct grants *g, struct grants *from);
// Returns false behind the last one.
bool grants_at(const struct grants *g, size_t i, struct grant *out);

bool grants_allow(struct grants *g, struct matcher *m, const struct access_question *question);

// The next three accept NULL for `g`.
static inline bool grants_are_asked(const struct grants *g)
{
    return g && g->authority;
}
// Call it right after a check has failed. If that was for want of an answer, it returns true and `w` waits
// for the answer. Otherwise the refusal stands. `g` must be held while `w` waits.
MUST_USE static inline bool grants_wait(struct grants *g, struct grants_wait *w)
{
    return grants_are_asked(g) && g->authority->wait(g->authority, w);
}
static inline const char *grants_refusal(const struct grants *g)
{
    return grants_are_asked(g) ? g->authority->refusal : "";
}
// Accepts one that is not waiting.
static inline void grants_wait_cancel(struct grants_wait *w)
{
    if (w->link.next) {
        list_remove(&w->link);
    }
}
