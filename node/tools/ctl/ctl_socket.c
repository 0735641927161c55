// SPDX-License-Identifier: Apache-2.0
// The command socket on the admin thread: accepts, reads one line of JSON a request, hands it to worker 0 and writes
// the answer back. Connections that proved the secret on the cluster port are served in the same way. A connection
// may send several requests, one after another; it is not read while one is under way or its answer is unsent.
// JSON is parsed, printed and freed here, so that large answers cost the worker little.
//
// A request that the node has no memory for is answered at once. Clients send all of a request before they
// read, so whatever follows on that connection is discarded.
#include "node/tools/ctl/ctl_socket.h"
#include "node/base/inbox.h"
#include "node/base/ip_text.h"
#include "node/base/listen_socket.h"
#include "node/base/log.h"
#include "node/base/loop_wake.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/retry.h"
#include "node/base/thread.h"
#include "node/mgmt/free_memory.h"
#include "node/mgmt/json_parse.h"
#include "node/tools/ctl/socket_path.h"
#include "node/mgmt/hand_over.h"
#include "node/mgmt/json.h"
#include "node/mgmt/table.h"
#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    REQUEST_MAX_BYTES = 128 << 20,  // A file of definitions is one request.
    READ_BYTES = 64 << 10,
    LINE_STEP_BYTES = 1 << 20,  // A line announces no size, so its memory is reserved in such steps.
    CLIENTS_MAX = 24,  // Each takes a descriptor. Further local ones wait in the backlog.
    BACKLOG = 256,
    IDLE_MS = 10000,  // A client that neither sends a request nor takes its answer is then closed.
};

struct ctl_socket {
    struct ctl_socket_config config;
    uv_loop_t loop;
    int fd;
    uv_poll_t listener;
    uv_timer_t accept_timer;
    uv_async_t async;
    struct inbox inbox;  // Messages from worker 0.
    uint32_t clients;
    uint64_t reserved_bytes;  // The sum over the clients.
    _Atomic bool shared_stop;
    pthread_t thread;
    struct retry retry;  // For accept_timer.
};

// A client. Freed when its handles are closed and no request is under way.
struct client {
    struct ctl_socket *socket;
    struct transport transport;
    uv_poll_t poll;
    uv_timer_t idle;
    struct buf in, out;
    size_t searched, sent;  // Bytes of `in` without a newline; bytes of `out` that were written.
    char address[64];       // Of a client on the cluster port; otherwise empty.
    uid_t uid;              // Of a client on the socket.
    json_t *parsed;         // A request whose attachment has not arrived yet.
    json_t *request;        // Worker 0's while it is under way.
    const struct mgmt_op *op;  // Of that request; NULL for an unknown verb.
    uint64_t reserved_bytes;   // For the request that is arriving or under way.
    uint64_t discarded_bytes;
    bool is_refused;
    uint32_t handles;
    bool is_busy;
    _Atomic bool shared_has_left;  // Worker 0 reads it while a request is under way.
};

// Something for the admin thread: a line for a client, or a client itself.
struct message {
    struct job job;
    struct client *client;
    json_t *line;
    bool is_answer;
};

static void set_reserved(struct client *c, uint64_t bytes)
{
    c->socket->reserved_bytes = c->socket->reserved_bytes - c->reserved_bytes + bytes;
    c->reserved_bytes = bytes;
}

static void client_release(struct client *c)
{
    if (c->handles == 0 && !c->is_busy) {
        set_reserved(c, 0);
        json_decref(c->parsed);
        buf_deinit(&c->in);
        buf_deinit(&c->out);
        free(c);
    }
}

static void on_handle_closed(uv_handle_t *h)
{
    struct client *c = h->data;
    c->handles--;
    client_release(c);
}

static void client_close(struct client *c)
{
    c->shared_has_left = true;
    c->socket->clients--;
    uv_close((uv_handle_t *)&c->poll, on_handle_closed);
    uv_close((uv_handle_t *)&c->idle, on_handle_closed);
    transport_close(&c->transport);
}

static void post_to_admin(struct client *c, void (*done)(struct job *j), json_t *line, bool is_answer)
{
    struct ctl_socket *s = c->socket;
    struct message *m = mem_alloc(sizeof(*m));
    *m = (struct message){.job = {.done = done}, .client = c, .line = line, .is_answer = is_answer};
    inbox_push(&s->inbox, &m->job);
    loop_wake(&s->async);
}

