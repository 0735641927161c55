// SPDX-License-Identifier: Apache-2.0
#include "node/tools/import/queues/window.h"
#include "node/base/decimal.h"
#include "node/base/minmax.h"

// No sequence number overflows below this, and Warren's streams take no higher offset.
#define FILE_NUMBER_MAX ((UINT64_C(1) << 46) - 1)

enum rc window_open(struct window *w, struct import_dir *dir, const char *path)
{
    window_close(w);
    return import_file_open(dir, path, &w->file);
}

void window_close(struct window *w)
{
    import_file_close(&w->file);
    buf_deinit(&w->bytes);
    *w = (struct window){0};
}

// How much to read before `offset`. RabbitMQ writes runs of a version 1 index in reverse, so reading its
// messages in order walks backwards through the file. The rest of the window is for the record at `offset`.
static size_t bytes_before(const struct window *w, uint64_t offset)
{
    const bool walks_backwards = offset < w->start && w->start - offset < WINDOW_BYTES / 8;
    return walks_backwards ? min_u64(offset, WINDOW_BYTES - WINDOW_BYTES / 8) : 0;
}

struct span window_at(struct window *w, uint64_t offset, size_t len)
{
    if (offset >= w->file.size || len == 0) {
        return span_str("");
    }
    const uint64_t left = w->file.size - offset;
    len = min_u64(len, left);
    if (offset < w->start || offset + len > w->start + w->bytes.len) {
        const size_t before = bytes_before(w, offset);
        const size_t size = min_u64(max_size(before + len, WINDOW_BYTES), before + left);
        w->start = offset - before;
        if (import_file_read(&w->file, w->start, size, &w->bytes) != RC_OK) {
            w->bytes.len = 0;
            w->file.size = offset;
            return span_str("");
        }
    }
    return span_of(w->bytes.ptr + (offset - w->start), len);
}

bool window_is_zero_from(struct window *w, uint64_t offset)
{
    for (; offset < w->file.size; offset += WINDOW_BYTES) {
        for (struct reader r = reader_of(window_at(w, offset, WINDOW_BYTES)); reader_left(&r) > 0;) {
            if (reader_u8(&r) != 0) {
                return false;
            }
        }
    }
    return true;
}

bool window_file_number(struct import_dir *dir, const char *folder, const char *name, uint64_t *out)
{
    if (!decimal_parse(span_of(name, strcspn(name, ".")), FILE_NUMBER_MAX, out)) {
        import_error(dir, import_path(folder, "%s", name).text, "its name is not the number of a segment");
        return false;
    }
    return true;
}
