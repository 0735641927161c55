// SPDX-License-Identifier: Apache-2.0
// One AMQP 0-9-1 connection without its socket: bytes in, bytes out, deadlines (data-plane §1.1-§1.5).
//
// The driver (listener.c, or a test) reads bytes and hands them to amqp09_input, writes what
// amqp09_output shows, calls amqp09_tick when amqp09_deadline has come, and destroys the
// connection when the socket is gone. Calls back into the driver (struct amqp09_io) only set flags there;
// none of them may call into the connection.
//
// Thread: the worker's. Ownership: the driver's, from amqp09_client_create to connection_destroy.
#pragma once
#include "node/protocol/amqp09/amqp09.h"
#include "node/base/block.h"
#include "node/base/list.h"
#include "node/base/map.h"
#include "node/base/rc.h"
#include "node/broker/route.h"
#include "node/broker/users.h"
#include "node/broker/vhosts.h"
#include "proto/amqp09/frame.h"
#include "proto/amqp09/method.h"
#include <sys/uio.h>

struct channel;
struct queue_deletion;  // connection_close.c

struct amqp09_io {
    void (*want_flush)(void *ctx);               // There is output since the last connection_output_taken.
    void (*set_reading)(void *ctx, bool is_on);  // Stop reading the socket / go on.
    // No more will come: write what is left (unless is_abrupt), close the socket, destroy the connection.
    void (*close)(void *ctx, bool is_abrupt);
    bool (*pass_on)(void *ctx);  // As client_socket_pass_on. May be NULL.
    void *ctx;
};

enum amqp09_state {
    AMQP09_HEADER,    // Nothing or part of the protocol header has come.
    AMQP09_STARTING,  // start sent
    AMQP09_TUNING,    // tune sent
    AMQP09_OPENING,   // tune-ok seen
    AMQP09_RUNNING,   // open-ok sent
    AMQP09_LEAVING,   // The client has sent close or is gone; channels finish what it sent before.
    AMQP09_CLOSING,   // We sent close and wait for close-ok.
    AMQP09_SILENT,    // To be dropped without a word at `state_deadline`.
    AMQP09_CLOSED,    // io.close was called.
};

// Why the socket is not read: bits of connection.pauses.
enum {
    PAUSE_OUTPUT = 1,   // The client goes on asking and does not read the replies.
    PAUSE_BLOCKED = 2,  // A resource alarm (connection.blocked).
    PAUSE_PARTIAL = 4,  // Too many half-arrived bodies on this worker.
    PAUSE_WAITING = 8,  // Too many frames behind operations of its channels.
    PAUSE_LOGIN = 16,   // A back end has not yet answered about start-ok, open or update-secret.
};

// Deliveries in the output, in order, so that queues learn what the socket took. Neighbours of one consumer
// are joined.
struct taken_mark {
    uint64_t channel_serial;
    uint64_t end;    // send_oct once the last byte is taken.
    uint64_t bytes;  // Body bytes of the messages.
    uint32_t consumer;
    uint16_t channel;
};

// A part of a large body, to be sent before the byte of `out` with number `at` (counted from the beginning).
struct output_piece {
    uint64_t at;
    struct block *block;  // Held.
    struct span bytes;    // What is left of it.
};

struct amqp09_client {
    struct session session;
    struct list link;          // amqp09.connections
    struct list resume_link;   // amqp09.resumed: unpaused, with input left in `rest`.
    struct list partial_link;  // amqp09.partials: holds half-arrived bodies.
    struct list starved_link;  // amqp09.starved
    struct amqp09 *service;
    struct budget *budget;  // The worker's.
    enum metrics_protocol metrics;
    struct amqp09_io io;
    enum amqp09_state state;

    // Input
    struct buf rest;       // Bytes received and not yet parsed: part of a frame, or everything while paused.
    size_t need;           // Bytes in all that the frame at the start of the unparsed input needs.
    uint32_t payload_max;  // Largest frame payload accepted now.
    uint32_t pauses;       // PAUSE_ bits.
    uint32_t throttles;    // Channels' reasons to pause: full sessions, too many waiting frames.
    bool is_reading;       // As last told to the driver.
    bool has_backlog;      // `rest` was left in a pause: nothing more is read before it was parsed.
    bool is_hung_up;       // The client has closed its side, and input may be left in the kernel.
    bool is_parsing;       // amqp09_input is on the stack.
    struct list held;      // channel.held_link: contents that point into the input being parsed.
    uint64_t partial_bytes;  // Bytes of half-arrived bodies.
    uint64_t waiting_bytes;  // Sum of the channels' channel.waiting.
    uint64_t input_charged;  // To BUDGET_INPUT, for `rest` and those frames.

