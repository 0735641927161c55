// SPDX-License-Identifier: Apache-2.0
// The remembered message ids (queue_ids.h).
//
// The table uses linear probing and is at most three quarters full. A slot holds enough of the hash to place
// it, so neither a lookup of a new id nor a resize has to read the list.
#include "node/queue/fifo/queue_ids.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include <stdlib.h>

enum { PAGE_SHIFT = 7, SMALL_PAGE_SHIFT = 3, SLOTS_MIN = 16, PREFETCH_AHEAD = 8 };

struct queue_ids_page {
    uint32_t refs;  // The list and each snapshot that needs it.
    struct queue_id ids[];
};

// Two chains of a 64-bit mixer that start and absorb differently.
void queue_id_fingerprint(struct span message_id, uint64_t out[2])
{
    uint64_t a = hash_u64(0x243f6a8885a308d3u + message_id.len);
    uint64_t b = hash_u64(0x13198a2e03707344u + message_id.len);
    for (size_t at = 0; at < message_id.len; at += sizeof(uint64_t)) {
        uint64_t word = 0;
        memcpy(&word, message_id.ptr + at,
               message_id.len - at < sizeof(word) ? message_id.len - at : sizeof(word));
        a = hash_u64(a ^ word);
        b = hash_u64(b + word);
    }
    out[0] = a;
    out[1] = b;
}

// ---- the list ----

static unsigned page_shift(const struct queue_ids *s)
{
    return s->has_small_pages ? SMALL_PAGE_SHIFT : PAGE_SHIFT;
}

static uint64_t page_ids(const struct queue_ids *s)
{
    return UINT64_C(1) << page_shift(s);
}

static uint64_t page_of(const struct queue_ids *s, uint64_t position)
{
    return position >> page_shift(s);
}

static uint64_t place_in_page(const struct queue_ids *s, uint64_t position)
{
    return position & (page_ids(s) - 1);
}

static struct queue_ids_page **page_place(const struct queue_ids *s, uint64_t page)
{
    return &s->pages[page & (s->pages_cap - 1)];
}

// One more than the number of the last page in use.
static uint64_t pages_end(const struct queue_ids *s)
{
    return page_of(s, s->first + s->count + page_ids(s) - 1);
}

static void page_release(struct queue_ids_page *page)
{
    if (--page->refs == 0) {
        free(page);
    }
}

const struct queue_id *queue_ids_at(const struct queue_ids *s, uint32_t n)
{
    assert(n < s->count);
    const uint64_t position = s->first + n;
    return &(*page_place(s, page_of(s, position)))->ids[place_in_page(s, position)];
}

// Gives `s` a ring of its own with the same pages. The old ring is left to the caller.
static void copy_ring(struct queue_ids *s, uint32_t cap)
{
    const struct queue_ids old = *s;
    s->pages_cap = cap;
    s->pages = mem_alloc(cap * sizeof(struct queue_ids_page *));
    for (uint64_t page = page_of(s, s->first); page < pages_end(s); page++) {
        *page_place(s, page) = *page_place(&old, page);
    }
}

static void add_page(struct queue_ids *s)
{
    if (pages_end(s) - page_of(s, s->first) == s->pages_cap) {
        struct queue_ids_page **old = s->pages;
        copy_ring(s, s->pages_cap > 0 ? 2 * s->pages_cap : 2);
        free(old);
    }
    struct queue_ids_page *page = mem_alloc(sizeof(*page) + page_ids(s) * sizeof(page->ids[0]));
    page->refs = 1;
    *page_place(s, pages_end(s)) = page;
}

// ---- the table ----

// Never 0, so that no slot in use is.
static uint32_t hash_of(const struct queue_ids *s, const uint64_t fingerprint[2])
{
    return (uint32_t)hash_u64(fingerprint[0] ^ s->seed) | 1u << 31;
}

static uint64_t slot_of(const struct queue_ids *s, const struct queue_id *id, uint64_t position)
{
    return (uint64_t)hash_of(s, id->fingerprint) << 32 | (uint32_t)position;
}

static uint32_t wrap(const struct queue_ids *s, uint64_t place)
{
    return (uint32_t)place & (s->slots_cap - 1);
}

static void put_slot(struct queue_ids *s, uint64_t slot)
{
    uint32_t at = wrap(s, slot >> 32);
    while (s->slots[at] != 0) {
        at = wrap(s, at + 1);
    }
    s->slots[at] = slot;
}

