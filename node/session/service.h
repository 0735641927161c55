// SPDX-License-Identifier: Apache-2.0
// The session service as the files of node/session see it. Owner thread: the worker's.
#pragma once
#include "node/session/session.h"

struct session_service {
    struct session_service_config config;
    struct rng rng;
    struct list sessions;  // session.link
    uint32_t sessions_count;
    uint64_t ids;             // Sessions numbered so far.
    uint32_t alarms;          // SESSION_ALARM_ bits.
    uint64_t access_version;  // Of the users and vhosts that the sessions were last checked against.

    // Work that must not happen inside a callback of a queue, and is put off to the turn.
    struct list dirty;      // publisher.turn_link: it has confirms to report.
    struct list destroyed;  // publisher.turn_link: to be freed.
    struct list dying;      // publisher_queue.dying_link: to be closed or freed.

    // Scratch memory of the publication that was prepared last.
    struct buf headers, properties;
    struct span *keys;
    bool *bcc;
    uint32_t keys_cap;
};

// Fills in `error` and returns false.
bool session_refuse(struct session_error *error, uint16_t code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
// session_require for a user without a session. `v` may be NULL: the vhost is gone.
MUST_USE bool session_check_access(struct broker *b, struct broker_vhost *v, struct span vhost,
                                   struct span user, enum broker_access access, const char *kind,
                                   struct span name, struct session_error *error);
// Closes the session if its user or vhost has been deleted.
void session_recheck(struct session *session);
// Asks the protocol to close, once. Returns false if it has been asked before.
bool session_close(struct session *session, const char *reason);

// publisher.c: the publishers' part of the turn, and of the service's end.
void publishers_turn(struct session_service *s);
