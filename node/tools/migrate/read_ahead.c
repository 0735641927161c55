// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/read_ahead.h"
#include "node/base/env.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    NEGLECT_MS = 1000,  // A socket that was read more lately is left alone, so a normal run copies nothing.
    PIECE_BYTES = 256 << 10,
    PIECES_PER_RUN_MAX = 128,  // The other duties must get their turn.
    MEMORY_BYTES_MAX = 32 << 20,
};
// Beyond this, and if there is no file or the disk is full, the broker has to wait and may give up.
#define FILE_BYTES_MAX (4ULL << 30)

static const struct load_socket *awaited;  // Like the duties, it belongs to the process.

void read_ahead_set_awaited(const struct load_socket *socket)
{
    awaited = socket;
}

static bool append_to_file(struct read_ahead *r, struct span piece)
{
    if (r->fd < 0) {
        // /tmp is often kept in memory.
        const char *directory = getenv("TMPDIR");
        r->fd =
            open(directory && directory[0] ? directory : "/var/tmp", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    }
    if (r->fd < 0 || r->file_len + piece.len > FILE_BYTES_MAX ||
        pwrite(r->fd, piece.ptr, piece.len, (off_t)r->file_len) != (ssize_t)piece.len) {
        return false;
    }
    r->file_len += piece.len;
    return true;
}

static void put_aside(struct read_ahead *r, struct span piece)
{
    if (r->file_len == 0 && r->memory.len + piece.len <= MEMORY_BYTES_MAX) {
        buf_span_bytes(&r->memory, piece);
    } else if (!append_to_file(r, piece)) {
        buf_span_bytes(&r->last, piece);
    }
    r->socket->ahead_bytes += piece.len;
}

// The end of the connection and any error are left for the owner's next read, which meets them again.
static void read_on(struct blocking_duty *duty)
{
    struct read_ahead *r = container_of(duty, struct read_ahead, duty);
    struct load_socket *s = r->socket;
    if (s->fd < 0 || s == awaited ||
        clock_mono_ns(env_system_clock()) - s->read_ns < (uint64_t)NEGLECT_MS * NS_PER_MS) {
        return;
    }
    uint8_t *piece = mem_alloc(PIECE_BYTES);
    for (int i = 0; (i < PIECES_PER_RUN_MAX || load_tls_has_input(s)) && r->last.len == 0; i++) {
        const ssize_t got = load_socket_receive(s, piece, PIECE_BYTES);
        if (got <= 0) {
            break;
        }
        put_aside(r, span_of(piece, (size_t)got));
    }
    free(piece);
}

static ssize_t take(void *ctx, uint8_t *to, size_t len)
{
    struct read_ahead *r = ctx;
    len = min_u64(len, PIECE_BYTES);
    if (r->memory.len > 0) {
        len = min_u64(len, r->memory.len - r->memory_at);
        memcpy(to, r->memory.ptr + r->memory_at, len);
        r->memory_at += len;
        if (r->memory_at == r->memory.len) {
            r->memory.len = r->memory_at = 0;
        }
        return (ssize_t)len;
    }
    if (r->file_len > 0) {
        const ssize_t got = pread(r->fd, to, min_u64(len, r->file_len - r->file_at), (off_t)r->file_at);
        r->file_at += got > 0 ? (uint64_t)got : 0;
        if (r->file_at == r->file_len) {
            close(r->fd);
            r->fd = -1;
            r->file_at = r->file_len = 0;
        }
        return got;
    }
    len = min_u64(len, r->last.len);
    memcpy(to, r->last.ptr, len);
    buf_consume(&r->last, len);
    return (ssize_t)len;
}

void read_ahead_start(struct read_ahead *r, struct load_socket *socket)
{
    *r = (struct read_ahead){.duty.run = read_on, .socket = socket, .fd = -1};
    socket->take_ahead = take;
    socket->ahead_ctx = r;
    blocking_add_duty(&r->duty);
}

void read_ahead_stop(struct read_ahead *r)
{
    if (!r->socket) {
        return;
    }
    blocking_remove_duty(&r->duty);
    r->socket->ahead_bytes = 0;
    if (r->fd >= 0) {
        close(r->fd);
    }
    buf_deinit(&r->memory);
    buf_deinit(&r->last);
    *r = (struct read_ahead){0};
}
