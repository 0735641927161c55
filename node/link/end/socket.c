// SPDX-License-Identifier: Apache-2.0
// Reading, writing and timing the socket of a remote end (socket.h).
//
// Input is read into memory that the worker's ends share, and handled in place. Only a frame that is cut off
// or held is copied. Output gathers during a loop turn and is written once.
#include "node/link/end/socket.h"
#include "node/base/minmax.h"
#include "node/net/tls.h"
#include <stdlib.h>
#include <uv.h>

enum {
    READ_BYTES = 256 << 10,
    OUTPUT_BYTES_MAX = 1 << 20,  // The end is full from here on, or earlier if memory is short.
    // A peer that makes us answer without reading the answers fails at this, plus the largest message.
    UNREAD_BYTES_MAX = 8 << 20,
    // A large message holds memory that others may need, so it must arrive at this rate after a first
    // allowance.
    PARTIAL_BYTES_PER_MS = 16,
    PARTIAL_FIRST_MS = 30000,
    STARVED_RETRY_MS = 50,
    TRIM_MS = 2000,  // Empty buffers are freed this often.
};

static struct budget *budget_of(const struct end_socket *s)
{
    return s->end->ends->shared->budget;
}

static bool is_polled(const struct end_socket *s)
{
    return !s->end->ends->config.connect;
}

static size_t waiting_bytes(const struct end_socket *s)
{
    return s->out.len - s->out_sent;
}

void socket_fail(struct end_socket *s)
{
    const char *tls = s->tls ? tls_failure(&s->transport) : NULL;
    const int error = s->transport.sys_error;
    if (tls) {
        end_fail(s->end, 0, "%s", tls);
    } else {
        end_fail(s->end, 0, "the connection was closed%s%s", error ? ": " : " by the other side",
                 error ? strerror(error) : "");
    }
}

// ---- input ----

static size_t handle_frames(struct end_socket *s, struct span input)
{
    size_t used = 0;
    s->is_held = s->is_starved = false;
    for (size_t n = 1; n > 0 && used < input.len && !s->end->has_failed; used += n) {
        n = s->wire->frame(s, span_of(input.ptr + used, input.len - used));
    }
    return used;
}

static void read_once(struct end_socket *s)
{
    struct link_ends *ends = s->end->ends;
    if (!ends->input) {
        ends->input = mem_alloc(SOCKET_FRAME_MAX + READ_BYTES);
    }
    assert(s->in.len <= SOCKET_FRAME_MAX);
    size_t got = 0;
    const enum rc rc = transport_read(&s->transport, ends->input + s->in.len,
                                      budget_window(budget_of(s), BUDGET_INPUT, READ_BYTES), &got);
    if (rc == RC_NOT_CONNECTED) {
        socket_fail(s);
    }
    if (rc != RC_OK) {
        return;
    }
    if (s->in.len > 0) {
        memcpy(ends->input, s->in.ptr, s->in.len);
    }
    s->received_at = end_now(s->end);
    const size_t len = s->in.len + got, used = handle_frames(s, span_of(ends->input, len));
    s->in.len = 0;
    buf_bytes(&s->in, ends->input + used, len - used);
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
    struct end_socket *s = poll->data;
    if (status < 0) {
        s->polled = 0;  // libuv has stopped the handle.
    }
    if (s->end->has_failed) {
        return;
    }
    if (s->step != SOCKET_READY) {
        dial_step(s);
        return;
    }
    if (s->is_held && status < 0) {
        end_fail(s->end, 0, "the connection was reset");
    } else if (!s->is_held && (status < 0 || (events & UV_READABLE))) {
        read_once(s);
    }
    end_wake(s->end);
}

void socket_watch(struct end_socket *s, int fd, int events)
{
    if (!s->poll) {
        s->poll = mem_alloc(sizeof(*s->poll));
        if (uv_poll_init(s->end->ends->config.loop, s->poll, fd) != 0) {
            free(s->poll);
            s->poll = NULL;
            end_fail(s->end, 0, "the socket cannot be watched");
            return;
        }
        s->poll->data = s;
        s->polled = 0;
    }
    if (events != s->polled) {
        s->polled = events;
        uv_poll_start(s->poll, events, on_ready);
    }
}

static void free_handle(uv_handle_t *handle)
{
    free(handle);
}

void socket_unwatch(struct end_socket *s)
{
    if (s->poll) {
        uv_close((uv_handle_t *)s->poll, free_handle);
        s->poll = NULL;
    }
}

void end_socket_resume(struct end_socket *s)
{
    s->is_resumed = s->is_held;
    end_wake(s->end);
}

bool end_socket_reserve(struct end_socket *s, uint64_t bytes)
{
    struct link_ends *ends = s->end->ends;
    if (bytes <= SOCKET_FRAME_MAX || bytes <= s->partial_charged) {
        return true;
    }
    // A socket that has begun a message goes on, or two could wait for each other.
    if (s->partial_charged == 0 && ends->partial_bytes > 0 &&
        budget_window(budget_of(s), BUDGET_PARTIAL, bytes) < bytes) {
        s->is_held = s->is_starved = true;
        return false;
    }
    if (s->partial_charged == 0) {
        s->partial_until = end_now(s->end) + (uint64_t)PARTIAL_FIRST_MS * END_NS_PER_MS;
    }
    s->partial_until += (bytes - s->partial_charged) / PARTIAL_BYTES_PER_MS * END_NS_PER_MS;
    ends->partial_bytes += bytes - s->partial_charged;
    budget_set(budget_of(s), BUDGET_PARTIAL, &s->partial_charged, bytes);
    return true;
}

void end_socket_release(struct end_socket *s)
{
    s->end->ends->partial_bytes -= s->partial_charged;
    budget_set(budget_of(s), BUDGET_PARTIAL, &s->partial_charged, 0);
}

