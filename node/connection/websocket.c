// SPDX-License-Identifier: Apache-2.0
// The WebSocket layer (websocket.h).
//
// The inner protocol uses the socket directly to stop reading, to flush and to close. Its output is framed
// only when the previous frames have left, so a slow client holds it back as on a plain socket. The payload
// stays in the protocol's buffer, unless it is compressed or several small messages share one write.
#include "node/net/websocket.h"
#include "node/base/budget.h"
#include "node/base/utf8.h"
#include "node/config/config.h"
#include "node/net/client_socket.h"
#include "node/net/websocket_deflate.h"
#include "node/net/websocket_frames.h"
#include "node/net/websocket_upgrade.h"
#include <stdlib.h>
#include <strings.h>

enum {
    REQUEST_BYTES_MAX = 32 << 10,  // Browsers send all cookies of the host.
    UPGRADE_TIMEOUT_MS = 10000,
    BATCH_BYTES = 128 << 10,  // Of the inner output that is framed at once, unless one frame is larger.
    BATCH_PARTS = 64,
    COPIED_BYTES_MAX = 8 << 10,  // A message up to this size is copied if another one follows it.
    FULL_WINDOW_BITS = 15,
};

// What is only needed until the upgrade is answered.
struct upgrading {
    struct client_peer peer;
    void *service;
    struct buf request;
};

struct websocket {
    struct client_socket *socket;
    const struct protocol *protocol;  // The inner one.
    void *inner;                      // NULL without a successful upgrade.
    struct upgrading *upgrading;
    struct websocket_reader reader;
    struct buf backlog;  // Input from `backlog_pos` on waits for its turn to be decompressed.
    size_t backlog_pos;
    struct buf out;
    size_t direct_bytes;  // So much of the protocol's output follows `out` as the payload of its last frame.
    struct buf pong;      // The answer to the latest ping, which waits for `out` to leave.
    size_t out_pos;
    uint64_t charged, input_charged;
    uint64_t timeout_at;           // For the upgrade, and then for an idle client.
    enum websocket_status status;  // Of our close frame.
    bool is_input_over, has_close_frame, compresses;
};

static const struct config_websocket *config_of(const struct websocket *w)
{
    return w->socket->endpoint->websocket_config;
}

static void charge(struct websocket *w)
{
    if (w->socket->pool->budget) {
        const size_t request_bytes = w->upgrading ? w->upgrading->request.cap : 0;
        budget_set(w->socket->pool->budget, BUDGET_OUTPUT, &w->charged, w->out.cap + request_bytes);
        budget_set(w->socket->pool->budget, BUDGET_INPUT, &w->input_charged,
                   w->backlog.cap + (w->reader.inflater ? WEBSOCKET_INFLATER_BYTES : 0));
    }
}

static void time_out_in(struct websocket *w, uint32_t ms)
{
    w->timeout_at =
        ms == CONFIG_UNLIMITED ? UINT64_MAX : clock_mono_ns(w->socket->pool->clock) + ms * UINT64_C(1000000);
}

// ---- the upgrade ----

static void end_upgrading(struct websocket *w)
{
    if (w->upgrading) {
        buf_deinit(&w->upgrading->request);
        free(w->upgrading);
        w->upgrading = NULL;
    }
}

static void refuse(struct websocket *w, int status, const char *why)
{
    const struct client_peer *peer = &w->upgrading->peer;
    struct socket_pool *pool = w->socket->pool;
    if (log_limit_allows(&pool->refusals, clock_mono_ns(pool->clock))) {
        log_warning("refused the WebSocket connection %s:%u -> %s:%u: %s", peer->peer_host, peer->peer_port,
                    peer->host, peer->port, why);
    }
    websocket_upgrade_refuse(&w->out, status, why);
    w->is_input_over = true;
    client_socket_close(w->socket, false);
}

// Only browsers send an origin, and they cannot be made to leave it out.
static bool is_origin_allowed(const struct config_list *allowed, struct span origin)
{
    for (uint32_t i = 0; origin.ptr && i < allowed->count; i++) {
        const char *item = allowed->items[i];
        if (strcmp(item, "*") == 0 ||
            (strlen(item) == origin.len && strncasecmp(item, (const char *)origin.ptr, origin.len) == 0)) {
            return true;
        }
    }
    return !origin.ptr || allowed->count == 0;
}