    // Output
    struct buf out;
    size_t out_pos;     // Taken by the socket of `out`.
    uint64_t out_gone;  // Bytes that were in `out` before those that are there now.
    // Bodies that are shared instead of copied into `out`: a ring, in the order in which they go out.
    struct output_piece *pieces;
    uint32_t pieces_head, pieces_count, pieces_cap;
    size_t pieces_bytes;  // Not yet taken by the socket.
    uint64_t out_charged;  // To BUDGET_OUTPUT.
    size_t out_window;     // Deliveries are paused when more than this waits.
    bool is_flush_wanted;
    bool is_out_full;          // Deliveries are paused.
    size_t out_deliveries;     // Bytes that waited after the latest delivery; 0 once deliveries are resumed.
    bool is_peer_gone;         // No more output will be written.
    struct taken_mark *marks;  // Ring.
    uint32_t marks_head, marks_count, marks_cap;

    // Negotiated
    uint16_t channel_max, heartbeat_s;
    uint32_t frame_max;
    bool has_close_on_login_failure, has_cancel_notify, has_blocked;  // Client's capabilities.
    bool is_blocked_told;
    struct buf client_properties;
    struct span client_name;  // connection_name of the client properties; points into them.

    // Set while connection.open waits for a read barrier.
    struct pending_open *pending_open;
    struct buf awaited_vhost;  // While it waits for a back end.

    // Set while a leaving connection waits for the deletion of its exclusive queues.
    struct queue_deletion *deletion;
    bool has_released_queues;  // The broker has been told that the connection has ended.

    // Channels
    struct map channels;           // number -> struct channel
    struct list channel_list;      // channel.link
    struct channel *channel_last;  // Cache of the last lookup; may be NULL.

    // Time, monotonic ns
    uint64_t state_deadline;                  // Handshake, close-ok or silence; UINT64_MAX: none.
    uint64_t beat_send_at, beat_check_at;     // Next checks; UINT64_MAX: no heartbeats.
    uint64_t beat_sent_seen, beat_recv_seen;  // Counters at the last check.
    uint64_t beat_taken_seen;                 // send_oct at the last check of the client's heartbeat.
    uint64_t stall_check_at;                  // Next check while the socket is not read; UINT64_MAX: none.
    uint64_t stall_taken_seen;                // send_oct at the last of those checks.
    uint32_t stall_seconds;                   // Such checks in a row at which no output had been taken.
    uint32_t hung_up_seconds;                 // Such checks since the client has hung up.
    uint64_t stuck_taken_seen;                // send_oct at the last check for the sake of starved connections.
    uint32_t stuck_seconds;                   // Such checks in a row at which no output had been taken.
    uint32_t beat_missed;                     // Checks in a row without input.

    // Counted
    uint64_t recv_oct, recv_cnt, send_oct, send_cnt;
};

// `peer` is copied. The connection reads from the start.
struct amqp09_client *amqp09_client_create(struct amqp09 *s, const struct amqp09_io *io,
                                     const struct client_peer *peer);
void amqp09_client_destroy(struct amqp09_client *c);

// Takes all of `in` (what cannot be parsed now is copied).
void amqp09_input(struct amqp09_client *c, struct span in);
// As `hangup` of struct protocol.
bool amqp09_hangup(struct amqp09_client *c, enum hangup how);
// What is to be written next, and how much of it was. Large bodies lie outside the buffer: the output may be
// in parts, of which this is the first; amqp09_output_parts gives up to `max` of them and returns how many.
struct span amqp09_output(const struct amqp09_client *c);
int amqp09_output_parts(const struct amqp09_client *c, struct iovec *parts, int max);
size_t amqp09_output_waiting(const struct amqp09_client *c);  // Bytes of all parts.
void amqp09_output_taken(struct amqp09_client *c, size_t n);
// Monotonic ns of the next tick; UINT64_MAX: none.
uint64_t amqp09_deadline(const struct amqp09_client *c);
void amqp09_tick(struct amqp09_client *c);

// ---- for channels and the service ---------------------------------------------------------------

