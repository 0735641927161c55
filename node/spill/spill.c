// SPDX-License-Identifier: Apache-2.0
// Moving spills to the file and back (spill.h).
//
// A spill can be read while it is written, so a client that was only late loses no time. One write of a few
// pages is under way at a time, which lets reads and more urgent spills pass a large one.
#include "node/spill/spill.h"
#include "node/base/host_error.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include "node/spill/spill_file.h"
#include <stdlib.h>

enum {
    // How long a client has to take a spill from memory, above the budget's target and above its limit.
    SHORT_GRACE_MS = 1000,
    SPENT_GRACE_MS = 10,
    SHRINK_EVERY_MS = 1000,  // Meanwhile new spills can take the free pages, which saves moving others there.
    WRITE_PAGES_MAX = 16,
    READ_PAGES_MAX = 8,
    READ_SHARE = 32,  // A read of more than one page takes at most this part of the free memory.
};

enum state { IN_MEMORY, WRITING, ON_DISK, LOST };

static const uint32_t MOVES[] = {
    [IN_MEMORY] = MOVE_TO(WRITING),
    [WRITING] = MOVE_TO(ON_DISK) | MOVE_TO(IN_MEMORY),
    [ON_DISK] = MOVE_TO(LOST),
    [LOST] = 0,
};

struct part {
    struct span bytes;
    size_t end;  // The position behind it in the spill.
};

struct spill {
    struct spills *all;
    struct list link;  // In one of the lists of `all`, or in none.
    enum state state;
    uint32_t refs;
    struct spill_source source;
    struct part *parts;  // NULL once it has left memory.
    size_t len, at;
    uint64_t created_ns, charged;
    // Those from `pages_first` up to `pages_end` have a place in the file.
    struct spill_page *pages;
    size_t pages_first, pages_end;
    uint8_t *window;  // Holds the pages of the latest read, or is NULL.

    struct job job;
    size_t job_first, job_end;  // The pages of the latest job.
    enum rc job_rc;
    bool has_job;
};

struct spills {
    struct spills_config config;
    struct spill_file file;     // The executor's thread owns it.
    struct list in_memory;      // Oldest first.
    struct list urgent, usual;  // They wait for their next write.
    struct list unread;         // Their read has failed, and is repeated.
    struct retry write_retry, read_retry;
    struct buf free_pages;  // Their numbers, as uint32_t.
    uint32_t pages_count;   // Of the file, free or not.
    struct job closing;
    size_t discarded_len;  // The file knows of this much at the start of `free_pages`.
    uint64_t shrink_at;
    struct shrinking {
        struct job job;
        struct buf numbers;  // Of the pages to discard.
        bool has_more, is_disk_short;
    } shrinking;
    bool is_disk_short;
    bool is_writing;  // Or shrinking, or closing.
};

static void move(struct spill *s, enum state next)
{
    assert(move_is_allowed(MOVES, s->state, next));
    assert(!s->has_job);
    assert((s->parts == NULL) == (next >= ON_DISK));
    s->state = next;
}

static uint64_t now_of(const struct spills *all)
{
    return clock_mono_ns(all->config.clock);
}

// ---- memory and pages ----

static size_t page_count(const struct spill *s)
{
    return (s->len + SPILL_PAGE_BYTES - 1) / SPILL_PAGE_BYTES;
}

static uint32_t take_page(struct spills *all)
{
    if (all->pages_count == 0) {
        all->shrink_at = now_of(all) + SHRINK_EVERY_MS * NS_PER_MS;
    }
    if (all->free_pages.len == 0) {
        return all->pages_count++;
    }
    uint32_t number;
    all->free_pages.len -= sizeof(number);
    memcpy(&number, all->free_pages.ptr + all->free_pages.len, sizeof(number));
    all->discarded_len = min_size(all->discarded_len, all->free_pages.len);
    return number;
}

static void give_pages_back(struct spill *s)
{
    while (s->pages_end > s->pages_first) {
        buf_u32(&s->all->free_pages, s->pages[--s->pages_end].number);
    }
    free(s->pages);
    s->pages = NULL;
}

static void charge(struct spill *s, uint64_t bytes)
{
    budget_set(s->all->config.budget, BUDGET_OUTPUT, &s->charged, bytes);
}

