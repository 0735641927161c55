// SPDX-License-Identifier: Apache-2.0
// Permissions that came with a login, in place of those that are stored under the user's name.
//
// Thread: the worker that made them.
#pragma once
#include "node/base/buf.h"
#include "node/base/rc.h"

struct matcher;

enum broker_access { ACCESS_CONFIGURE, ACCESS_WRITE, ACCESS_READ, ACCESS_KINDS };
enum { GRANTS_MAX = 2048 };

// The texts are regular expressions, which match anywhere in a name as those of stored permissions do.
struct grant {
    enum broker_access access;
    const char *vhost, *name;
    const char *key;  // The routing keys that it allows on a topic exchange; NULL allows all.
};

struct grants {
    uint32_t holds;
    uint64_t version;  // Rises when the list is replaced, so that what was cached can be dropped.
    struct buf list;   // Private to grants.c.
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
// Gives `g` the list of `from`, for everyone who holds it, and releases `from`.
void grants_replace(struct grants *g, struct grants *from);
// Returns false behind the last one.
bool grants_at(const struct grants *g, size_t i, struct grant *out);

bool grants_open_vhost(struct grants *g, struct matcher *m, struct span vhost);
// `key` is NULL unless a routing key of a topic exchange is to be checked.
bool grants_allow(struct grants *g, struct matcher *m, struct span vhost, enum broker_access access,
                  struct span name, const struct span *key);
