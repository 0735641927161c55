// SPDX-License-Identifier: Apache-2.0
// Deliveries between nodes as 0.5.0 and older releases exchange them, before FEATURE_DELIVERY_GRANTS.
//
// Each consumer has a window, which QUEUE_ITEM_TAKEN opens as its socket takes the bytes. The receiving node
// drops what it has no memory for, and asks for it again. The leader chooses between this and credit, and
// each QUEUE_ITEM_DELIVER says which it is. Thread: the service's worker.
#pragma once
#include "node/queue/wire/queue_parts.h"

// ---- the leader ----

bool queue_legacy_is_needed(const struct queue_server *v);
// Whether the consumer's window is open. Once the level has risen, it changes the session over to credit.
bool queue_legacy_allows(struct queue_server_consumer *c);
bool queue_legacy_item_taken(struct queue_server *v, const struct queue_item *item);  // False if malformed.

// ---- the worker that reads the link ----

// For a delivery that is to be passed on over `lane`. Returns true if it was dropped instead.
bool queue_legacy_drop(struct queue_lane *lane, const struct queue_item *item);

// ---- the session ----

void queue_legacy_deliver(struct queue_session *s, struct queue_client_consumer *c, uint64_t before,
                          const struct queue_message *m);
bool queue_legacy_item_dropped(struct queue_session *s, const struct queue_item *item);  // Likewise.
bool queue_legacy_owes_taken(const struct queue_session *s, const struct queue_client_consumer *c);
void queue_legacy_send_taken(struct queue_session *s, struct queue_client_consumer *c);  // If it is owed.
