// SPDX-License-Identifier: Apache-2.0
// The state of one replica, shared by the files of the engine. Owner thread: the stream's worker.
#pragma once
#include "consensus/follow/follow.h"

#define FOLLOW_GREETING UINT64_MAX  // The `index` of a rejection that answers no message.

// What the leader knows of one member.
struct follow_peer {
    uint64_t next;    // The next index to send.
    uint64_t stored;  // It has stored the leader's log up to here.
    uint64_t commit_sent;
    uint64_t round_sent, round_acked;  // Of read barriers.
    uint64_t retry_at_ns;              // It is probed again unless it makes progress by then; 0: not set.
    bool is_probing;                   // Where the logs agree is not known, so no entries are sent.
    bool is_probe_sent;
    bool is_down;
};

struct replica {
    uint64_t group, id;
    uint64_t epoch, leader;  // `leader` is 0 while fenced.
    struct config *config;   // Allocated only as long as its members.

    uint64_t base, base_epoch;  // The entry before the first one.
    uint64_t last, durable, commit, applied;
    uint64_t log_epoch;  // Rises at each truncation.
    struct term_run *runs;
    uint32_t runs_count;

    // On a follower, all since the epoch was granted:
    uint64_t matched;         // The log equals the leader's up to here.
    uint64_t acked;           // What the leader was last told.
    uint64_t catch_up_index;  // The leader's last index when it was first heard; 0 before that.
    uint64_t round;           // On the leader: the newest read barrier.

    // On the leader:
    struct follow_peer *peers;  // By position in `config`; NULL on a follower.
    uint64_t epoch_first;       // The index of the entry that opened the epoch.
    uint64_t read_id;
    bool is_reading;
};

static inline uint64_t follow_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

// follow.c
uint64_t follow_epoch_at(const struct replica *r, uint64_t index);
// Returns the highest index up to `index` whose epoch is at most `epoch`, or a value below r->base if the log
// has none; with base 0 there always is one.
uint64_t follow_agreement(const struct replica *r, uint64_t index, uint64_t epoch);
void follow_extend(struct replica *r, uint64_t last, uint64_t epoch);

// follow_leader.c
void follow_lead(struct replica *r, struct consensus_out *out);
void follow_advance_commit(struct replica *r, struct consensus_out *out);
void follow_on_reply(struct replica *r, const struct consensus_msg *m, struct consensus_out *out);
void follow_probe(struct replica *r, uint32_t position, uint64_t index, struct consensus_out *out);
void follow_next_send(struct replica *r, uint32_t position, struct consensus_send *out);
void follow_sent(struct replica *r, uint32_t position, uint64_t last_index_sent, uint64_t now_ns);
uint64_t follow_deadline(const struct replica *r);
void follow_timeout(struct replica *r, uint64_t now_ns, struct consensus_out *out);
enum rc follow_read_barrier(struct replica *r, uint64_t id, uint64_t now_ns, struct consensus_out *out);

// follow_follower.c
void follow_greet(struct replica *r, struct consensus_out *out);
void follow_acknowledge(struct replica *r, bool is_forced, struct consensus_out *out);
void follow_on_append(struct replica *r, const struct consensus_msg *m, struct consensus_out *out);

uint64_t follow_stored_by(const struct replica *r, uint32_t position);
