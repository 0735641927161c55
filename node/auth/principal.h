// SPDX-License-Identifier: Apache-2.0
// A principal is what a login gives: a name, tags, grants and an expiry.
//
// The struct is a value that owns its tags and a hold on its grants. It may be moved by assignment.
// Thread: the worker that made it.
#pragma once
#include "node/broker/access/grants.h"

struct auth_backend;

// What a user's tags allow in management. A higher role includes the bits of those it implies.
enum { USER_MANAGEMENT = 1, USER_POLICYMAKER = 2, USER_MONITORING = 4, USER_ADMINISTRATOR = 8 };

struct principal {
    char name[256];                         // Empty only before a login.
    const struct auth_backend *backend;     // The one that accepted the credentials.
    const struct auth_backend *authorizer;  // The one that gives the permissions.
    char **tags;
    uint32_t tags_count;
    uint32_t fixed_tags_count;  // If those are two, the first so many tags are not from a stored user.
    uint8_t roles;              // The USER_ bits of the tags.
    bool is_impersonator;       // It has that tag.
    // NULL only if a back end has asked for the permissions that are stored under the name.
    struct grants *grants;
    int64_t expires_at_ms;                  // Since 1970; 0: never.
    int64_t max_connections, max_channels;  // -1: no limit.
    uint64_t serial;                        // The back end's. It tells users of the same name apart.
};

// Makes a principal without a name, tags, grants or limits.
void principal_init(struct principal *p);
void principal_deinit(struct principal *p);
// Copies a principal whose grants, if it has any, are a list.
void principal_copy(struct principal *to, const struct principal *from);
// Returns false, and leaves the name empty, if it is too long or has a NUL.
bool principal_set_name(struct principal *p, struct span name);
void principal_add_tag(struct principal *p, struct span tag);
// Removes all tags but the first `count`.
void principal_keep_tags(struct principal *p, uint32_t count);
// Returns false if a pattern is not valid or there are too many grants.
MUST_USE bool principal_grant(struct principal *p, const struct grant *grant);
