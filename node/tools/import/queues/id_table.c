// SPDX-License-Identifier: Apache-2.0
// Pairs are divided into parts by the top byte of their hash, and a part's full blocks go to the file.
// Sealing sorts one part at a time. Only the first hash of each page stays in memory, so a search reads about
// one page.
#include "node/tools/import/queues/id_table.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/reader.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

struct pair {
    uint64_t hash, value;
};

enum { PARTS = 256, BLOCK_BYTES = 1024 * sizeof(struct pair), PAGE_PAIRS = 64 };

struct part {
    struct buf pairs;   // Less than a block.
    struct buf blocks;  // Their offsets in the file (u64 each).
};

struct id_table {
    const char *scratch_folder;
    int fd;     // It is -1 until a block is full.
    int error;  // The first errno, or 0.
    uint64_t file_bytes;
    struct part parts[PARTS];
    bool is_sealed;
    uint64_t count;          // Of the sorted pairs.
    uint64_t sorted_at;      // Where they start in the file.
    struct buf sorted;       // They are here if there is no file.
    struct buf page_hashes;  // u64 each.
};

static void create_file(struct id_table *t)
{
    struct buf name = {0};
    buf_printf(&name, "%s/warren-import-XXXXXX%c", t->scratch_folder, '\0');
    t->fd = mkostemp((char *)name.ptr, O_CLOEXEC);
    if (t->fd < 0 || unlink((char *)name.ptr) != 0) {
        t->error = errno;
    }
    buf_deinit(&name);
}

static void append(struct id_table *t, struct span bytes)
{
    if (t->fd < 0 && t->error == 0) {
        create_file(t);
    }
    for (size_t done = 0; done < bytes.len && t->error == 0;) {
        const ssize_t n = write(t->fd, bytes.ptr + done, bytes.len - done);
        if (n >= 0) {
            done += (size_t)n;
        } else if (errno != EINTR) {
            t->error = errno;
        }
    }
    t->file_bytes += bytes.len;
}

static bool read_back(struct id_table *t, void *to, size_t len, uint64_t offset)
{
    for (size_t done = 0; done < len && t->error == 0;) {
        const ssize_t n = pread(t->fd, (char *)to + done, len - done, (off_t)(offset + done));
        if (n > 0) {
            done += (size_t)n;
        } else if (n == 0 || errno != EINTR) {
            t->error = n == 0 ? EIO : errno;
        }
    }
    return t->error == 0;
}

struct id_table *id_table_create(const char *scratch_folder)
{
    struct id_table *t = mem_zalloc(sizeof(*t));
    t->scratch_folder = scratch_folder;
    t->fd = -1;
    return t;
}

static void clear_part(struct part *part)
{
    buf_deinit(&part->pairs);
    buf_deinit(&part->blocks);
    *part = (struct part){0};
}

void id_table_destroy(struct id_table *t)
{
    for (size_t i = 0; i < PARTS; i++) {
        clear_part(&t->parts[i]);
    }
    if (t->fd >= 0) {
        close(t->fd);
    }
    buf_deinit(&t->sorted);
    buf_deinit(&t->page_hashes);
    free(t);
}

void id_table_add(struct id_table *t, uint64_t hash, uint64_t value)
{
    assert(!t->is_sealed);
    struct part *part = &t->parts[hash >> 56];
    buf_bytes(&part->pairs, &(struct pair){hash, value}, sizeof(struct pair));
    if (part->pairs.len == BLOCK_BYTES) {
        buf_u64(&part->blocks, t->file_bytes);
        append(t, buf_span(&part->pairs));
        part->pairs.len = 0;
    }
}

static int compare_pairs(const void *left, const void *right)
{
    const struct pair *a = left, *b = right;
    if (a->hash != b->hash) {
        return a->hash < b->hash ? -1 : 1;
    }
    return (a->value > b->value) - (a->value < b->value);
}

static void sort_part(struct id_table *t, struct part *part)
{
    for (struct reader r = reader_of(buf_span(&part->blocks)); reader_left(&r) > 0;) {
        if (!read_back(t, buf_extend(&part->pairs, BLOCK_BYTES), BLOCK_BYTES, reader_u64(&r))) {
            return;
        }
    }
    struct pair *pairs = (void *)part->pairs.ptr;
    const size_t count = part->pairs.len / sizeof(*pairs);
    if (count == 0) {
        return;
    }
    qsort(pairs, count, sizeof(*pairs), compare_pairs);
    for (size_t i = 0; i < count; i++, t->count++) {
        if (t->count % PAGE_PAIRS == 0) {
            buf_u64(&t->page_hashes, pairs[i].hash);
        }
    }
    if (t->fd >= 0) {
        append(t, buf_span(&part->pairs));
    } else {
        buf_span_bytes(&t->sorted, buf_span(&part->pairs));
    }
}

void id_table_seal(struct id_table *t)
{
    assert(!t->is_sealed);
    t->is_sealed = true;
    t->sorted_at = t->file_bytes;
    for (size_t i = 0; i < PARTS; i++) {
        sort_part(t, &t->parts[i]);
        clear_part(&t->parts[i]);
    }
}

static void search_page(struct id_table *t, uint64_t page, uint64_t hash, struct buf *values)
{
    struct pair pairs[PAGE_PAIRS] = {0};
    const size_t count = min_u64(PAGE_PAIRS, t->count - page * PAGE_PAIRS);
    if (t->fd < 0) {
        memcpy(pairs, t->sorted.ptr + page * sizeof(pairs), count * sizeof(pairs[0]));
    } else if (!read_back(t, pairs, count * sizeof(pairs[0]), t->sorted_at + page * sizeof(pairs))) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        if (pairs[i].hash == hash) {
            buf_u64(values, pairs[i].value);
        }
    }
}

void id_table_find(struct id_table *t, uint64_t hash, struct buf *values)
{
    assert(t->is_sealed);
    values->len = 0;
    const uint64_t *firsts = (const void *)t->page_hashes.ptr;
    const size_t pages = t->error == 0 ? t->page_hashes.len / sizeof(*firsts) : 0;
    size_t page = 0;  // It becomes the last one that starts below the hash, if there is any.
    for (size_t end = pages; end - page > 1;) {
        const size_t middle = page + (end - page) / 2;
        if (firsts[middle] < hash) {
            page = middle;
        } else {
            end = middle;
        }
    }
    for (; page < pages && firsts[page] <= hash; page++) {
        search_page(t, page, hash, values);
    }
}

const char *id_table_failure(const struct id_table *t)
{
    return t->error != 0 ? strerror(t->error) : NULL;
}