static void accept_upgrade(struct websocket *w, struct websocket_upgrade *u)
{
    struct buf text = {0};
    struct span user = {0}, password = {0};
    const bool has_http_login = config_of(w)->has_http_login;
    if (has_http_login && u->scheme.ptr && !websocket_upgrade_login(u, &text, &user, &password)) {
        refuse(w, 400, "the header Authorization has neither basic credentials nor a bearer token");
    } else {
        w->reader.has_deflate = u->has_deflate = u->has_deflate && config_of(w)->has_compression;
        // All connections share one deflater, so a client that needs a smaller window gets no compression.
        w->compresses = u->has_deflate && (u->window_bits == 0 || u->window_bits == FULL_WINDOW_BITS);
        websocket_upgrade_accept(&w->out, u);
        w->inner = w->protocol->create(w->upgrading->service, w->socket, &w->upgrading->peer);
        if (has_http_login) {
            w->socket->endpoint->websocket->take_http_login(w->inner, user, password);
        }
        client_socket_want_flush(w->socket);
    }
    buf_deinit(&text);
}

static void answer_upgrade(struct websocket *w, struct span request)
{
    const struct websocket_profile *profile = w->socket->endpoint->websocket;
    struct websocket_upgrade u;
    const int status = websocket_upgrade_read(request, profile->subprotocols, &u);
    if (status != 400 && !span_equal(u.path, span_str(config_of(w)->path))) {
        refuse(w, 404, "the path is not the one in ws_path");
    } else if (status != 101) {
        refuse(w, status, "the request is no WebSocket upgrade of version 13");
    } else if (!is_origin_allowed(&config_of(w)->origins, u.origin)) {
        refuse(w, 403, "the origin is not among allow_origins");
    } else if (!u.subprotocol && profile->needs_subprotocol) {
        refuse(w, 400, "the client offers no subprotocol that this port speaks");
    } else {
        accept_upgrade(w, &u);
    }
}

// Returns the bytes that follow the request.
static struct span read_request(struct websocket *w, struct span bytes)
{
    struct buf *request = &w->upgrading->request;
    const size_t before = request->len, room = REQUEST_BYTES_MAX - before, from = before < 3 ? 0 : before - 3;
    buf_bytes(request, bytes.ptr, bytes.len < room ? bytes.len : room);
    const uint8_t *end = memmem(request->ptr + from, request->len - from, "\r\n\r\n", 4);
    size_t used = bytes.len;
    if (end) {
        const size_t size = (size_t)(end - request->ptr) + 4;
        used = size - before;
        answer_upgrade(w, span_of(request->ptr, size));
        end_upgrading(w);
    } else if (request->len == REQUEST_BYTES_MAX) {
        refuse(w, 431, "the request is too large");
    }
    charge(w);
    return span_of(bytes.ptr + used, bytes.len - used);
}

// ---- input ----

static bool hangup(void *connection, enum hangup how)
{
    struct websocket *w = connection;
    if (!w->inner) {
        return false;
    }
    if (w->is_input_over && how != HANGUP_BROKEN) {
        return true;  // The protocol has been told, and will close.
    }
    return w->protocol->hangup ? w->protocol->hangup(w->inner, how) : how == HANGUP_UNREAD;
}

// The protocol may still finish what it has received. The close frame follows its last output.
static void end_input(struct websocket *w, enum websocket_status status)
{
    if (w->socket->phase == SOCKET_OPEN) {
        w->status = status;
        if (!hangup(w, HANGUP_END_OF_INPUT)) {
            client_socket_close(w->socket, false);
        }
    }
    w->is_input_over = true;
    w->timeout_at = UINT64_MAX;
}

// Hands the protocol what one turn may decompress. Returns the input that is left.
static struct span read_frames(struct websocket *w, struct span bytes)
{
    time_out_in(w, config_of(w)->idle_timeout_ms);
    struct buf payload = {0};
    size_t work = 0;
    buf_reserve(&payload, bytes.len);
    enum websocket_read result;
    while ((result = websocket_read(&w->reader, &bytes, &payload, &work)) == WEBSOCKET_READ_PING) {
        w->pong.len = 0;  // RFC 6455 lets us answer only the latest, which bounds what pings make us hold.
        websocket_frame_put(&w->pong, WEBSOCKET_PONG, span_of(w->reader.control, w->reader.control_len));
        client_socket_want_flush(w->socket);
    }
    websocket_reader_release(&w->reader, result == WEBSOCKET_READ_CLOSE);
    if (payload.len > 0 && w->socket->phase == SOCKET_OPEN) {
        w->protocol->input(w->inner, buf_span(&payload));
    }
    buf_deinit(&payload);
    if (result == WEBSOCKET_READ_CLOSE) {
        end_input(w, w->reader.status);
    }
    return result == WEBSOCKET_READ_LATER ? bytes : span_of(NULL, 0);
}

