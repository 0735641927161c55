// SPDX-License-Identifier: Apache-2.0
// Whether a virtual host serves clients. A vhost that exists on two brokers is open on at most one of them
// (decision 47). A closed one refuses connections, runs no links and lets nobody publish or get over HTTP.
// Operators can still manage it, and its queues still expire and dead-letter their messages.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"
#include "node/queue/queue_role.h"

// The values are stored. A state is closed unless it says otherwise, as is one that this version does not
// know.
enum vhost_state {
    VHOST_OPEN,
    VHOST_CLOSED,      // The peer may serve it.
    VHOST_MOVING_IN,   // A cutover from the peer has begun. The peer's definitions count.
    VHOST_MOVING_OUT,  // A cutover to the peer has begun. The definitions here count.
    // The rest belong to standbys (node/standby/README.md).
    VHOST_STANDBY,      // It follows the peer.
    VHOST_PROMOTING,    // Its copies become ordinary queues.
    VHOST_SETTLING,     // A primary begins to hand over. It stops its clients and its links.
    VHOST_FREEZING,     // Its queues become passive.
    VHOST_FROZEN,       // The last round runs.
    VHOST_HANDED_OVER,  // The peer serves it.
    VHOST_REOPENING,    // The handover has been given up. It serves clients, but runs no links yet.
    VHOST_STATES,
};
const char *vhost_state_name(enum vhost_state state);
MUST_USE bool vhost_state_parse(const char *name, enum vhost_state *out);

enum { VHOST_NOTES_BYTES_MAX = 768 << 10, VHOST_PEER_BYTES_MAX = 1024 };

struct vhost_status {
    enum vhost_state state;
    uint64_t epoch;         // Counts the changes of this status.
    const char *peer;       // The other broker's address, without credentials.
    const char *notes;      // What the program that moves the vhost keeps between its runs.
    struct span standby;    // See standby_records.h.
    uint64_t skip_offsets;  // The gap that each stream leaves when it stops being a copy.
};
struct vhost_status broker_vhost_status(const struct broker_vhost *v);  // For NULL it is open, at epoch 0.
// The one check for protocols, links and HTTP. Returns NULL if the vhost is open or NULL, and otherwise a
// phrase that can follow its name.
const char *broker_vhost_why_closed(const struct broker_vhost *v);
// The first two steps of a handover. Clients must leave, and that must neither send a will nor delete a
// queue.
bool broker_vhost_is_handing_over(const struct broker_vhost *v);
const char *broker_vhost_why_no_clients(const struct broker_vhost *v);  // It is closed, or handing over.
// Until it is called with 0, an open vhost with a standby counts as closed on this worker, unless that
// standby has been heard since this time of the cluster.
void broker_await_standbys(struct broker *b, int64_t since_ms);
bool broker_vhost_awaits_standby(const struct broker_vhost *v);
// A change of the role gives every queue new settings with a higher version, as a change of policy does.
enum queue_role broker_vhost_queue_role(const struct broker_vhost *v);
uint64_t
broker_vhost_role_epoch(const struct broker_vhost *v);  // The epoch at which that last changed, or 0.
// Records that were written before that change have a lower version than this. It is 0 if there was none.
uint64_t broker_vhost_role_version(const struct broker_vhost *v);
// Whether its contents must stay as they are: no operator changes them, no will is sent, and nothing expires.
bool broker_vhost_is_passive(const struct broker_vhost *v);
const char *broker_vhost_why_unchangeable(const struct broker_vhost *v);  // NULL unless it is passive.

// Replaces the status, and creates the vhost if it is absent. RC_CONFLICT unless `next->epoch` is one above
// the current epoch, so only one of two competing commands succeeds.
void broker_vhost_set_status(struct broker *b, const char *name, const struct vhost_status *next,
                             broker_done_fn *done, void *ctx);