static void free_memory(struct spill *s)
{
    if (s->parts) {
        if (s->source.reserve) {
            *s->source.reserve -= s->len;
        }
        s->source.release(s->source.owner);
    }
    free(s->parts);
    free(s->window);
    s->parts = NULL;
    s->window = NULL;
    charge(s, 0);
}

// Returns whether it has freed the spill.
static bool free_if_unused(struct spill *s)
{
    if (s->refs > 0 || s->has_job) {
        return false;
    }
    list_remove(&s->link);
    free_memory(s);
    give_pages_back(s);
    free(s);
    return true;
}

static struct span part_at(const struct spill *s, size_t at)
{
    size_t low = 0, high = s->source.parts_count - 1;
    while (low < high) {
        const size_t middle = (low + high) / 2;
        if (s->parts[middle].end > at) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    const struct part *p = &s->parts[low];
    return span_of(p->bytes.ptr + p->bytes.len - (p->end - at), p->end - at);
}

static void submit(struct spill *s, void (*run)(struct job *), void (*done)(struct job *))
{
    assert(!s->has_job);
    s->has_job = true;
    s->job_rc = RC_OK;
    s->job = (struct job){.run = run, .done = done};
    exec_submit(s->all->config.exec, &s->job);
}

// ---- writing ----

static void write_pages(struct job *job)
{
    struct spill *s = container_of(job, struct spill, job);
    uint8_t *page = mem_zalloc(SPILL_PAGE_BYTES);
    for (size_t i = s->job_first; i < s->job_end && s->job_rc == RC_OK; i++) {
        const size_t start = i * SPILL_PAGE_BYTES, end = min_size(start + SPILL_PAGE_BYTES, s->len);
        for (size_t at = start; at < end;) {
            const struct span part = part_at(s, at);
            const size_t n = min_size(part.len, end - at);
            memcpy(page + (at - start), part.ptr, n);
            at += n;
        }
        s->job_rc = spill_file_write(&s->all->file, &s->pages[i], page);
    }
    free(page);
}

// Urgent spills take turns, because others wait for each of them. The rest free their memory one by one.
static void on_written(struct job *job)
{
    struct spill *s = container_of(job, struct spill, job);
    struct spills *all = s->all;
    all->is_writing = s->has_job = false;
    if (free_if_unused(s)) {
        return;
    }
    if (s->job_rc != RC_OK) {
        give_pages_back(s);
        move(s, IN_MEMORY);
        list_add_head(&all->in_memory, &s->link);
        retry_later(&all->write_retry, RETRY_FAILED, now_of(all));
        if (s->source.is_input) {
            s->source.changed(s->source.ctx);
        }
    } else if (s->pages_end == page_count(s)) {
        free_memory(s);
        move(s, ON_DISK);
        s->source.changed(s->source.ctx);
    } else if (s->source.reserve || s->source.is_input) {
        list_add_tail(&all->urgent, &s->link);
    } else {
        list_add_head(&all->usual, &s->link);
    }
}

static void write_next(struct spills *all)
{
    struct list *line = list_is_empty(&all->urgent) ? &all->usual : &all->urgent;
    struct spill *s = list_entry(list_pop(line), struct spill, link);
    assert(s->state == WRITING);
    if (!s->pages) {
        s->pages = mem_alloc(page_count(s) * sizeof(*s->pages));
        s->pages_first = s->pages_end = s->at / SPILL_PAGE_BYTES;
    }
    s->job_first = s->pages_end;
    s->job_end = min_size(s->job_first + WRITE_PAGES_MAX, page_count(s));
    while (s->pages_end < s->job_end) {
        s->pages[s->pages_end++].number = take_page(all);
    }
    all->is_writing = true;
    submit(s, write_pages, on_written);
}

// ---- reading ----

static void read_pages(struct job *job)
{
    struct spill *s = container_of(job, struct spill, job);
    for (size_t i = s->job_first; i < s->job_end && s->job_rc == RC_OK; i++) {
        s->job_rc =
            spill_file_read(&s->all->file, s->pages[i], s->window + (i - s->job_first) * SPILL_PAGE_BYTES);
    }
}

static void on_read(struct job *job)
{
    struct spill *s = container_of(job, struct spill, job);
    struct spills *all = s->all;
    s->has_job = false;
    if (free_if_unused(s)) {
        return;
    }
    if (s->job_rc != RC_OK) {
        free_memory(s);
    }
    if (host_error_is_temporary(s->job_rc)) {
        if (list_is_empty(&all->unread)) {
            retry_later(&all->read_retry, RETRY_FAILED, now_of(all));
        }
        list_add_tail(&all->unread, &s->link);
        return;
    }
    if (s->job_rc != RC_OK) {
        move(s, LOST);
    }
    s->source.changed(s->source.ctx);
}

static void read_next(struct spill *s)
{
    const uint64_t share = budget_window(s->all->config.budget, BUDGET_OUTPUT, UINT64_MAX) / READ_SHARE;
    const size_t count = max_u64(1, min_u64(share / SPILL_PAGE_BYTES, READ_PAGES_MAX));
    s->job_first = s->at / SPILL_PAGE_BYTES;
    s->job_end = min_size(s->job_first + count, s->pages_end);
    assert(s->job_first >= s->pages_first);
    while (s->pages_first < s->job_first) {
        buf_u32(&s->all->free_pages, s->pages[s->pages_first++].number);
    }
    const size_t bytes = (s->job_end - s->job_first) * SPILL_PAGE_BYTES;
    free(s->window);
    s->window = mem_alloc(bytes);
    charge(s, bytes);
    submit(s, read_pages, on_read);
}

struct span spill_peek(const struct spill *s, size_t at)
{
    assert(at >= s->at);
    assert(at < s->len);
    if (s->parts) {
        return part_at(s, at);
    }
    const size_t end = min_size(s->job_end * SPILL_PAGE_BYTES, s->len);
    if (!s->window || s->has_job || at >= end) {
        return span_of(NULL, 0);
    }
    return span_of(s->window + (at - s->job_first * SPILL_PAGE_BYTES), end - at);
}

void spill_seek(struct spill *s, size_t at)
{
    const bool is_missing = spill_peek(s, at).len == 0;
    s->at = at;
    if (is_missing && s->state == ON_DISK && !s->has_job && list_is_empty(&s->link)) {
        read_next(s);
    }
}

// ---- the life of a spill ----

struct spill *spill_create(struct spills *all, const struct spill_source *source)
{
    struct spill *s = mem_alloc(sizeof(*s));
    *s = (struct spill){.all = all, .refs = 1, .source = *source, .created_ns = now_of(all)};
    s->source.parts = NULL;
    s->parts = mem_alloc(source->parts_count * sizeof(*s->parts));
    for (size_t i = 0; i < source->parts_count; i++) {
        s->len += source->parts[i].len;
        s->parts[i] = (struct part){source->parts[i], s->len};
    }
    assert(s->len > 0);
    charge(s, source->memory_bytes);
    if (source->reserve) {
        *source->reserve += s->len;
    }
    if (source->is_input) {
        move(s, WRITING);
    }
    list_add_tail(source->is_input ? &all->urgent : &all->in_memory, &s->link);
    return s;
}

struct spill *spill_hold(struct spill *s)
{
    assert(s->refs > 0);
    s->refs++;
    return s;
}

void spill_release(struct spill *s)
{
    assert(s->refs > 0);
    s->refs--;
    free_if_unused(s);
}

size_t spill_length(const struct spill *s)
{
    return s ? s->len : 0;
}

bool spill_is_lost(const struct spill *s)
{
    return s->state == LOST;
}

// ---- giving disk space back ----

static void shrink_file(struct job *job)
{
    struct spills *all = container_of(job, struct spills, shrinking.job);
    struct shrinking *s = &all->shrinking;
    const uint32_t *numbers = (void *)s->numbers.ptr;
    for (size_t i = 0; i < s->numbers.len / sizeof(*numbers); i++) {
        spill_file_discard(&all->file, numbers[i]);
    }
    s->has_more = spill_file_shrink(&all->file) == RC_PENDING;
    s->is_disk_short = all->file.bytes > 0 && !all->config.may_grow(all->config.ctx, 0);
}

static void on_shrunk(struct job *job)
{
    struct spills *all = container_of(job, struct spills, shrinking.job);
    buf_deinit(&all->shrinking.numbers);
    all->is_writing = false;
    all->is_disk_short = all->shrinking.is_disk_short;
    all->shrink_at = all->shrinking.has_more ? 0 : now_of(all) + SHRINK_EVERY_MS * NS_PER_MS;
}

static void shrink(struct spills *all)
{
    all->shrinking = (struct shrinking){.job = {.run = shrink_file, .done = on_shrunk}};
    if (all->discarded_len < all->free_pages.len) {
        buf_bytes(&all->shrinking.numbers, all->free_pages.ptr + all->discarded_len,
                  all->free_pages.len - all->discarded_len);
    }
    all->discarded_len = all->free_pages.len;
    all->is_writing = true;
    exec_submit(all->config.exec, &all->shrinking.job);
}

static uint64_t shrink_at(const struct spills *all)
{
    return all->pages_count > 0 && !all->is_writing ? all->shrink_at : UINT64_MAX;
}

bool spills_crowd_disk(const struct spills *all)
{
    return all->is_disk_short;
}

// ---- the worker's turn ----

bool spills_are_wanted(const struct spills *all)
{
    const struct budget_account *output = &all->config.budget->accounts[BUDGET_OUTPUT];
    return output->used >= output->target;
}

bool spills_can_write(const struct spills *all)
{
    return now_of(all) >= all->write_retry.at_ns;
}

static uint64_t grace_ends_at(const struct spills *all)
{
    if (list_is_empty(&all->in_memory) || !spills_are_wanted(all)) {
        return UINT64_MAX;
    }
    const uint64_t ms = budget_is_spent(all->config.budget, BUDGET_OUTPUT) ? SPENT_GRACE_MS : SHORT_GRACE_MS;
    return list_entry(all->in_memory.next, struct spill, link)->created_ns + ms * NS_PER_MS;
}

static uint64_t write_at(const struct spills *all)
{
    const bool has_work = !list_is_empty(&all->urgent) || !list_is_empty(&all->usual);
    return has_work && !all->is_writing ? all->write_retry.at_ns : UINT64_MAX;
}

static uint64_t read_at(const struct spills *all)
{
    return list_is_empty(&all->unread) ? UINT64_MAX : all->read_retry.at_ns;
}

static bool can_close(const struct spills *all)
{
    return all->pages_count > 0 && !all->is_writing &&
           all->free_pages.len / sizeof(uint32_t) == all->pages_count;
}

static void close_file(struct job *job)
{
    spill_file_close(&container_of(job, struct spills, closing)->file);
}

static void on_closed(struct job *job)
{
    container_of(job, struct spills, closing)->is_writing = false;
}

uint64_t spills_next(const struct spills *all)
{
    const uint64_t job_at = min_u64(shrink_at(all), min_u64(write_at(all), read_at(all)));
    return can_close(all) ? 0 : min_u64(grace_ends_at(all), job_at);
}

void spills_turn(struct spills *all)
{
    if (spills_next(all) == UINT64_MAX) {
        return;
    }
    const uint64_t now = now_of(all);
    while (now >= grace_ends_at(all)) {
        struct spill *s = list_entry(list_pop(&all->in_memory), struct spill, link);
        move(s, WRITING);
        list_add_tail(s->source.reserve ? &all->urgent : &all->usual, &s->link);
    }
    while (now >= read_at(all)) {
        read_next(list_entry(list_pop(&all->unread), struct spill, link));
    }
    if (now >= write_at(all)) {
        write_next(all);
    } else if (can_close(all)) {
        buf_deinit(&all->free_pages);
        all->pages_count = 0;
        all->discarded_len = 0;
        all->is_disk_short = false;
        all->is_writing = true;
        all->closing = (struct job){.run = close_file, .done = on_closed};
        exec_submit(all->config.exec, &all->closing);
    } else if (now >= shrink_at(all)) {
        shrink(all);
    }
}

struct spills *spills_create(const struct spills_config *config)
{
    struct spills *all = mem_alloc(sizeof(*all));
    *all = (struct spills){.config = *config, .file.config = &all->config};
    list_init(&all->in_memory);
    list_init(&all->urgent);
    list_init(&all->usual);
    list_init(&all->unread);
    return all;
}

void spills_destroy(struct spills *all)
{
    assert(!all->is_writing);
    assert(list_is_empty(&all->in_memory));
    spill_file_close(&all->file);
    buf_deinit(&all->free_pages);
    free(all);
}
