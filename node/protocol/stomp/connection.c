// SPDX-License-Identifier: Apache-2.0
// The life of a STOMP connection, and the way from its input to the handler of each frame.
#include "node/base/escape.h"
#include "node/protocol/stomp/client.h"
#include <stdlib.h>

enum { FRAMES_PER_TURN = 2048 };         // Then other connections get their turn.
enum { WAITING_BYTES_MIN = 256 << 10 };  // So much input counts as unfinished until it has been handled.

void stomp_go_on(struct stomp_client *c)
{
    if (list_is_empty(&c->due_link)) {
        list_add_tail(&c->service->due, &c->due_link);
    }
}

void stomp_answered(struct topology_call *call, const struct broker_result *r)
{
    struct stomp_client *c = container_of(call, struct stomp_client, call);
    if (r->rc == RC_OK) {
        stomp_go_on(c);
    } else {
        stomp_refuse(c, r->code, r->text);
    }
}

void stomp_refuse_or_wait(struct stomp_client *c, const struct session_error *error)
{
    c->awaits_access = session_must_wait(&c->session);
    if (!c->awaits_access) {
        stomp_refuse(c, error->code, error->text);
    }
}

// ---- one frame ----

static const struct command {
    const char *name;
    stomp_handler *handle;
    bool joins_transactions;
} commands[] = {
    {"SEND", stomp_send, true},
    {"ACK", stomp_acknowledge, true},
    {"NACK", stomp_acknowledge, true},
    {"SUBSCRIBE", stomp_subscribe, false},
    {"UNSUBSCRIBE", stomp_unsubscribe, false},
    {"BEGIN", stomp_begin, false},
    {"COMMIT", stomp_commit, false},
    {"ABORT", stomp_roll_back, false},
    {"CONNECT", stomp_connect, false},
    {"STOMP", stomp_connect, false},
    {"DISCONNECT", stomp_disconnect, false},
};

static const struct command *find_command(struct span name)
{
    for (size_t i = 0; i < sizeof(commands) / sizeof(commands[0]); i++) {
        if (stomp_is_word(name, commands[i].name)) {
            return &commands[i];
        }
    }
    return NULL;
}

static bool note_receipt(struct stomp_client *c, const struct stomp_frame *f)
{
    const struct span id = stomp_header(f, "receipt");
    if (id.len > STOMP_RECEIPT_MAX) {
        stomp_fail(c, "Invalid header", "'receipt' may have at most %d bytes", STOMP_RECEIPT_MAX);
        return false;
    }
    c->has_receipt = id.ptr != NULL;
    c->receipt_id.len = 0;
    buf_span_bytes(&c->receipt_id, id);
    c->published_before = c->receipts.published;
    return true;
}

// Returns false if the frame must be handled again later.
static bool handle(struct stomp_client *c, struct span bytes)
{
    struct stomp_frame f;
    const char *fault = stomp_frame_read(bytes, c->version, &c->service->unescaped, &f);
    if (fault) {
        stomp_fail(c, "Invalid frame", "%s", fault);
        return true;
    }
    const bool is_committed = c->committing != NULL;  // The receipt is then that of the COMMIT.
    if (!is_committed && !note_receipt(c, &f)) {
        return true;
    }
    const struct command *command = find_command(f.command);
    if (!command) {
        stomp_fail(c, "Bad command", "Could not interpret command \"%s\"\n", escape_name(f.command).text);
        return true;
    }
    if (c->state == STOMP_STARTING && command->handle != stomp_connect && !stomp_connect_implicitly(c)) {
        return false;
    }
    if (command->joins_transactions && !is_committed && stomp_header(&f, "transaction").ptr) {
        stomp_transaction_add(c, &f, bytes);
    } else if (!command->handle(c, &f)) {
        return false;
    }
    c->step = 0;
    c->progress_at = c->is_hung_up ? stomp_now(c) : c->progress_at;
    if (!c->committing) {
        stomp_receipt(c);
    }
    return true;
}

// ---- input ----

static bool must_wait(const struct stomp_client *c)
{
    return !stomp_is_open(c) || c->is_logging_in || c->awaits_access || topology_is_waiting(&c->call) ||
           c->starting || !list_is_empty(&c->ending) || stomp_receipts_are_full(c);
}