// ---- worker 0 ------------------------------------------------------------------------------------------------------

static void on_line(struct job *j);

static void on_progress(void *ctx, const char *text)
{
    post_to_admin(ctx, on_line, json_pack("{s:o}", "progress", json_text(text)), false);
}

static void post_answer(void *ctx, json_t *answer)
{
    post_to_admin(ctx, on_line, answer, true);
}

static void on_answer(void *ctx, json_t *answer)
{
    mgmt_hand_over(answer, post_answer, ctx);
}

static void run_on_worker(void *arg)
{
    struct client *c = arg;
    json_t *request = c->request;
    const bool wants_progress = json_is_true(json_object_get(request, "progress"));
    mgmt_run_watched(c->socket->config.mgmt, request, wants_progress ? on_progress : NULL, &c->shared_has_left,
                     on_answer, c);
    json_decref(request);
}

// ---- one client, admin thread --------------------------------------------------------------------------------------

static enum rc write_output(struct client *c)
{
    while (c->sent < c->out.len) {
        const struct iovec rest = {.iov_base = c->out.ptr + c->sent, .iov_len = c->out.len - c->sent};
        size_t taken = 0;
        TRY(transport_writev(&c->transport, &rest, 1, &taken));
        c->sent += taken;
    }
    c->sent = c->out.len = 0;
    buf_shrink(&c->out, READ_BYTES);
    return RC_OK;
}

static enum rc read_more(struct client *c)
{
    buf_reserve(&c->in, READ_BYTES);
    size_t got = 0;
    TRY(transport_read(&c->transport, c->in.ptr + c->in.len, READ_BYTES, &got));
    c->in.len += got;
    return RC_OK;
}

static enum rc discard_input(struct client *c)
{
    while (c->discarded_bytes <= (uint64_t)REQUEST_MAX_BYTES + ATTACHMENT_BYTES_MAX) {
        TRY(read_more(c));
        c->discarded_bytes += c->in.len;
        c->in.len = 0;
    }
    return RC_TOO_LARGE;
}

// Takes the content of `why`. Never returns RC_OK, since no request starts.
static enum rc refuse(struct client *c, struct buf *why)
{
    json_t *answer = free_memory_request_refusal(why);
    json_append_line(&c->out, answer);
    json_decref(answer);
    buf_deinit(why);
    buf_deinit(&c->in);
    json_decref(c->parsed);
    c->parsed = NULL;
    set_reserved(c, 0);
    c->is_refused = true;
    TRY(write_output(c));
    return discard_input(c);
}

// Reserves the memory for a request of this size, or refuses it. What other clients have reserved may not be
// in use yet, so it must be free as well.
static enum rc reserve(struct client *c, uint64_t request_bytes)
{
    const uint64_t bytes = request_bytes * FREE_MEMORY_REQUEST_COPIES;
    if (bytes <= FREE_MEMORY_UNCHECKED_BYTES || bytes <= c->reserved_bytes) {
        return RC_OK;
    }
    set_reserved(c, bytes);
    struct buf why = {0};
    const uint64_t missing = c->socket->reserved_bytes - min_u64(bytes, c->in.len);
    if (free_memory_has(c->socket->config.mgmt, missing, &why)) {
        return RC_OK;
    }
    if (c->socket->reserved_bytes > bytes) {
        buf_printf(&why, ". That includes other large requests that are under way, so it may fit later");
    }
    return refuse(c, &why);
}

// Reads until a whole line is there, and parses it.
static enum rc read_line(struct client *c)
{
    const uint8_t *end;
    while (c->searched == c->in.len || !(end = memchr(c->in.ptr + c->searched, '\n', c->in.len - c->searched))) {
        c->searched = c->in.len;
        if (c->in.len > REQUEST_MAX_BYTES) {
            return RC_TOO_LARGE;
        }
        TRY(reserve(c, c->in.len - c->in.len % LINE_STEP_BYTES));
        TRY(read_more(c));
    }
    const size_t n = (size_t)(end - c->in.ptr);
    struct buf why = {0};
    if (!free_memory_can_parse(c->socket->config.mgmt, span_of(c->in.ptr, n), &why)) {
        return refuse(c, &why);
    }
    c->parsed = json_parse(span_of(c->in.ptr, n), 0, NULL);
    buf_consume(&c->in, n + 1);
    if (n > LINE_STEP_BYTES) {
        buf_fit(&c->in);
        buf_shrink(&c->in, 0);
    }
    c->searched = 0;
    return json_is_object(c->parsed) && json_announced_bytes(c->parsed) <= ATTACHMENT_BYTES_MAX ? RC_OK : RC_MALFORMED;
}

