// SPDX-License-Identifier: Apache-2.0
// The threads that talk to LDAP servers. Each has one connection, starts when all others are busy, and ends
// when it has been idle. The pool and its first thread last as long as the process.
#pragma once
#include "node/auth/ldap/connection.h"
#include "node/base/list.h"

enum { LDAP_WAITING_MAX = 4096 };

struct ldap_job {
    // On a thread of the pool. It is called again with another connection if it fails and `c` is lost.
    enum auth_verdict (*run)(struct ldap_job *job, struct ldap_connection *c);
    // Frees the job. With a query it runs on that query's worker, and answers it. Otherwise on any thread.
    void (*end)(struct ldap_job *job, struct auth_query *q);
    uint64_t owner;  // A hash of the user. The jobs of one user get only a share of the connections.
    enum auth_verdict verdict;
    char reason[AUTH_REASON_BYTES];  // The connection's error, unless `run` has written another.

    // Private.
    struct auth_query *query;  // NULL once it is cancelled.
    struct list link;
    bool is_waiting;
    uint64_t deadline_ns;
};

struct ldap_pool;

struct ldap_pool *ldap_pool_create(const struct ldap_client *client);
// On the query's worker. Returns NULL, or why the job was not taken.
const char *ldap_pool_submit(struct ldap_pool *p, struct ldap_job *job, struct auth_query *q,
                             uint32_t timeout_ms);
void ldap_pool_cancel(struct ldap_pool *p, struct ldap_job *job);
