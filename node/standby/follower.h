// SPDX-License-Identifier: Apache-2.0
// The standby's side of one connection to its primary.
//
// Its work is one chain of steps: prepare.c, then round.c again and again, with takeover.c between two
// rounds. Each step names the next, and waits for one thing. After a failure the chain ends at its next step,
// so nothing is ever cancelled. Thread: worker 0.
#pragma once
#include "node/standby/client.h"
#include "node/standby/wire.h"

enum {
    STANDBY_NOTICES_MAX = 16,
    STANDBY_PLANNED_MS = STANDBY_HANDOVER_MS + 15000,  // A planned promotion is given up after this.
};

struct follower;
typedef void follower_step_fn(struct follower *f);

struct standby_copy {
    struct follower *follower;
    const struct standby_subject *subject;  // NULL behind the last one.
    void *state;
    bool is_in_step;
};

// A round's outcome only moves down this list. A sound one becomes partial at its end, if it has left a queue
// behind.
enum round_outcome { ROUND_SOUND, ROUND_PARTIAL, ROUND_SPOILED, ROUND_STALLED };

struct round {
    uint32_t stage;    // The next one, in round.c's table.
    uint32_t running;  // Subjects in the step.
    bool is_adding;
    bool may_be_idle;      // It has offered the primary to take no cut (idle.h).
    bool is_shedding;      // It only removes what has left the primary's queues, to end an alarm here.
    uint64_t left_behind;  // The first queue that it goes without, as its group on the primary; or 0.
    enum round_outcome outcome;
    char queue[STANDBY_TEXT_BYTES], why[STANDBY_TEXT_BYTES];  // Of the outcome.
    uint64_t started_ns;
    int64_t started_ms;
    uint64_t added_group;  // The highest local group that the first STANDBY_ADD has seen.
    uint64_t expected_bytes, stored_bytes;
};

// How the duty ends.
enum follower_end { FOLLOWER_GOES_ON, FOLLOWER_FAILS, FOLLOWER_GIVES_UP, FOLLOWER_TAKES_OVER };

struct follower {
    struct list link;  // In standby_node.followers, the oldest first.
    struct mgmt *mgmt;
    struct duty *duty;
    const Warren__Following *options;
    struct standby_client *client;
    struct exclusion exclusion;
    struct standby_copy copies[STANDBY_SUBJECTS_MAX + 1];

    enum follower_end end;
    uint32_t rest_ms;        // An extra wait after the failure.
    follower_step_fn *next;  // NULL while a step runs.
    json_t *answer;          // Of the last follower_ask.
    struct mgmt_timer pause, tick;
    bool is_pausing;
    struct retry retry;

    // progress.c. The texts of `progress` point to the arrays.
    struct standby_progress progress;
    char error[STANDBY_TEXT_BYTES], queue[STANDBY_TEXT_BYTES];
    char *notices[STANDBY_NOTICES_MAX];
    struct list saves;  // The first one is being written.

    // prepare.c
    uint64_t cluster;    // As the primary has named itself.
    struct buf names;    // What is being deleted or forgotten, as by buf_str8.
    struct reader rest;  // Of those.
    uint32_t deleting;
    struct map lost;  // A set of names: the primary has lost their data, and there is a copy here.

    // copies.c
    struct buf all_copies, step_copies;  // struct standby_queue. The first owns the names.
    uint64_t copies_version;             // The broker_version of `all_copies`.
    struct map gone;                     // A set of local groups.

    // absences.c, by the group on the primary and by the group here.
    struct map absent_sources, absent_copies;

    struct round round;
    struct map missing_parts;    // Of this round: why each is missing, by the group on the primary.
    uint32_t incomplete_rounds;  // In a row.
    // Of the last round with a cut: its start, and the version of the progress that it stored. That is 0 if
    // the next round needs a cut too.
    uint64_t complete_ns, complete_version;
    json_t *left_out;  // The frozen primary's answer to standby_left_out, or NULL.
    bool is_primary_frozen, has_primary_handed_over;
};

// ---- follower.c ----

struct follower *follower_find(struct mgmt *m, const char *vhost);
struct broker_vhost *follower_vhost(const struct follower *f);  // Never NULL at the start of a step.
// A step ends with one of the next four, or sets `next` and has follower_resume called.
void follower_continue(struct follower *f, follower_step_fn *next);
void follower_pause(struct follower *f, uint32_t ms, follower_step_fn *next);
void follower_ask(struct follower *f, const char *verb, json_t *fields, follower_step_fn *next);
void follower_save(struct follower *f, follower_step_fn *next);
void follower_resume(void *follower);

// Only the first of these calls counts. The chain goes on to its next step, and ends there.
void follower_end(struct follower *f, enum follower_end how, const char *why);
void follower_fail(struct follower *f, Warren__StandbyProgress__Condition condition, const char *why);
// Returns false, and fails the follower, if the primary's answer is an error.
bool follower_accepts(struct follower *f, const json_t *answer);

// ---- progress.c ----

void progress_load(struct follower *f);
void progress_free(struct follower *f);
// Stores `progress`, or fails the follower. `done` may be NULL, and is called later in either case.
void progress_save(struct follower *f, void (*done)(void *ctx), void *ctx);
void progress_notice(struct follower *f, const char *text);

// ---- copies.c ----

void copies_refresh(struct follower *f, follower_step_fn *next);
// Chooses the copies of the next step among the groups above `after`. Returns the highest group that there
// is.
uint64_t copies_select(struct follower *f, uint64_t after);
struct span copies_name_of(const struct follower *f, uint64_t source);  // Empty if that queue has no copy.
void copies_free(struct follower *f);

// ---- absences.c ----

void absences_end_round(struct follower *f);
bool absences_have_lasted(const struct follower *f);  // On the primary, for longer than an election.
void absences_name_left_behind(struct follower *f);   // In notices, at a handover.

// ---- takeover.c ----

bool takeover_is_exact(const struct follower *f);  // As standby_is_exact.

follower_step_fn prepare_begin, round_begin, round_begin_later, takeover_consider;
