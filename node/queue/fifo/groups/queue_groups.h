// SPDX-License-Identifier: Apache-2.0
// The index of a queue's message groups (docs/reference/message-groups.md): which message belongs to which
// group, in what order each group delivers, and whose turn it is.
//
// A message with a key is a member from its arrival until it is settled for good or dies. A group delivers
// its returned messages first, by rank, which counts first deliveries. Then it delivers the list of those
// that were never delivered. Messages without a key stay in the ordinary lists of the state machine, and
// queue_fsm_groups.c joins the two. Pure; the worker of the queue.
#pragma once
#include "node/base/map.h"
#include "node/base/reader.h"
#include "node/queue/fifo/groups/queue_group_table.h"
#include "node/queue/fifo/queue_heap.h"

// The state that is neither a group nor a message. A snapshot has it as it lies in memory.
struct queue_groups_state {
    uint64_t turns;         // It counts deliveries and new groups.
    uint64_t ranks;         // It counts first deliveries.
    uint64_t keyless_turn;  // As `turn` in struct queue_group.
    uint64_t began_index;   // Groups were turned on at this entry.
    uint64_t earlier_live;  // Messages without a group from before that entry, apart from dead letters.
    uint64_t earlier_ready;
    uint32_t concurrency;  // Of a group with a key; UINT32_MAX: no limit.
    uint16_t is_fair;
    uint16_t repeats_first;  // All returned messages go before the others, by rank. It is never turned off.
};

struct queue_groups {
    struct queue_groups_state state;
    struct queue_members members;
    struct queue_group_table table;
    struct queue_group_heap eligible;  // By whose turn it is.
    struct queue_group_heap expiring;  // By the deadline of the next ready message, if it has one.
    struct map returned;               // Group -> struct queue_heap, whose keys are ranks.
    struct map keyless_ranks;          // With `repeats_first`: index -> rank, of delivered keyless messages.
    uint64_t ready, returned_count, unsettled,
        scheduled;                                   // Members in these states. `ready` has the returned.
    uint64_t blocked;                                // Ready members of groups that are not eligible.
    uint32_t by_priority[QUEUE_PRIORITIES_CLASSIC];  // Ready members.
};

struct queue_groups *queue_groups_create(void);
void queue_groups_destroy(struct queue_groups *g);
void queue_groups_set_mode(struct queue_groups *g, bool is_fair, uint32_t concurrency);
void queue_groups_put_repeats_first(struct queue_groups *g);
uint64_t queue_groups_bytes(const struct queue_groups *g);
void queue_groups_check(const struct queue_groups *g);  // Asserts the full invariant.

// True if the group has `max_length` ready messages (0: no limit), or cannot be created.
bool queue_groups_is_full(const struct queue_groups *g, uint64_t fingerprint, uint32_t max_length);
// The group of a message; NULL if it has none. It is borrowed until the next change.
const struct queue_group *queue_groups_of(const struct queue_groups *g, uint64_t index);

// The life of a member. A new one is in the state MEMBER_SCHEDULED, from which one of the next two takes it.
void queue_groups_add(struct queue_groups *g, uint64_t fingerprint, queue_ref ref, uint32_t priority);
void queue_groups_append(struct queue_groups *g, uint64_t index, uint64_t expires_at);  // To its group's end.
void queue_groups_hold(struct queue_groups *g, uint64_t index);      // It becomes unsettled at once.
void queue_groups_note_due(struct queue_groups *g, uint64_t index);  // Before either, if it had a delay.
// A ready message becomes unsettled. `is_delivery` ends its group's turn. Otherwise it must leave at once.
struct queue_returned queue_groups_take(struct queue_groups *g, uint64_t index, bool is_delivery);
uint32_t queue_groups_failures(const struct queue_groups *g, uint64_t index);  // Of a ready member.
bool queue_groups_put_back(struct queue_groups *g, struct queue_returned m);   // False: it is no member.
bool queue_groups_leave(struct queue_groups *g, uint64_t index);               // Likewise.

// The lower, the sooner. `index` is that of the group's next message. With `repeats_first`, a returned
// message has {0, its rank} instead, which is lower than all of these.
struct queue_group_rank queue_groups_rank(const struct queue_groups *g, uint32_t priority, uint64_t unsettled,
                                          uint64_t index, uint64_t turn);
// The next message of the group whose turn it is, and of the one whose next message expires first; or NULL.
const struct queue_member *queue_groups_next(const struct queue_groups *g, struct queue_group_rank *rank);
const struct queue_member *queue_groups_next_to_expire(const struct queue_groups *g);

// Removes all ready members. `each` may be NULL.
void queue_groups_purge(struct queue_groups *g, void (*each)(void *ctx, queue_ref ref), void *ctx);
// Removes the returned members for which `take` returns true. It is much quicker than taking each.
void queue_groups_filter_returned(struct queue_groups *g, bool (*take)(void *ctx, queue_ref ref), void *ctx);
void queue_groups_retime(struct queue_groups *g, struct queue_retiming *t);
void queue_groups_trim(struct queue_groups *g);  // Frees the memory of groups that have gone, if it is much.

// ---- for queue_groups_snapshot.c ----

// Brings the heaps and the count of blocked messages up to date with the group, or removes it if it is empty.
void queue_groups_refresh(struct queue_groups *g, uint32_t group);
// These move a member into its group's list, among its unsettled messages, or among its returned ones.
void queue_groups_link(struct queue_groups *g, uint64_t index);
void queue_groups_unsettle(struct queue_groups *g, uint64_t index);
void queue_groups_push_returned(struct queue_groups *g, struct queue_returned m);
