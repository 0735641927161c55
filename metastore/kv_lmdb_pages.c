// SPDX-License-Identifier: Apache-2.0
// The layouts are those of LMDB's data version 1 on a little-endian host. A file begins with two meta pages.
// The newer one has the roots of two trees, of which one lists the free pages and the other the tables.
#include "metastore/kv_lmdb_pages.h"
#include "node/base/mem.h"
#include "node/base/span.h"
#include <errno.h>
#include <fcntl.h>
#include <lmdb.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { DATA_VERSION = 1, META_PAGES = 2, PAGE_BYTES_MIN = 4096, PAGE_BYTES_MAX = 32768, DEPTH_MAX = 32 };
enum { PAGE_BRANCH = 1, PAGE_LEAF = 2, PAGE_OVERFLOW = 4 };
enum { ENTRY_HAS_OVERFLOW = 1, ENTRY_IS_TABLE = 2 };
enum contents { FREE_PAGES, TABLES, ROWS };

struct page_head {
    size_t number;
    uint16_t unused, kind;
    union {
        struct {
            uint16_t gap_start, gap_end;  // The gap lies between the offsets of the entries and the entries.
        };
        uint32_t overflow_pages;
    };
};

// The key follows. In a leaf, so does the value or the number of its first overflow page.
struct entry_head {
    uint32_t size_or_child;
    uint16_t flags;  // In a branch, these are the child's high bits, which no store of ours needs.
    uint16_t key_bytes;
};

struct tree_counts {
    size_t branch_pages, leaf_pages, overflow_pages, entries;
};

struct tree_head {
    uint32_t page_bytes;  // Only the tree of free pages has this.
    uint16_t flags, depth;
    struct tree_counts counts;
    size_t root;
};

struct meta_page {
    struct page_head head;
    uint32_t magic, version;
    size_t address, map_bytes;
    struct tree_head free_pages, tables;
    size_t last_page, transaction;
};

struct file_check {
    int fd, error;
    size_t page_bytes, pages, transaction;
    uint8_t *claimed;  // Has a bit for each page.
    size_t claimed_count;
    bool has_all_pages;  // Neither meta page counts pages beyond the end of the file.
    bool is_root_free;
};

struct tree_check {
    struct file_check *file;
    enum contents contents;
    struct tree_counts counts;
};

// The keys below a page are at least `low` and less than `high`. An empty one is no bound.
struct key_range {
    struct span low, high;
};

static bool check_tree(struct file_check *f, const struct tree_head *head, enum contents contents);
static bool check_page(struct tree_check *t, size_t number, uint32_t depth, struct key_range range);

static bool read_at(struct file_check *f, size_t offset, void *to, size_t bytes)
{
    const ssize_t n = pread(f->fd, to, bytes, (off_t)offset);
    if (n < 0 && errno != EIO) {  // A bad block is damage.
        f->error = errno;
    }
    return n == (ssize_t)bytes;
}

static size_t number_at(const uint8_t *bytes)
{
    size_t number;
    memcpy(&number, bytes, sizeof(number));
    return number;
}

static bool is_claimed(const struct file_check *f, size_t page)
{
    return page < f->pages && (f->claimed[page / 8] & (1U << page % 8));
}

// Each page must be free or in one tree, and only once.
static bool claim(struct file_check *f, size_t page)
{
    if (page < META_PAGES || page >= f->pages || is_claimed(f, page)) {
        return false;
    }
    f->claimed[page / 8] |= (uint8_t)(1U << page % 8);
    f->claimed_count++;
    return true;
}

// A list is a count and that many pages in descending order. It may have room for more.
static bool check_free_list(struct file_check *f, struct span list)
{
    if (list.len < sizeof(size_t) || number_at(list.ptr) >= list.len / sizeof(size_t)) {
        return false;
    }
    size_t previous = SIZE_MAX;
    for (size_t i = 1; i <= number_at(list.ptr); i++) {
        const size_t page = number_at(list.ptr + i * sizeof(size_t));
        if (page >= previous || !claim(f, page)) {
            return false;
        }
        previous = page;
    }
    return true;
}