// Handles the frame at the front of `rest`. Returns RC_MORE if it is not complete, and RC_PENDING if it
// waits.
static enum rc take_frame(struct stomp_client *c, struct span *rest)
{
    const struct stomp_settings *settings = c->service->settings;
    const size_t beats = stomp_heartbeat_bytes(*rest);
    if (beats == rest->len) {
        rest->len = 0;
        return RC_MORE;
    }
    *rest = span_of(rest->ptr + beats, rest->len - beats);
    const size_t max =
        c->state == STOMP_STARTING ? settings->unauthenticated_bytes_max : settings->frame_bytes_max;
    size_t size;
    const enum rc rc = stomp_frame_scan(&c->scan, *rest, max, &size);
    if (rc == RC_TOO_LARGE) {
        stomp_fail(c, "Frame too large", "a frame may have at most %zu bytes%s", max,
                   c->state == STOMP_STARTING ? " before the login" : "");
    } else if (rc == RC_MALFORMED) {
        stomp_fail(c, "Invalid frame", "%s", c->scan.why);
    } else if (rc == RC_MORE) {
        return RC_MORE;
    } else if (handle(c, span_of(rest->ptr, size))) {
        c->scan = (struct stomp_scan){0};
        *rest = span_of(rest->ptr + size, rest->len - size);
        return RC_OK;
    }
    return RC_PENDING;
}

static enum rc take_committed_frame(struct stomp_client *c)
{
    struct span frame;
    if (!stomp_commit_peek(c, &frame)) {
        return RC_PENDING;
    }
    if (frame.len == 0) {
        stomp_commit_end(c);
        stomp_receipt(c);
    } else if (handle(c, frame)) {
        stomp_commit_advance(c);
    } else {
        return RC_PENDING;
    }
    return RC_OK;
}

// Returns true if it has stopped for lack of input.
static bool take_frames(struct stomp_client *c, struct span *rest)
{
    for (uint32_t count = 0; !must_wait(c); count++) {
        if (count == FRAMES_PER_TURN) {
            stomp_go_on(c);
            break;
        }
        const enum rc rc = c->committing ? take_committed_frame(c) : take_frame(c, rest);
        if (rc != RC_OK) {
            return rc == RC_MORE;
        }
    }
    return false;
}

// When unfinished frames have spent their budget, only the oldest goes on. It makes room for the others.
static void charge_input(struct stomp_client *c, bool needs_input)
{
    struct stomp_service *s = c->service;
    struct budget *budget = s->shared->budget;
    const bool is_partial = c->in.len >= (needs_input ? (size_t)BUDGET_WINDOW_MIN : WAITING_BYTES_MIN);
    budget_set(budget, BUDGET_PARTIAL, &c->partial_charged, is_partial ? c->in.cap : 0);
    budget_set(budget, BUDGET_INPUT, &c->in_charged, is_partial ? 0 : c->in.cap);
    if (!is_partial) {
        const bool was_partial = !list_is_empty(&c->partial_link);
        list_remove(&c->partial_link);
        if (was_partial && !list_is_empty(&s->partials)) {
            stomp_go_on(list_entry(s->partials.next, struct stomp_client, partial_link));
        }
    } else if (list_is_empty(&c->partial_link)) {
        list_add_tail(&s->partials, &c->partial_link);
        stomp_watch(c);
    }
    c->is_held_for_memory =
        is_partial && (budget_is_spent(budget, BUDGET_PUBLISHES) ||
                       (budget_is_spent(budget, BUDGET_PARTIAL) && s->partials.next != &c->partial_link));
}

static void set_reading(struct stomp_client *c, bool is_on)
{
    if (c->is_reading != is_on) {
        c->is_reading = is_on;
        c->received_at = stomp_now(c);  // A client that is held back has missed no heartbeat.
        client_socket_set_reading(c->socket, is_on);
        if (!is_on) {
            stomp_watch(c);
        }
    }
}

// Whole frames in `fresh` are handled where they are, if nothing waits before them.
static void run(struct stomp_client *c, struct span fresh)
{
    const bool is_buffered = c->in.len > 0;
    if (is_buffered) {
        buf_span_bytes(&c->in, fresh);
    }
    struct span rest = is_buffered ? span_of(c->in.ptr + c->in_pos, c->in.len - c->in_pos) : fresh;
    const bool needs_input = take_frames(c, &rest);
    if (rest.len == 0 || !stomp_is_open(c)) {
        buf_deinit(&c->in);
        c->in_pos = 0;
    } else if (!is_buffered) {
        buf_span_bytes(&c->in, rest);
    } else {
        c->in_pos = c->in.len - rest.len;
    }
    if (needs_input && c->in_pos > 0) {
        struct buf kept = {0};
        buf_span_bytes(&kept, rest);
        buf_deinit(&c->in);
        c->in = kept;
        c->in_pos = 0;
    }
    charge_input(c, needs_input);
    set_reading(c, needs_input && !c->is_held_for_memory);
    if (needs_input && c->is_input_ended && (c->is_broken || c->receipts.waiting.len == 0)) {
        stomp_close(c);
    }
}