// Reads until a line and its attachment are there, and starts the request.
static enum rc read_request(struct client *c)
{
    if (!c->parsed) {
        TRY(read_line(c));
    }
    const size_t attached = json_announced_bytes(c->parsed);
    TRY(reserve(c, attached));
    while (c->in.len < attached) {
        buf_reserve(&c->in, attached - c->in.len);
        TRY(read_more(c));
    }
    c->request = c->parsed;
    c->parsed = NULL;
    json_attach(c->request, span_of(c->in.ptr, attached));
    buf_consume(&c->in, attached);
    buf_shrink(&c->in, 0);
    if (c->address[0] != '\0') {
        json_object_set_new(c->request, "address", json_text(c->address));
        json_object_del(c->request, "uid");
    } else {
        json_object_set_new(c->request, "uid", json_integer(c->uid));
    }
    mgmt_parse_body(c->socket->config.mgmt, c->request);
    const char *verb = json_string_value(json_object_get(c->request, "verb"));
    c->op = verb ? mgmt_op_find(verb) : NULL;
    c->is_busy = true;
    c->socket->config.post(c->socket->config.ctx, 0, run_on_worker, c);
    return RC_OK;
}

static void on_idle(uv_timer_t *t)
{
    client_close(t->data);
}

static void on_poll(uv_poll_t *h, int status, int events);

static void client_run(struct client *c)
{
    enum rc rc = write_output(c);
    if (rc == RC_OK && !c->is_busy) {
        rc = c->is_refused ? discard_input(c) : read_request(c);
    }
    if (rc != RC_OK && rc != RC_PENDING) {
        client_close(c);
        return;
    }
    const int events = rc == RC_OK ? UV_DISCONNECT : c->transport.want == TRANSPORT_WANT_WRITE ? UV_WRITABLE : UV_READABLE;
    uv_poll_start(&c->poll, events, on_poll);
    if (c->is_busy) {
        uv_timer_stop(&c->idle);
    } else {
        uv_update_time(&c->socket->loop);  // Encoding a large answer may have taken longer than IDLE_MS.
        uv_timer_start(&c->idle, on_idle, IDLE_MS, 0);
    }
}

static void on_poll(uv_poll_t *h, int status, int events)
{
    if (status < 0 || (events & UV_DISCONNECT)) {
        client_close(h->data);
    } else {
        client_run(h->data);
    }
}

static void on_line(struct job *j)
{
    struct message *m = container_of(j, struct message, job);
    struct client *c = m->client;
    c->is_busy = !m->is_answer;
    if (m->is_answer) {
        set_reserved(c, 0);
        m->line = free_memory_check_answer(c->socket->config.mgmt, c->op, m->line);
    }
    if (c->transport.fd < 0) {
        client_release(c);
    } else if (m->is_answer || c->out.len == 0) {  // Progress is skipped for a client that does not read.
        json_append_line(&c->out, m->line);
        client_run(c);
    }
    json_decref(m->line);
    free(m);
}

static void client_start(struct client *c)
{
    struct ctl_socket *s = c->socket;
    if (uv_poll_init(&s->loop, &c->poll, c->transport.fd) != 0) {
        transport_close(&c->transport);
        free(c);
        return;
    }
    uv_timer_init(&s->loop, &c->idle);
    c->poll.data = c->idle.data = c;
    c->handles = 2;
    s->clients++;
    client_run(c);
}

// ---- new clients ---------------------------------------------------------------------------------------------------

static void on_adopted(struct job *j)
{
    struct message *m = container_of(j, struct message, job);
    client_start(m->client);
    free(m);
}

void ctl_socket_adopt(struct ctl_socket *s, const struct transport *transport)
{
    struct client *c = mem_alloc(sizeof(*c));
    *c = (struct client){.socket = s, .transport = *transport, .address = "cluster port"};
    struct sockaddr_storage peer;
    if (getpeername(transport->fd, (struct sockaddr *)&peer, &(socklen_t){sizeof(peer)}) == 0) {
        ip_text((struct sockaddr *)&peer, c->address);
    }
    post_to_admin(c, on_adopted, NULL, false);
}

static void on_connection(uv_poll_t *listener, int status, int events);

static void accept_again(uv_timer_t *t)
{
    struct ctl_socket *s = t->data;
    uv_poll_start(&s->listener, UV_READABLE, on_connection);
}