static bool check_overflow(struct tree_check *t, size_t first, size_t bytes)
{
    struct file_check *f = t->file;
    struct page_head head;
    if (first >= f->pages || !read_at(f, first * f->page_bytes, &head, sizeof(head))) {
        return false;
    }
    if (head.number != first || head.kind != PAGE_OVERFLOW ||
        sizeof(head) + bytes > head.overflow_pages * f->page_bytes) {
        return false;
    }
    for (size_t i = 0; i < head.overflow_pages; i++) {
        if (!claim(f, first + i)) {
            return false;
        }
    }
    t->counts.overflow_pages += head.overflow_pages;
    if (t->contents != FREE_PAGES) {
        return true;
    }
    uint8_t *list = mem_zalloc(bytes + 1);
    const bool is_intact = read_at(f, first * f->page_bytes + sizeof(head), list, bytes) &&
                           check_free_list(f, span_of(list, bytes));
    free(list);
    return is_intact;
}

struct entry {
    struct entry_head head;
    struct span key, value;
};

static bool check_leaf_entry(struct tree_check *t, const struct entry *e)
{
    t->counts.entries++;
    if (t->contents == TABLES) {
        struct tree_head table;
        if (e->head.flags != ENTRY_IS_TABLE || e->value.len != sizeof(table)) {
            return false;
        }
        memcpy(&table, e->value.ptr, sizeof(table));
        return check_tree(t->file, &table, ROWS);
    }
    if (e->head.flags == ENTRY_HAS_OVERFLOW) {
        return check_overflow(t, number_at(e->value.ptr), e->head.size_or_child);
    }
    return e->head.flags == 0 && (t->contents == ROWS || check_free_list(t->file, e->value));
}

static bool is_before(const struct tree_check *t, struct span a, struct span b)
{
    if (t->contents == FREE_PAGES) {
        return number_at(a.ptr) < number_at(b.ptr);
    }
    return span_compare(a, b) < 0;
}

static bool check_key(const struct tree_check *t, struct span key, struct key_range range)
{
    if (t->contents == FREE_PAGES) {  // The key is the transaction that has freed the pages.
        if (key.len != sizeof(size_t) || number_at(key.ptr) == 0 ||
            number_at(key.ptr) > t->file->transaction) {
            return false;
        }
    }
    if (key.len == 0 || (range.low.len > 0 && is_before(t, key, range.low))) {
        return false;
    }
    return range.high.len == 0 || is_before(t, key, range.high);
}

// Returns the bytes that the entry takes, or 0 if it lies outside the page.
static size_t find_entry(struct span page, const struct page_head *head, size_t index, struct entry *e)
{
    uint16_t at;
    memcpy(&at, page.ptr + sizeof(*head) + index * sizeof(at), sizeof(at));
    if (at < head->gap_end || at % 2 != 0 || at + sizeof(e->head) > page.len) {
        return 0;
    }
    memcpy(&e->head, page.ptr + at, sizeof(e->head));
    size_t value_bytes = 0;
    if (head->kind == PAGE_LEAF) {
        value_bytes = e->head.flags == ENTRY_HAS_OVERFLOW ? sizeof(size_t) : e->head.size_or_child;
    }
    const size_t bytes = sizeof(e->head) + e->head.key_bytes + value_bytes;
    if (bytes > page.len - at) {
        return 0;
    }
    e->key = span_of(page.ptr + at + sizeof(e->head), e->head.key_bytes);
    e->value = span_of(e->key.ptr + e->key.len, value_bytes);
    return bytes + bytes % 2;
}

// This goes backwards, so that each key is the upper bound of the entry that is checked next.
static bool check_entries(struct tree_check *t, struct span page, const struct page_head *head,
                          uint32_t depth, struct key_range range)
{
    size_t used = 0;
    for (size_t i = (head->gap_start - sizeof(*head)) / sizeof(uint16_t); i-- > 0;) {
        struct entry e;
        const size_t bytes = find_entry(page, head, i, &e);
        if (bytes == 0) {
            return false;
        }
        if (head->kind == PAGE_BRANCH && i == 0) {
            e.key = range.low;  // The first key of a branch is never read.
        } else if (!check_key(t, e.key, range)) {
            return false;
        }
        if (head->kind == PAGE_LEAF) {
            if (!check_leaf_entry(t, &e)) {
                return false;
            }
        } else if (e.head.flags != 0 ||
                   !check_page(t, e.head.size_or_child, depth - 1, (struct key_range){e.key, range.high})) {
            return false;
        }
        used += bytes;
        range.high = e.key;
    }
    return used == page.len - head->gap_end;
}