// ---- output ----

bool end_socket_is_full(const struct end_socket *s)
{
    return waiting_bytes(s) >= budget_window(budget_of(s), BUDGET_OUTPUT, OUTPUT_BYTES_MAX);
}

static void write_output(struct end_socket *s, uint64_t now_ns)
{
    size_t taken = 0;
    const struct iovec all = {.iov_base = s->out.ptr + s->out_sent, .iov_len = waiting_bytes(s)};
    const enum rc rc = transport_writev(&s->transport, &all, 1, &taken);
    if (rc == RC_NOT_CONNECTED) {
        if (!s->is_held && !s->end->has_failed) {
            read_once(s);  // The peer may have said why.
        }
        socket_fail(s);
        return;
    }
    s->sent_at = now_ns;
    s->out_sent += rc == RC_OK ? taken : 0;
    if (s->out_sent > 0 && s->out_sent >= waiting_bytes(s)) {
        buf_consume(&s->out, s->out_sent);
        s->out_sent = 0;
    }
    if (waiting_bytes(s) > UNREAD_BYTES_MAX + 2 * s->largest_send) {
        end_fail(s->end, 0, "the other side does not read what it is sent");
    }
}

// ---- the turn ----

static uint64_t check_silence(struct end_socket *s, uint64_t now_ns)
{
    const uint64_t silent_at = s->silence_ns > 0 && !s->is_held ? s->received_at + s->silence_ns : UINT64_MAX;
    const uint64_t slow_at = s->partial_charged > 0 && !s->is_held ? s->partial_until : UINT64_MAX;
    if (now_ns >= silent_at) {
        read_once(s);  // It may be this worker that has stood still.
        if (now_ns >= s->received_at + s->silence_ns) {
            end_fail(s->end, 0, "the other side has sent no heartbeat for %llu s",
                     (unsigned long long)(s->silence_ns / END_NS_PER_MS / 1000));
        }
    } else if (now_ns >= slow_at) {
        end_fail(s->end, 0, "a large message arrives too slowly");
    }
    return min_u64(silent_at, slow_at);
}

static uint64_t charge_buffers(struct end_socket *s, uint64_t now_ns)
{
    const uint64_t trim_ns = (uint64_t)TRIM_MS * END_NS_PER_MS;
    if (now_ns >= s->trimmed_at + trim_ns || budget_is_tight(budget_of(s), BUDGET_OUTPUT) ||
        budget_is_tight(budget_of(s), BUDGET_INPUT)) {
        s->trimmed_at = now_ns;
        buf_shrink(&s->in, 0);
        buf_shrink(&s->out, 0);
    }
    budget_set(budget_of(s), BUDGET_INPUT, &s->in_charged, s->in.cap);
    budget_set(budget_of(s), BUDGET_OUTPUT, &s->out_charged, s->out.cap);
    return s->in.cap + s->out.cap > 0 ? s->trimmed_at + trim_ns : UINT64_MAX;
}

static void take_held_input(struct end_socket *s, uint64_t now_ns)
{
    s->is_resumed = false;
    s->received_at = now_ns;
    const uint64_t first_ns = now_ns + (uint64_t)PARTIAL_FIRST_MS * END_NS_PER_MS;
    s->partial_until = s->partial_until > first_ns ? s->partial_until : first_ns;
    const size_t used = handle_frames(s, buf_span(&s->in));
    if (used > 0) {
        buf_consume(&s->in, used);
    }
}

uint64_t end_socket_run(struct end_socket *s, uint64_t now_ns)
{
    if (s->step != SOCKET_READY) {
        return UINT64_MAX;
    }
    if (s->is_resumed || s->is_starved) {
        take_held_input(s, now_ns);
    }
    if (!s->is_held && !s->end->has_failed && (!is_polled(s) || transport_has_buffered(&s->transport))) {
        read_once(s);
    }
    uint64_t next_ns = s->end->has_failed ? UINT64_MAX : check_silence(s, now_ns);
    s->wire->before_write(s);
    if (s->send_ns > 0 && waiting_bytes(s) == 0 && now_ns >= s->sent_at + s->send_ns) {
        s->wire->put_heartbeat(&s->out);
    }
    if (waiting_bytes(s) > 0) {
        write_output(s, now_ns);
    }
    if (s->end->has_failed) {
        return UINT64_MAX;
    }
    if (is_polled(s)) {
        socket_watch(s, s->transport.fd,
                     (s->is_held ? 0 : UV_READABLE) | (waiting_bytes(s) ? UV_WRITABLE : 0));
    }
    if (!s->is_held && (!is_polled(s) || transport_has_buffered(&s->transport))) {
        next_ns = now_ns;
    }
    next_ns = min_u64(next_ns, s->send_ns > 0 ? s->sent_at + s->send_ns : UINT64_MAX);
    next_ns =
        min_u64(next_ns, s->is_starved ? now_ns + (uint64_t)STARVED_RETRY_MS * END_NS_PER_MS : UINT64_MAX);
    return min_u64(next_ns, charge_buffers(s, now_ns));
}

void end_socket_start(struct end_socket *s, struct link_end *end, const struct socket_wire *wire)
{
    *s = (struct end_socket){.end = end, .wire = wire, .lookup_fd = -1, .transport.fd = -1};
    dial_begin(s);
}

void end_socket_deinit(struct end_socket *s)
{
    dial_deinit(s);
    end_socket_release(s);
    budget_set(budget_of(s), BUDGET_INPUT, &s->in_charged, 0);
    budget_set(budget_of(s), BUDGET_OUTPUT, &s->out_charged, 0);
    buf_deinit(&s->in);
    buf_deinit(&s->out);
}
