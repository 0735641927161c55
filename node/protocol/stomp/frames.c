// SPDX-License-Identifier: Apache-2.0
// The way from a STOMP connection's input to the handler of each frame.
#include "node/base/escape.h"
#include "node/base/moves.h"
#include "node/protocol/stomp/client.h"

enum { COMMITTED_PER_TURN = 2048 };  // Then other connections get their turn.

void stomp_step_move(struct stomp_client *c, enum stomp_step next)
{
    static const uint32_t ALLOWED[] = {
        [STOMP_STEP_FIRST] = MOVE_TO(STOMP_STEP_FIRST) | MOVE_TO(STOMP_CONNECT_LOGGING_IN) |
                             MOVE_TO(STOMP_SUBSCRIBE_DECLARE) | MOVE_TO(STOMP_UNSUBSCRIBE_DELETE) |
                             MOVE_TO(STOMP_UNSUBSCRIBE_AUTO_DELETE) | MOVE_TO(STOMP_DISCONNECT_DRAINING),
        [STOMP_CONNECT_LOGGING_IN] = MOVE_TO(STOMP_STEP_FIRST),
        [STOMP_SUBSCRIBE_DECLARE] = MOVE_TO(STOMP_SUBSCRIBE_BIND),
        [STOMP_SUBSCRIBE_BIND] = MOVE_TO(STOMP_SUBSCRIBE_CONSUME),
        [STOMP_SUBSCRIBE_CONSUME] = MOVE_TO(STOMP_SUBSCRIBE_STARTED),
        [STOMP_SUBSCRIBE_STARTED] = MOVE_TO(STOMP_STEP_FIRST),
        [STOMP_UNSUBSCRIBE_DELETE] = MOVE_TO(STOMP_UNSUBSCRIBE_ENDED),
        [STOMP_UNSUBSCRIBE_AUTO_DELETE] = MOVE_TO(STOMP_UNSUBSCRIBE_ENDED),
        [STOMP_UNSUBSCRIBE_ENDED] = MOVE_TO(STOMP_STEP_FIRST),
        [STOMP_DISCONNECT_DRAINING] = MOVE_TO(STOMP_DISCONNECT_RELEASING),
        [STOMP_DISCONNECT_RELEASING] = MOVE_TO(STOMP_STEP_FIRST),
    };
    assert(move_is_allowed(ALLOWED, c->step, next));
    assert(next != STOMP_STEP_FIRST || !topology_is_waiting(&c->call));
    assert(next <= STOMP_CONNECT_LOGGING_IN || c->state >= STOMP_RUNNING);
    c->step = next;
}

void stomp_answered(struct topology_call *call, const struct broker_result *r)
{
    struct stomp_client *c = container_of(call, struct stomp_client, call);
    if (r->rc == RC_OK) {
        connection_wake(&c->conn);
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

static bool is_about_subscription(const struct command *command)
{
    return command->handle == stomp_acknowledge || command->handle == stomp_subscribe ||
           command->handle == stomp_unsubscribe;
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
    } else if (c->conn.has_released && is_about_subscription(command)) {
        connection_stop_output(&c->conn);  // A receipt would say that it has taken effect.
    } else if (!command->handle(c, &f)) {
        return false;
    }
    stomp_step_move(c, STOMP_STEP_FIRST);
    c->send_requests = 0;
    if (!c->committing) {
        stomp_receipt(c);
    }
    return true;
}

// ---- input ----

static bool must_wait(const struct stomp_client *c)
{
    const bool takes_frames = c->state == STOMP_STARTING || c->state == STOMP_RUNNING;
    return !takes_frames || c->awaits_access || topology_is_waiting(&c->call) || c->starting ||
           !list_is_empty(&c->ending) || stomp_receipts_are_full(c);
}

static bool has_header(struct span head, const char *line_start)
{
    return memmem(head.ptr, head.len, line_start, strlen(line_start)) != NULL;
}

// Asks the quotas about a SEND whose headers have come. `size` is 0 if its length is not known yet.
static void admit(struct stomp_client *c, struct span input, size_t size)
{
    if (!span_starts_with(input, "SEND")) {
        return;
    }
    const struct span head = span_of(input.ptr, c->scan.body_at);
    struct admission_request request = {.can_be_refused = has_header(head, "\nreceipt:") ||
                                                          has_header(head, "\ntransaction:")};
    if (size == 0 || size > input.len) {
        request.unread_bytes = size > 0 ? size : input.len;
    }
    connection_admit(&c->conn, &request);
    if (size == 0 && input.len < ADMISSION_LARGE_BYTES) {
        c->conn.is_admitted = false;  // It may still turn out to be large.
    }
}

// The bytes between two frames count as a frame of their own.
size_t stomp_frame_size(struct connection *conn, struct span input)
{
    struct stomp_client *c = stomp_client_of(conn);
    const struct stomp_settings *settings = c->service->settings;
    size_t size = stomp_heartbeat_bytes(input);
    if (size > 0) {
        return size;
    }
    const bool is_logged_in = c->state >= STOMP_RUNNING;
    const size_t max = is_logged_in ? settings->frame_bytes_max : settings->unauthenticated_bytes_max;
    const enum rc rc = stomp_frame_scan(&c->scan, input, max, &size);
    if (rc == RC_TOO_LARGE) {
        stomp_fail(c, "Frame too large", "a frame may have at most %zu bytes%s", max,
                   is_logged_in ? "" : " before the login");
    } else if (rc == RC_MALFORMED) {
        stomp_fail(c, "Invalid frame", "%s", c->scan.why);
    }
    const bool is_known = rc == RC_OK || (c->scan.has_length && c->scan.body_at > 0);
    if (connection_needs_admission(conn) && c->scan.body_at > 0 && stomp_is_open(c)) {
        admit(c, input, is_known ? size : 0);
    }
    return is_known ? size : 0;
}

// Returns true once all frames of the transaction have been handled.
static bool run_commit(struct stomp_client *c)
{
    for (uint32_t count = 0; count < COMMITTED_PER_TURN; count++) {
        struct span frame;
        if (must_wait(c) || !stomp_commit_peek(c, &frame)) {
            return false;
        }
        if (frame.len == 0) {
            stomp_commit_end(c);
            stomp_receipt(c);
            return true;
        }
        if (!handle(c, frame)) {
            return false;
        }
        stomp_commit_advance(c);
    }
    connection_wake(&c->conn);
    return false;
}

// A COMMIT stays in the input until the frames of its transaction are done.
bool stomp_on_frame(struct connection *conn, struct span bytes)
{
    struct stomp_client *c = stomp_client_of(conn);
    if (stomp_heartbeat_bytes(bytes) > 0) {
        return true;
    }
    if (!c->committing && (must_wait(c) || !handle(c, bytes))) {
        return false;
    }
    if (c->committing && !run_commit(c)) {
        return false;
    }
    c->scan = (struct stomp_scan){0};
    return true;
}