static bool has_valid_gap(const struct page_head *head, size_t page_bytes)
{
    if (head->gap_start <= sizeof(*head) || head->gap_start % 2 != 0) {
        return false;
    }
    return head->gap_start <= head->gap_end && head->gap_end <= page_bytes;
}

// A leaf has the depth 1.
static bool check_page(struct tree_check *t, size_t number, uint32_t depth, struct key_range range)
{
    struct file_check *f = t->file;
    const uint16_t kind = depth == 1 ? PAGE_LEAF : PAGE_BRANCH;
    t->counts.leaf_pages += kind == PAGE_LEAF;
    t->counts.branch_pages += kind == PAGE_BRANCH;
    struct page_head *head = mem_zalloc(f->page_bytes);
    bool is_intact = claim(f, number) && read_at(f, number * f->page_bytes, head, f->page_bytes);
    is_intact =
        is_intact && head->number == number && head->kind == kind && has_valid_gap(head, f->page_bytes);
    is_intact = is_intact && check_entries(t, span_of(head, f->page_bytes), head, depth, range);
    free(head);
    return is_intact;
}

static bool check_tree(struct file_check *f, const struct tree_head *head, enum contents contents)
{
    const uint16_t flags = contents == FREE_PAGES ? MDB_INTEGERKEY : 0;
    const bool is_empty = head->root == SIZE_MAX;
    if (head->flags != flags || head->depth > DEPTH_MAX || is_empty != (head->depth == 0)) {
        return false;
    }
    struct tree_check t = {.file = f, .contents = contents};
    if (!is_empty && !check_page(&t, head->root, head->depth, (struct key_range){0})) {
        return false;
    }
    return memcmp(&t.counts, &head->counts, sizeof(t.counts)) == 0;
}

static bool check_file(struct file_check *f, size_t file_bytes)
{
    struct meta_page metas[META_PAGES];
    if (!read_at(f, 0, &metas[0], sizeof(metas[0]))) {
        return false;
    }
    if (metas[0].version != DATA_VERSION) {
        return true;
    }
    f->page_bytes = metas[0].free_pages.page_bytes;
    if (f->page_bytes < PAGE_BYTES_MIN || f->page_bytes > PAGE_BYTES_MAX) {
        return false;
    }
    if (!read_at(f, f->page_bytes, &metas[1], sizeof(metas[1])) ||
        metas[1].free_pages.page_bytes != f->page_bytes) {
        return false;
    }
    const size_t file_pages = file_bytes / f->page_bytes;
    f->has_all_pages = metas[0].last_page < file_pages && metas[1].last_page < file_pages;
    // Transactions write the two pages in turn.
    const size_t newer = metas[1].transaction > metas[0].transaction;
    const struct meta_page *meta = &metas[newer];
    f->transaction = meta->transaction;
    if (f->transaction % META_PAGES != newer || metas[!newer].transaction + 1 != f->transaction) {
        return false;
    }
    // Free pages may lie beyond the end of the file, but the file has at least their numbers.
    if (meta->last_page >= file_bytes / sizeof(size_t)) {
        return false;
    }
    f->pages = meta->last_page + 1;
    f->claimed = mem_zalloc(f->pages / 8 + 1);
    bool is_intact = check_tree(f, &meta->free_pages, FREE_PAGES);
    f->is_root_free = is_intact && is_claimed(f, meta->tables.root);
    is_intact = is_intact && check_tree(f, &meta->tables, TABLES);
    free(f->claimed);
    return is_intact && META_PAGES + f->claimed_count == f->pages;
}

int kv_lmdb_check_pages(const char *path, enum lmdb_file_state *state)
{
    struct file_check f = {.fd = open(path, O_RDONLY | O_CLOEXEC)};
    if (f.fd < 0) {
        return errno;
    }
    struct stat st;
    if (fstat(f.fd, &st) != 0) {
        f.error = errno;
    } else if (check_file(&f, (size_t)st.st_size)) {
        *state = LMDB_FILE_INTACT;
    } else if (f.is_root_free) {
        *state = LMDB_FILE_STALE;
    } else {
        *state = f.has_all_pages ? LMDB_FILE_DAMAGED : LMDB_FILE_OVERSIZED;
    }
    close(f.fd);
    return f.error;
}