static void on_connection(uv_poll_t *listener, int status, int events)
{
    (void)status;
    (void)events;
    struct ctl_socket *s = listener->data;
    int fd;
    if (s->clients >= CLIENTS_MAX || listen_socket_accept(s->fd, &fd) != RC_OK) {
        uv_poll_stop(listener);  // The connection stays in the backlog, so polling would spin.
        uv_timer_start(&s->accept_timer, accept_again, retry_pause_ms(&s->retry, RETRY_SOON), 0);
        return;
    }
    struct client *c = mem_zalloc(sizeof(*c));
    c->socket = s;
    struct ucred peer;
    const bool is_known = getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof(peer)}) == 0;
    c->uid = is_known ? peer.uid : (uid_t)-1;
    transport_init_plain(&c->transport, fd);
    client_start(c);
}

// ---- life ----------------------------------------------------------------------------------------------------------

static void on_async(uv_async_t *a)
{
    struct ctl_socket *s = a->data;
    const bool is_last = atomic_load_explicit(&s->shared_stop, memory_order_acquire);
    for (struct job *j = inbox_take(&s->inbox); j;) {
        struct job *next = inbox_next(j);
        j->done(j);
        j = next;
    }
    if (is_last) {
        uv_stop(&s->loop);
    }
}

static void *thread_main(void *arg)
{
    struct ctl_socket *s = arg;
    pthread_setname_np(pthread_self(), "admin");
    s->config.admin_started(s->config.ctx, &s->loop);
    uv_run(&s->loop, UV_RUN_DEFAULT);
    return NULL;
}

// Returns 0 or an errno. Nobody can connect before listen(), so there is time to set the mode.
static int open_listener(struct ctl_socket *s)
{
    struct socket_path at;
    int error = socket_path_open(&at, s->config.path);
    if (error != 0) {
        return error;
    }
    unlink(s->config.path);  // A left-over: the data directory's lock proves that nobody else serves it.
    s->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    const bool ok = s->fd >= 0 && bind(s->fd, (struct sockaddr *)&at.address, sizeof(at.address)) == 0 &&
                    chmod(s->config.path, 0600) == 0 && listen(s->fd, BACKLOG) == 0;
    error = ok ? 0 : errno;
    socket_path_close(&at);
    if (!ok && s->fd >= 0) {
        close(s->fd);
    }
    return error;
}

static void watch_listener(struct ctl_socket *s)
{
    uv_poll_init(&s->loop, &s->listener, s->fd);
    s->listener.data = s;
    accept_again(&s->accept_timer);
}

static void listen_again(uv_timer_t *t)
{
    struct ctl_socket *s = t->data;
    if (open_listener(s) == 0) {
        log_notice("the command socket %s is open now", s->config.path);
        watch_listener(s);
    } else {
        uv_timer_start(t, listen_again, retry_pause_ms(&s->retry, RETRY_FAILED), 0);
    }
}

// The socket needs an inode. Without one the node starts all the same, so that clients can free some.
enum rc ctl_socket_start(const struct ctl_socket_config *config, struct ctl_socket **out)
{
    struct ctl_socket *s = mem_zalloc(sizeof(*s));
    s->config = *config;
    *out = s;
    inbox_init(&s->inbox);
    if (uv_loop_init(&s->loop) != 0 || uv_async_init(&s->loop, &s->async, on_async) != 0) {
        return RC_EXHAUSTED;
    }
    uv_timer_init(&s->loop, &s->accept_timer);
    s->async.data = s->accept_timer.data = s;
    const int error = open_listener(s);
    if (error == 0) {
        watch_listener(s);
    } else if (error == ENOSPC || error == EDQUOT) {
        log_error("cannot create the command socket %s, because there is no free inode or block; trying again every second",
                  s->config.path);
        uv_timer_start(&s->accept_timer, listen_again, retry_pause_ms(&s->retry, RETRY_FAILED), 0);
    } else {
        log_error("cannot listen on the command socket %s: %s", s->config.path, strerror(error));
        return RC_SYSTEM;
    }
    return thread_start(&s->thread, thread_main, s);
}

void ctl_socket_stop(struct ctl_socket *s)
{
    atomic_store_explicit(&s->shared_stop, true, memory_order_release);
    loop_wake(&s->async);
    pthread_join(s->thread, NULL);
    unlink(s->config.path);
    // The process ends: handles still open end with it.
}