void stomp_turn(void *service)
{
    struct stomp_service *s = service;
    struct list due;
    list_init(&due);
    list_splice(&due, &s->due);
    for (struct list *item; (item = list_pop(&due));) {
        run(list_entry(item, struct stomp_client, due_link), (struct span){0});
    }
    struct buf *const scratch[] = {&s->unescaped, &s->table, &s->properties, &s->converted.body};
    for (size_t i = 0; i < sizeof(scratch) / sizeof(scratch[0]); i++) {
        scratch[i]->len = 0;
        buf_shrink(scratch[i], STOMP_BUFFER_KEPT);
    }
}

static void input(void *connection, struct span bytes)
{
    struct stomp_client *c = connection;
    c->received_at = stomp_now(c);
    c->received_count++;
    session_count_bytes(&c->session, HISTORY_RECEIVED, bytes.len);
    const size_t waiting = stomp_output_waiting(c);
    run(c, bytes);
    if (stomp_output_waiting(c) == waiting && bytes.len < 256 && c->receipts.waiting.len == 0) {
        client_socket_acknowledge(c->socket);
    }
}

// Frames that arrived before the hangup still take effect, but nothing more is delivered.
static bool hangup(void *connection, enum hangup how)
{
    struct stomp_client *c = connection;
    c->is_hung_up = true;
    c->is_input_ended |= how != HANGUP_UNREAD;
    c->is_broken |= how == HANGUP_BROKEN;
    c->progress_at = stomp_now(c);
    stomp_output_added(c);
    stomp_update_pause(c);
    stomp_watch(c);
    stomp_go_on(c);
    return true;
}

// ---- the connection ----

static void *create(void *service, struct client_socket *socket, const struct client_peer *peer)
{
    struct stomp_client *c = mem_zalloc(sizeof(*c));
    c->service = service;
    c->socket = socket;
    c->is_reading = true;
    c->check_at = UINT64_MAX;
    list_init(&c->due_link);
    list_init(&c->partial_link);
    list_init(&c->ending);
    list_init(&c->untaken);
    map_init_u64(&c->receipts.ahead);
    map_init_bytes(&c->declared);
    map_init_bytes(&c->subscriptions);
    map_init_bytes(&c->transactions);
    session_init(&c->session, c->service->sessions, &stomp_sessions[peer->is_websocket][STOMP_1_0], peer);
    c->session.handshake_ms = c->service->settings->login_timeout_ms;
    stomp_set_deadline(c, c->service->settings->login_timeout_ms);
    return c;
}

static void destroy(void *connection)
{
    struct stomp_client *c = connection;
    topology_abandon(&c->call);
    stomp_subscriptions_end(c, false);
    stomp_transactions_free(c);
    if (c->publisher) {
        publisher_destroy(c->publisher);
    }
    if (c->session.is_open) {
        topology_release(NULL, &c->session, NULL);
    }
    session_deinit(&c->session);
    struct buf *const buffers[] = {&c->in,         &c->out,        &c->error_frame,      &c->vhost,
                                   &c->receipt_id, &c->queue_name, &c->receipts.waiting, &c->http_login,
                                   &c->user};
    for (size_t i = 0; i < sizeof(buffers) / sizeof(buffers[0]); i++) {
        buf_deinit(buffers[i]);
    }
    charge_input(c, false);
    budget_release(c->service->shared->budget, BUDGET_OUTPUT, c->out_charged);
    list_remove(&c->due_link);
    map_deinit(&c->receipts.ahead);
    map_deinit(&c->declared);
    map_deinit(&c->subscriptions);
    map_deinit(&c->transactions);
    free(c);
}

static bool has_output(const void *connection)
{
    return stomp_output_waiting(connection) > 0;
}

static int output(void *connection, struct output_part *parts, int max)
{
    const struct stomp_client *c = connection;
    (void)max;
    if (!has_output(c)) {
        return 0;
    }
    parts[0] = (struct output_part){.ptr = c->out.ptr + c->out_pos, .len = stomp_output_waiting(c)};
    return 1;
}

const struct protocol stomp_protocol = {.name = "STOMP",
                                        .create = create,
                                        .destroy = destroy,
                                        .input = input,
                                        .hangup = hangup,
                                        .output = output,
                                        .output_taken = stomp_output_taken,
                                        .has_output = has_output,
                                        .deadline = stomp_deadline,
                                        .tick = stomp_tick};