static void backlog_changed(struct websocket *w)
{
    if (w->socket->has_backlog != (w->backlog.len > 0)) {
        w->socket->has_backlog = w->backlog.len > 0;
        client_socket_want_flush(w->socket);
    }
    charge(w);
}

static void read_backlog(struct websocket *w)
{
    const struct span rest = span_of(w->backlog.ptr + w->backlog_pos, w->backlog.len - w->backlog_pos);
    w->backlog_pos = w->backlog.len - read_frames(w, rest).len;
    if (w->backlog_pos == w->backlog.len) {
        buf_deinit(&w->backlog);
        w->backlog_pos = 0;
    }
    backlog_changed(w);
}

static void input(void *connection, struct span bytes)
{
    struct websocket *w = connection;
    if (w->upgrading && !w->is_input_over && bytes.len > 0) {
        bytes = read_request(w, bytes);
    }
    if (w->inner && !w->is_input_over) {
        assert(w->backlog.len == 0);
        buf_span_bytes(&w->backlog, read_frames(w, bytes));
        backlog_changed(w);
    }
}

// ---- output ----

static struct span compressed(struct websocket *w, struct span message)
{
    struct socket_pool *pool = w->socket->pool;
    if (!w->compresses) {
        return span_of(NULL, 0);
    }
    pool->deflater = pool->deflater ? pool->deflater : websocket_deflater_create();
    return websocket_deflate(pool->deflater, message, clock_mono_ns(pool->clock));
}

// Returns how many bytes of the protocol's output it has copied into frames.
static size_t put_frames(struct websocket *w, struct span rest)
{
    size_t (*frame_bytes)(struct span) = w->socket->endpoint->websocket->frame_bytes;
    const size_t all = rest.len;
    while (rest.len > 0 && w->out.len < BATCH_BYTES) {
        const size_t n = frame_bytes ? frame_bytes(rest) : rest.len < BATCH_BYTES ? rest.len : BATCH_BYTES;
        const struct span message = span_of(rest.ptr, n), packed = compressed(w, message);
        const bool is_text = frame_bytes && !config_of(w)->is_binary && utf8_is_valid(message);
        websocket_header_put(&w->out, is_text ? WEBSOCKET_TEXT : WEBSOCKET_BINARY, packed.len > 0,
                             packed.len > 0 ? packed.len : n);
        if (packed.len == 0 && (n == rest.len || n > COPIED_BYTES_MAX)) {
            w->direct_bytes = n;
            break;
        }
        buf_span_bytes(&w->out, packed.len > 0 ? packed : message);
        rest = span_of(rest.ptr + n, rest.len - n);
    }
    return all - rest.len;
}

static void fill_output(struct websocket *w)
{
    buf_span_bytes(&w->out, buf_span(&w->pong));
    buf_deinit(&w->pong);
    struct output_part parts[BATCH_PARTS];
    const int count = w->protocol->output(w->inner, parts, BATCH_PARTS);
    size_t taken = 0;
    for (int i = 0; i < count && w->out.len < BATCH_BYTES && w->direct_bytes == 0; i++) {
        taken += put_frames(w, span_of(parts[i].ptr, parts[i].len));
    }
    if (taken > 0) {
        w->protocol->output_taken(w->inner, taken);
    }
    if (w->socket->phase == SOCKET_ENDING && !w->protocol->has_output(w->inner)) {
        const struct websocket_profile *profile = w->socket->endpoint->websocket;
        if (w->status == WEBSOCKET_NORMAL && profile->has_broken_protocol &&
            profile->has_broken_protocol(w->inner)) {
            w->status = WEBSOCKET_PROTOCOL_ERROR;
        }
        const uint8_t status[] = {(uint8_t)(w->status >> 8), (uint8_t)w->status};
        websocket_frame_put(&w->out, WEBSOCKET_CLOSE, span_of(status, sizeof(status)));
        w->has_close_frame = true;
    }
    charge(w);
}

