// SPDX-License-Identifier: Apache-2.0
// A spill is a run of bytes that waits for one client, who reads it once from front to back. It stays in
// memory unless BUDGET_OUTPUT is short. Then it is written to a temporary file, and read back in small parts.
//
// Thread: the worker's. No callback but `release` runs inside a call.
#pragma once
#include "node/base/budget.h"
#include "node/base/env.h"
#include "node/base/exec.h"
#include "node/base/rc.h"

struct spill;
struct spills;

enum { SPILL_PAGE_BYTES = 64 << 10 };  // Spilling less than this saves no memory.

// ---- those of one worker ----

struct spills_config {
    struct budget *budget;
    const struct clock *clock;
    struct disk *disk;
    struct exec *exec;
    uint32_t worker;
    // Whether the file may grow by a page, to this size. It is called on the executor's thread. A refusal
    // of the size 0 means that the disk is nearly full.
    bool (*may_grow)(void *ctx, uint64_t file_bytes);
    void *ctx;
};

struct spills *spills_create(const struct spills_config *config);
void spills_destroy(struct spills *all);  // No spill and no job may be left.
// Whether memory is so short that what waits should be made a spill.
bool spills_are_wanted(const struct spills *all);
// Whether the file takes space on a disk that is nearly full.
bool spills_crowd_disk(const struct spills *all);
bool spills_can_write(const struct spills *all);  // False for a while after a write has failed.
void spills_turn(struct spills *all);
uint64_t spills_next(const struct spills *all);  // When the next turn is due, or UINT64_MAX.

// ---- one spill ----

struct spill_source {
    const struct span *parts;  // The array is copied. The bytes stay valid until `release` is called.
    size_t parts_count;
    uint64_t memory_bytes;  // What is charged until then.
    void (*release)(void *owner);
    void *owner;
    uint64_t *reserve;  // May be NULL. Its length counts there until then too, and it is written first.
    // It is written at once, whatever BUDGET_OUTPUT holds. If that fails, `changed` must release it.
    bool is_input;
    // It has left memory, or a part has been read back, or it is lost. This may release it.
    void (*changed)(void *ctx);
    void *ctx;
};

struct spill *spill_create(struct spills *all, const struct spill_source *source);  // With one reference.
struct spill *spill_hold(struct spill *s);
void spill_release(struct spill *s);
size_t spill_length(const struct spill *s);  // 0 for NULL.
// Some of the bytes from `at` on, or none if they are not in memory. They are valid until spill_seek or the
// end of the turn.
struct span spill_peek(const struct spill *s, size_t at);
// The bytes before `at` are no longer needed, and those at it are. `at` never falls.
void spill_seek(struct spill *s, size_t at);
bool spill_is_lost(const struct spill *s);  // The file has given back other bytes.
