// SPDX-License-Identifier: Apache-2.0
// Everything that the exploration knows at one point of a run: the replicas, their disks, the messages under
// way, and what the checks remember. It is one flat value, so the search can copy and hash it.
//
// Replica i lives on node i, and both count from 1. Terms, indexes and rounds stay small, so they are bytes.
#pragma once
#include "consensus/consensus.h"

// A run that exceeds one of these ends the program with an error, so they never narrow the search.
enum { NODES_MAX = 4, LOG_MAX = 14, TERMS_MAX = 24, READS_MAX = 12, WRITES_MAX = 16, PACKETS_MAX = 64 };
enum { HEAP_UNIT_BYTES = 16, HEAP_UNITS = 160 };

struct log_entry {
    uint8_t term;
    uint8_t members;  // Of a configuration: bit i for member i + 1, and bit i + 4 if it votes. Otherwise 0.
};

// It keeps the entries that a snapshot covers, for the checks. Those behind `last` are zero.
struct log {
    uint8_t last;
    struct log_entry at[LOG_MAX + 1];
};

struct disk {
    uint8_t term, vote;
    uint8_t snapshot;  // The last index that the snapshot covers.
    struct log log;
};

enum write_kind { WRITE_HARD_STATE, WRITE_TRUNCATION, WRITE_ENTRIES, WRITE_SNAPSHOT };

struct write {
    uint8_t kind;
    uint8_t term, vote;  // Of a hard state.
    uint8_t epoch;       // Of entries: the log's epoch when they were appended.
    uint8_t sender;      // Of a snapshot.
    struct log log;      // The disk's log once a write of any other kind than a hard state is done.
};

// These continue enum consensus_msg_type. The real host sends both beside the engine's messages.
enum { PACKET_SNAPSHOT = MSG_SNAPSHOT_DONE + 1, PACKET_SNAPSHOT_ANSWER };

// A struct consensus_msg in fewer bytes, with its entries and its place in the network.
struct packet {
    uint8_t type, from, to, term;
    uint8_t index, index_term, commit, acked, hint_index, hint_term, read_round, count;
    uint32_t lease_wait_ns;
    bool is_rejected, is_transfer, asks_lease;
    uint8_t gate;         // How many of its sender's writes must still complete before it leaves.
    bool is_held;         // It arrives only when a departure releases it.
    uint8_t reads_asked;  // How many read barriers had been asked for when it was made.
    struct log log;       // The entries that it carries, at their indexes.
    uint8_t unused[3];    // The hash must not meet padding.
};
static_assert(sizeof(struct packet) == 56, "a packet has no padding");

// The memory of one engine. Its address never changes, so a copy of the state keeps its pointers valid.
struct heap {
    uint8_t block_units[HEAP_UNITS];  // The length of the block that begins at each unit, or 0.
    _Alignas(16) uint8_t bytes[HEAP_UNITS * HEAP_UNIT_BYTES];
};

struct node {
    struct replica *replica;
    struct log log;  // In memory.
    struct disk disk;
    uint8_t commit;                // As last seen by the checks.
    uint8_t doubted;               // Bit i: its failure detector takes node i for dead.
    bool is_stalled;               // Its disk completes nothing.
    bool is_amnesiac;              // Its disk was wiped or damaged.
    bool is_installing;            // A snapshot is among its writes.
    uint8_t heard[NODES_MAX + 1];  // By sender: the highest `reads_asked` of its answers to appends.
    uint8_t writes_count;
    struct write writes[WRITES_MAX];  // They complete in this order. The unused ones are zero.
    struct heap heap;
};

struct shared {
    uint64_t now_ns;
    uint64_t lease_until_ns[NODES_MAX + 1];  // By node: the end of the lease on which it relies.
    struct log committed;                    // What any replica has ever taken for committed.
    uint8_t leaders[TERMS_MAX];              // By term.
    uint8_t reads_asked;
    uint8_t read_floors[READS_MAX];  // By barrier: what was committed when it was asked for.
    uint8_t removed;                 // Bit i: the removal of replica i was asked for, so its id is spent.
    uint8_t cut;                     // The node whose packets are all lost, or 0.
    uint8_t packets_count;
    uint8_t unused;
    struct packet packets[PACKETS_MAX];  // The oldest is first.
};

struct state {
    struct shared shared;
    uint64_t node_hashes[NODES_MAX + 1];  // 0 while a node has changed since it was hashed.
    struct node nodes[NODES_MAX + 1];
};

// What all runs of one exploration have in common.
struct group_shape {
    uint8_t nodes;
    uint8_t voters;       // Nodes 1 to this are the first members.
    uint8_t entries_max;  // In one append.
    bool has_first_leader;
    bool uses_leases;
};

extern struct state state;  // The current one. The engines point into it.
extern struct group_shape shape;

// Returns node `n` for a change. The engine's allocations come from its heap until the next call.
struct node *state_enter(uint32_t n);
uint64_t state_hash(void);
void state_copy(struct state *to, const struct state *from);

// The configuration that is in force at `index` of that log.
void log_config(const struct log *log, uint32_t index, struct config *out);
uint8_t config_members(const struct config *c);  // As in struct log_entry.