static int output(void *connection, struct output_part *parts, int max)
{
    struct websocket *w = connection;
    if (w->out.len == 0 && w->direct_bytes == 0 && w->inner && !w->has_close_frame) {
        fill_output(w);
    }
    int count = 0;
    if (w->out.len > 0) {
        parts[count++] = (struct output_part){.ptr = w->out.ptr + w->out_pos, .len = w->out.len - w->out_pos};
    }
    if (w->direct_bytes > 0 && count < max && w->protocol->output(w->inner, &parts[count], 1) == 1) {
        parts[count].len = parts[count].len < w->direct_bytes ? parts[count].len : w->direct_bytes;
        count++;
    }
    return count;
}

static void output_taken(void *connection, size_t bytes)
{
    struct websocket *w = connection;
    const size_t own = bytes < w->out.len - w->out_pos ? bytes : w->out.len - w->out_pos;
    w->out_pos += own;
    if (w->out_pos == w->out.len) {
        buf_deinit(&w->out);
        w->out_pos = 0;
        charge(w);
    }
    if (bytes > own) {
        w->direct_bytes -= bytes - own;
        w->protocol->output_taken(w->inner, bytes - own);
    }
}

static bool has_output(const void *connection)
{
    const struct websocket *w = connection;
    const bool has_own = w->direct_bytes == 0 && (w->pong.len > 0 || w->socket->phase == SOCKET_ENDING);
    return w->out.len > 0 ||
           (w->inner && !w->has_close_frame && (has_own || w->protocol->has_output(w->inner)));
}

// ---- the connection ----

static uint64_t deadline(const void *connection)
{
    const struct websocket *w = connection;
    if (w->backlog.len > 0 && w->socket->wants_input) {
        return 0;
    }
    const uint64_t inner_at = w->inner ? w->protocol->deadline(w->inner) : UINT64_MAX;
    return inner_at < w->timeout_at ? inner_at : w->timeout_at;
}

static void tick(void *connection)
{
    struct websocket *w = connection;
    if (w->backlog.len > 0 && w->socket->wants_input) {
        read_backlog(w);
    }
    if (w->socket->phase != SOCKET_OPEN) {
        return;
    }
    const bool is_late = clock_mono_ns(w->socket->pool->clock) >= w->timeout_at;
    if (!w->inner) {
        if (is_late && w->upgrading) {
            refuse(w, 408, "the request did not arrive in time");
        }
    } else if (!is_late) {
        w->protocol->tick(w->inner);
    } else if (w->socket->wants_input) {
        end_input(w, WEBSOCKET_GOING_AWAY);
    } else {
        time_out_in(w, config_of(w)->idle_timeout_ms);  // A client that is held back is not idle.
    }
}

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct websocket *w = mem_zalloc(sizeof(*w));
    w->socket = socket;
    w->protocol = socket->endpoint->protocol;
    w->status = WEBSOCKET_NORMAL;
    w->upgrading = mem_alloc(sizeof(*w->upgrading));
    *w->upgrading = (struct upgrading){.peer = *peer, .service = service};
    w->upgrading->peer.is_websocket = true;
    const uint32_t bytes_max = config_of(w)->frame_bytes_max;
    w->reader.message_bytes_max = bytes_max == CONFIG_UNLIMITED ? UINT64_MAX : bytes_max;
    w->reader.refuses_text = !socket->endpoint->websocket->frame_bytes;
    time_out_in(w, UPGRADE_TIMEOUT_MS);
    return w;
}

static void destroy(void *connection)
{
    struct websocket *w = connection;
    if (w->inner) {
        w->protocol->destroy(w->inner);
    }
    end_upgrading(w);
    buf_deinit(&w->out);
    buf_deinit(&w->pong);
    buf_deinit(&w->backlog);
    websocket_reader_release(&w->reader, true);
    charge(w);
    free(w);
}

const struct protocol websocket_protocol = {.name = "WebSocket",
                                            .create = create,
                                            .destroy = destroy,
                                            .input = input,
                                            .hangup = hangup,
                                            .output = output,
                                            .output_taken = output_taken,
                                            .has_output = has_output,
                                            .deadline = deadline,
                                            .tick = tick};
