// SPDX-License-Identifier: Apache-2.0
// Dead letters in the state machine: messages that have died and wait for the leader to forward them.
//
// Both strategies keep a dead letter here, because its log entry must stay until the leader has read it. They
// differ in when the leader proposes QUEUE_COMMAND_FORWARDED (node/queue/remote/queue_forward.c).
#include "node/queue/fifo/queue_fsm_parts.h"
#include <stdlib.h>

uint64_t queue_fsm_dead_count(const struct queue_fsm *f)
{
    return f->extra ? f->extra->window_count + f->extra->dead.count : 0;
}

static void window_push(struct queue_extra *extra, struct queue_dead_letter letter)
{
    if (extra->window_count == extra->window_cap) {
        extra->window_cap = extra->window_cap ? extra->window_cap * 2 : 8;
        extra->window = mem_realloc(extra->window, extra->window_cap * sizeof(*extra->window));
    }
    extra->window[extra->window_count++] = letter;
}

void queue_dead_push(struct queue_fsm *f, struct queue_dead_letter letter)
{
    struct queue_extra *extra = queue_fsm_make_extra(f);
    extra->dead_bytes += queue_fsm_size(f, letter.ref);
    if (extra->window_count < QUEUE_DEAD_WINDOW) {
        window_push(extra, letter);
        return;
    }
    uint64_t word;
    memcpy(&word, &letter.death, sizeof(word));
    queue_bucket_push(&extra->dead, letter.ref, word);
}

void queue_fsm_die(struct queue_fsm *f, queue_ref ref, struct queue_death death)
{
    assert(death.reason < MESSAGE_DEATH_REASONS);
    if (f->settings.dead_lettering == QUEUE_DEAD_LETTER_NONE) {
        queue_fsm_count_drops(f, (enum queue_drop)death.reason, 1);
        queue_fsm_drop(f, ref);
        return;
    }
    queue_dead_push(f, (struct queue_dead_letter){.ref = ref, .death = death});
    f->extra->counters.dead_lettered[death.reason]++;
}

static struct queue_dead_letter bucket_pop(struct queue_bucket *b)
{
    uint64_t word;
    struct queue_dead_letter letter = {.ref = queue_bucket_pop(b, &word)};
    memcpy(&letter.death, &word, sizeof(word));
    return letter;
}

static void drop_letter(struct queue_fsm *f, struct queue_dead_letter *letter)
{
    f->extra->dead_bytes -= queue_fsm_size(f, letter->ref);
    queue_fsm_drop(f, letter->ref);
    letter->ref = 0;
}

// Closes the holes that drop_letter has left, and fills the window up again.
static void refill_window(struct queue_extra *extra)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < extra->window_count; i++) {
        if (extra->window[i].ref != 0) {
            extra->window[kept++] = extra->window[i];
        }
    }
    extra->window_count = kept;
    while (extra->window_count < QUEUE_DEAD_WINDOW && extra->dead.count > 0) {
        window_push(extra, bucket_pop(&extra->dead));
    }
    if (extra->window_count == 0) {
        free(extra->window);
        extra->window = NULL;
        extra->window_cap = 0;
    }
}

void queue_dead_forwarded(struct queue_fsm *f, const struct queue_command *c)
{
    queue_fsm_count_drops(f, QUEUE_DROP_DEAD_LETTER_LOST, c->forwarded.lost);
    queue_fsm_count_drops(f, QUEUE_DROP_DEAD_LETTER_CYCLE, c->forwarded.cycles);
    struct queue_extra *extra = f->extra;
    if (!extra) {
        return;
    }
    uint32_t next = 0;
    for (struct reader indexes = reader_of(c->forwarded.indexes); reader_left(&indexes) > 0;) {
        const uint64_t index = reader_u64(&indexes);
        // It is missing if a purge came first.
        for (uint32_t i = next; i < extra->window_count; i++) {
            if (queue_ref_index(extra->window[i].ref) == index) {
                drop_letter(f, &extra->window[i]);
                next = i + 1;
                break;
            }
        }
    }
    refill_window(extra);
}

uint64_t queue_dead_drop_all(struct queue_fsm *f)
{
    const uint64_t count = queue_fsm_dead_count(f);
    while (queue_fsm_dead_count(f) > 0) {
        for (uint32_t i = 0; i < f->extra->window_count; i++) {
            drop_letter(f, &f->extra->window[i]);
        }
        refill_window(f->extra);
    }
    return count;
}

void queue_dead_drop_transient(struct queue_fsm *f)
{
    struct queue_extra *extra = f->extra;
    if (!extra) {
        return;
    }
    struct queue_bucket behind = extra->dead;
    extra->dead = (struct queue_bucket){0};
    for (uint32_t i = 0; i < extra->window_count; i++) {
        if (extra->window[i].ref & QUEUE_REF_TRANSIENT) {
            drop_letter(f, &extra->window[i]);
        }
    }
    refill_window(extra);
    while (behind.count > 0) {
        const struct queue_dead_letter letter = bucket_pop(&behind);
        extra->dead_bytes -= queue_fsm_size(f, letter.ref);
        if (letter.ref & QUEUE_REF_TRANSIENT) {
            queue_fsm_drop(f, letter.ref);
        } else {
            queue_dead_push(f, letter);
        }
    }
}