static void remove_slot(struct queue_ids *s, uint64_t slot)
{
    uint32_t hole = wrap(s, slot >> 32);
    while (s->slots[hole] != slot) {
        assert(s->slots[hole] != 0);
        hole = wrap(s, hole + 1);
    }
    // A later slot moves into the hole if a search for it would pass there.
    for (uint32_t at = wrap(s, hole + 1); s->slots[at] != 0; at = wrap(s, at + 1)) {
        if (wrap(s, at - (s->slots[at] >> 32)) >= wrap(s, at - hole)) {
            s->slots[hole] = s->slots[at];
            hole = at;
        }
    }
    s->slots[hole] = 0;
}

static void resize_table(struct queue_ids *s, uint32_t cap)
{
    uint64_t *old = s->slots;
    const uint32_t old_cap = s->slots_cap;
    s->slots = mem_zalloc(cap * sizeof(*s->slots));
    s->slots_cap = cap;
    if (!old) {
        s->seed = (uintptr_t)s->slots;  // Publishers do not know it, so they cannot aim ids at one slot.
    }
    for (uint32_t i = 0; old && i < old_cap; i++) {
        if (old[i] != 0) {
            put_slot(s, old[i]);
        }
    }
    free(old);
}

// ---- the set ----

bool queue_ids_has(const struct queue_ids *s, const uint64_t fingerprint[2], int64_t since)
{
    const uint32_t hash = hash_of(s, fingerprint);
    for (uint32_t at = wrap(s, hash); s->count > 0 && s->slots[at] != 0; at = wrap(s, at + 1)) {
        if (s->slots[at] >> 32 != hash) {
            continue;
        }
        const struct queue_id *id = queue_ids_at(s, (uint32_t)(s->slots[at] - s->first));
        if (id->fingerprint[0] == fingerprint[0] && id->fingerprint[1] == fingerprint[1] &&
            (int64_t)id->taken_at >= since) {
            return true;
        }
    }
    return false;
}

void queue_ids_prefetch(const struct queue_ids *s, const uint64_t fingerprint[2])
{
    if (s->count > 0) {
        __builtin_prefetch(&s->slots[wrap(s, hash_of(s, fingerprint))]);
    }
}

void queue_ids_push(struct queue_ids *s, struct queue_id id)
{
    const uint64_t position = s->first + s->count;
    if (place_in_page(s, position) == 0) {
        add_page(s);
    }
    if (s->count >= s->slots_cap / 4 * 3) {
        resize_table(s, s->slots_cap > 0 ? 2 * s->slots_cap : SLOTS_MIN);
    }
    (*page_place(s, page_of(s, position)))->ids[place_in_page(s, position)] = id;
    s->count++;
    put_slot(s, slot_of(s, &id, position));
}

void queue_ids_pop(struct queue_ids *s)
{
    if (s->count == 1) {
        queue_ids_clear(s);
        return;
    }
    remove_slot(s, slot_of(s, queue_ids_at(s, 0), s->first));
    if (--s->count > PREFETCH_AHEAD) {
        queue_ids_prefetch(s, queue_ids_at(s, PREFETCH_AHEAD)->fingerprint);
    }
    if (place_in_page(s, ++s->first) == 0) {
        page_release(*page_place(s, page_of(s, s->first) - 1));
    }
    if (s->slots_cap > SLOTS_MIN && s->count < s->slots_cap / 8) {
        resize_table(s, s->slots_cap / 2);
    }
}

void queue_ids_clear(struct queue_ids *s)
{
    for (uint64_t page = page_of(s, s->first); page < pages_end(s); page++) {
        page_release(*page_place(s, page));
    }
    free(s->pages);
    free(s->slots);
    *s = (struct queue_ids){0};
}

void queue_ids_freeze(const struct queue_ids *s, struct queue_ids *to)
{
    *to = (struct queue_ids){0};
    if (s->count == 0) {
        return;
    }
    *to = (struct queue_ids){.pages = s->pages,
                             .first = s->first,
                             .count = s->count,
                             .pages_cap = s->pages_cap,
                             .has_small_pages = s->has_small_pages};
    copy_ring(to, s->pages_cap);
    for (uint64_t page = page_of(s, s->first); page < pages_end(s); page++) {
        (*page_place(s, page))->refs++;
    }
}