// The output to append frames to; asks for a flush. Finish with connection_out_done.
static inline struct buf *amqp09_out(struct amqp09_client *c)
{
    return &c->out;
}
void amqp09_out_done(struct amqp09_client *c);
// Appends the frames of a content; shares a large body that lies in a block.
void amqp09_content(struct amqp09_client *c, uint16_t channel, struct span properties, struct span body);
void amqp09_output_drop(struct amqp09_client *c);  // Frees all of it.
// As `takes` of struct queue_callbacks. It pauses the deliveries if it refuses.
bool amqp09_takes(struct amqp09_client *c, uint64_t bytes);
// Resumes the connections that wait for BUDGET_OUTPUT, or closes those that are stuck with it. Returns when it
// wants to run again.
uint64_t connections_feed_starved(struct amqp09 *s);
// Brings the charge for the input up to date.
static inline void amqp09_charge_input(struct amqp09_client *c)
{
    budget_set(c->budget, BUDGET_INPUT, &c->input_charged, c->rest.cap + c->waiting_bytes);
}
// Records that the output appended last carries `bytes` of a consumer's message.
void amqp09_mark_delivery(struct amqp09_client *c, const struct channel *ch, uint32_t consumer,
                              uint64_t bytes);

// Handles frames that waited on a channel that has ended. They are in the format of channel.waiting.
void amqp09_replay(struct amqp09_client *c, uint16_t channel, struct span frames);
// Reads a method frame; false: the connection has failed.
MUST_USE bool amqp09_read_method(struct amqp09_client *c, struct span payload, struct amqp_method *m);
bool amqp09_is_paused(const struct amqp09_client *c);  // Nothing is parsed now.
void amqp09_reading_changed(struct amqp09_client *c);  // Tells the driver if that changed.
bool amqp09_is_open(const struct amqp09_client *c);    // Running: frames of channels are taken.
// A reason to pause came or went (channels count in `throttles`).
void amqp09_set_pause(struct amqp09_client *c, uint32_t bit, bool is_on);
void amqp09_throttle(struct amqp09_client *c, int change);
// Parses what was left while paused. Called by amqp09_turn_begin.
void amqp09_resume(struct amqp09_client *c);
struct channel *amqp09_channel(struct amqp09_client *c, uint16_t number);  // NULL if there is none.
void amqp09_forget_channel(struct amqp09_client *c, struct channel *ch);
// A content header or body has come: while an alarm is on the client is told and no longer read.
void amqp09_note_publish(struct amqp09_client *c);
void amqp09_set_blocked(struct amqp09_client *c, uint32_t alarms);  // Alarms changed.
const char *amqp09_state_name(const struct amqp09_client *c);
// listing.c: the session's `describe`, `cursor_open` and `cursor_step`.
void amqp09_describe(const struct session *session, struct session_details *out);
void amqp09_cursor_open(struct channel_cursor *at, const struct session *session);
bool amqp09_cursor_step(struct channel_cursor *at, channel_info_fn *on_channel, consumer_info_fn *on_consumer,
                            void *ctx);

// connection_close.c
// Closes the connection with an error: connection.close with "NAME - text", channels are gone at once.
// `method` is the offending method's id or 0.
void amqp09_fail(struct amqp09_client *c, uint16_t code, uint32_t method, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
// The client has sent connection.close.
void amqp09_leave(struct amqp09_client *c);
// Answers the close once the last channel of a leaving connection is gone.
void amqp09_leave_go_on(struct amqp09_client *c);
// A channel has moved on. A connection that is leaving gets more time.
void amqp09_note_progress(struct amqp09_client *c);
// Ends the channels and asks the driver to close the socket.
void amqp09_close_socket(struct amqp09_client *c, bool is_abrupt);
// Ends the channels and whatever else the connection holds in the broker.
void amqp09_release(struct amqp09_client *c);

// connection_timers.c: starts or stops the checks of a socket that is not read.
void amqp09_watch_stall(struct amqp09_client *c);

// connection_handshake.c: methods on channel 0 before the connection runs.
void handshake_begin(struct amqp09_client *c);  // The header was ours: sends start.
void handshake_method(struct amqp09_client *c, const struct amqp_method *m);
// Answers start-ok or update-secret. It is also the session's `login_done`.
void handshake_login_done(struct session *session, enum login_result result);
void handshake_access_answered(struct session *session);
// Drops the connection after the silent delay (data-plane §1.2).
void handshake_release(struct amqp09_client *c);  // A pending connection.open is no longer answered.
void handshake_drop(struct amqp09_client *c);
