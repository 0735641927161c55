// SPDX-License-Identifier: Apache-2.0
// Keeps queues with x-expires or the policy key `expires` alive while a migration has taken their clients
// away, or has not brought them yet. Warren needs that only in an open vhost.
#pragma once
#include "node/tools/migrate/migration.h"

// A run that resumes or undoes a cutover closes the clients before it has a plan. This notes in the
// statistics which policies the other broker's `definitions` give each queue, since its listing may not show
// them yet.
void expiry_note_policies(struct migration *m, json_t *definitions);
// Renews those of `queues` that can expire, and from then on whenever expiry_renew_due finds it necessary.
void expiry_watch(struct migration *m);
// Call it just after that. It returns an error answer if a cutover has no connection to renew some of them.
json_t *expiry_check_connection(const struct migration *m);
// Call it at least several times a second. It may run while a queue is being transferred.
void expiry_renew_due(struct migration *m);
// Notes that so many messages have moved, which matters if the queue expires nevertheless.
void expiry_note_moved(struct migration *m, json_t *queue, uint64_t messages);
// Renews them a last time, records the loss of any that has expired, and stops watching.
void expiry_finish(struct migration *m);
