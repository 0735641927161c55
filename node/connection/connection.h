// SPDX-License-Identifier: Apache-2.0
// One connection between a socket and a protocol: its buffers and their charge, the reasons for not reading,
// heartbeats, the wait after a hangup, the delay of a refused login, and the deadlines of slow peers.
//
// A protocol embeds a struct connection and gives it a struct connection_ops. It is handed whole frames,
// appends its output to `out`, and is asked to close for a cause. The owner of the socket calls the functions
// at the end of this file. docs/reference/limits.md states the bounds and deadlines for users.
//
// Thread: the worker's. Nothing here touches a socket or frees the protocol's struct.
#pragma once
#include "node/base/block.h"
#include "node/base/budget_grant.h"
#include "node/base/env.h"
#include "node/base/list.h"
#include "node/net/protocol.h"

struct connection;
struct session;
struct spill;

enum {
    CONNECTION_STALL_MS = 30000,   // How long a peer may make no progress while that holds something up.
    CONNECTION_REFUSAL_MS = 3000,  // The delay of a refused login, which slows the guessing of passwords.
    CONNECTION_LARGE_BYTES = BUDGET_LARGE_BYTES,  // A delivery of this size may have to wait for memory.
};

// A state only moves down this list, and may skip any.
enum connection_state {
    CONNECTION_OPEN,       // Frames are handled.
    CONNECTION_REFUSING,   // Input is discarded until the delay of a refused login has passed.
    CONNECTION_FINISHING,  // Input is discarded while the protocol finishes. Output and heartbeats go on.
    CONNECTION_CLOSED,     // The socket has been asked to close, and may still write the output.
    CONNECTION_DETACHED,   // The socket and the buffers are gone. All calls of the protocol remain harmless.
};

// What is known of the other side. This too only moves down the list.
enum connection_peer {
    PEER_PRESENT,
    PEER_HUNG_UP,  // It has closed its side, and some of its input may still be in the kernel.
    PEER_ENDED,    // It has closed its side, and all its input has been read. It may still read.
    PEER_GONE,     // One side has reset the connection. Output is discarded, but input may be left.
};

// Why the protocol is asked to close.
enum connection_cause {
    CAUSE_HANGUP,      // The peer has closed. Its last frames were handled, or have waited for too long.
    CAUSE_TIMEOUT,     // The time given to connection_set_timeout has passed.
    CAUSE_REFUSED,     // The delay of connection_refuse has passed, so the refusal may be sent.
    CAUSE_SILENT,      // The peer has missed its heartbeats.
    CAUSE_UNREAD,      // It has PAUSE_OUTPUT, and has read nothing for CONNECTION_STALL_MS.
    CAUSE_STUCK,       // It has read next to nothing for that long, and others need the memory.
    CAUSE_WITHHELD,    // It has taken no withheld delivery for that long, and others need the memory.
    CAUSE_UNFINISHED,  // Its messages have hardly grown or kept the turn for that long (partial.c).
    CAUSE_DAMAGED,     // What was spilled to disk cannot be read back.
};
// A sentence for the log, such as "missed heartbeats from the client".
const char *connection_cause_text(enum connection_cause cause);

// While no frame is handled, the bytes may be on disk. The buffer then has a length but no memory, and may
// only be emptied or freed. They come back at another address.
struct unfinished_buffer {
    struct buf *bytes;  // Not empty.
    size_t charged;     // How many of them count as unfinished.
    bool is_in_use;     // The protocol may need them without a further frame, so they stay.
};

// Why no frame is handled and the socket is not read. These are bits.
enum connection_pause {
    PAUSE_OUTPUT = 1,   // The peer goes on asking, and does not read the replies.
    PAUSE_PARTIAL = 2,  // Unfinished messages have spent their share of memory.
    PAUSE_HELD = 4,     // See connection_hold.
    // The protocol sets and clears the following with connection_pause.
    PAUSE_ALARM = 8,   // A resource alarm. The peer may be stuck in a write, so CAUSE_UNREAD does not apply.
    PAUSE_LOGIN = 16,  // A back end has not answered yet.
    PAUSE_FLOW = 32,   // A queue is full, or too much waits for an answer.
    // admit.h sets the following. CAUSE_UNREAD does not apply to them either.
    PAUSE_QUOTA = 64,           // The vhost is over its quota.
    PAUSE_RATE = 128,           // A publish is ahead of its rate.
    PAUSE_STOPPED_QUEUE = 256,  // A publish waits for a queue whose node was stopped.
};
// See limited.c.
enum { PAUSES_OF_LIMITS = PAUSE_ALARM | PAUSE_QUOTA | PAUSE_RATE | PAUSE_STOPPED_QUEUE };

// None of these functions may free the connection, except `detached`, and `run` once it is detached.
struct connection_ops {
    // Returns the size of the frame at the start of `input`, which is not empty. If the size is not known
    // yet, it returns a lower bound above input.len, or 0. It may be asked many times about one frame. It may
    // close, finish, hold or pause the connection, and then the result is ignored.
    size_t (*frame_size)(struct connection *c, struct span input);
    // Handles one whole frame, whose bytes stay valid until `handled`. False means that the frame must be
    // offered again later, and holds the connection as connection_hold does.
    bool (*frame)(struct connection *c, struct span frame);
    // Appends a heartbeat to `out`, or nothing if there can be none now. May be NULL.
    void (*heartbeat)(struct connection *c);
    // Says goodbye in the protocol's way. It is called in any state before CONNECTION_CLOSED, and once at
    // most for CAUSE_HANGUP. Unless the protocol has closed the connection or a timeout is set when it
    // returns, the connection is closed for it. It is reset in any case after CAUSE_UNREAD, CAUSE_STUCK and
    // CAUSE_DAMAGED, and after CAUSE_SILENT if output was waiting. For CAUSE_UNFINISHED it is enough to drop
    // the message instead.
    void (*close)(struct connection *c, enum connection_cause cause);

    // Everything from here on is optional.

    // The socket is gone. The protocol calls connection_deinit and frees itself, here or in a later `run`. So
    // it can release much in slices, by calling connection_wake until it is done.
    void (*detached)(struct connection *c);
    // Called in the turn after connection_wake, in any state, before waiting frames are offered again.
    void (*run)(struct connection *c);
    // Called after each read and each wake, behind their frames, in any state before CONNECTION_DETACHED.
    void (*handled)(struct connection *c);
    // connection_has_room has changed, so deliveries must be paused or resumed. It can be called from within
    // connection_send, connection_send_delivery and connection_takes.
    void (*room_changed)(struct connection *c);
    void (*taken)(struct connection *c, size_t bytes);  // The socket has taken so much output.
    void (*hung_up)(struct connection *c);              // `peer` has changed.
    // How long input may wait without progress after the peer has hung up; CONNECTION_STALL_MS if this is
    // NULL. It is asked every second while input is paused. A peer that leaves while it is not read is only
    // noticed by writing to it, so with a shorter time than that default, it gets a heartbeat at that
    // interval.
    uint32_t (*hangup_wait_ms)(const struct connection *c);
    // Whether others may be waiting for this client's end, apart from its consumers and exclusive queues.
    bool (*is_awaited)(const struct connection *c);
    // The peer has hung up, and a limit keeps its next publish waiting. This ends its consumers, gives back
    // its deliveries and deletes its exclusive queues, while the publishes go on. It is called every second
    // for as long as any of that is left. Without it, the connection is closed instead.
    void (*release)(struct connection *c);
    // Is shown all input that waits because of a limit, again and again, and may answer pings in it. The
    // input begins with a frame and ends at `received_bytes`. Every frame still goes to `frame` later.
    void (*look_ahead)(struct connection *c, struct span input);
    // Every frame of a client waits until the metadata is current (gate.c), unless this says that it uses
    // none.
    bool (*skips_gate)(struct connection *c, struct span frame);
    void (*held_at_gate)(struct connection *c, struct span frame);  // That frame has begun to wait.
    // For a protocol that interleaves messages. Appends a struct unfinished_buffer for each buffer behind
    // connection_keep_unfinished. A buffer keeps its address and its rank in the list until it is emptied.
    void (*list_unfinished)(struct connection *c, struct buf *list);
    // Whether the protocol has put frames aside, which a planned stop should wait for. It must handle none of
    // them while its session `is_halted`.
    bool (*has_frames_aside)(const struct connection *c);
    // Further timers of the protocol, as in struct protocol. They stop at CONNECTION_CLOSED.
    uint64_t (*deadline)(const struct connection *c);
    void (*tick)(struct connection *c, uint64_t now_ns);

    uint32_t frames_per_turn;    // Then other connections get their turn. 0: all that one read has brought.
    uint32_t read_ahead_bytes;   // While it is only held, the socket is read until so much input waits.
    uint32_t large_frame_bytes;  // A frame from this size on counts as an unfinished message. 0: none does.
    uint32_t window_bytes;       // The most output before deliveries pause. 0: LIMIT_CONNECTION_OUTPUT_BYTES.
};

// The socket's side. These only record a request, as the functions of node/net/protocol.h do.
struct connection_io {
    void (*want_flush)(void *socket);  // There is new output, or an earlier deadline.
    void (*set_reading)(void *socket, bool is_on);
    void (*close)(void *socket, bool is_abrupt);
    uint32_t (*probe)(void *socket, bool is_on);  // As client_socket_probe. May be NULL.
    uint32_t (*unsent)(void *socket);             // As socket_unsent_bytes. May be NULL.
    // These parts, which begin at `offset` in the output, may be shown in other parts from now on. May be
    // NULL.
    void (*spilling)(void *socket, size_t offset, const struct span *parts, size_t count);
    void (*reset_at_close)(void *socket);  // As client_socket_reset_at_close. May be NULL.
};

// ---- the connections of one worker, of all protocols and links ----

struct connection_set {
    struct budget *budget;
    const struct clock *clock;
    struct gate *gate;      // The owner sets it. May be NULL.
    struct spills *spills;  // The same.
    struct list spillable;  // In place of `holding`, while some of that output could be spilled.
    struct list due;        // connection.due_link: they run in the next turn.
    struct list holding;    // connection.holding_link: much output waits, so they may be stuck.
    struct list partials;   // connection_partial.link: they have unfinished messages. The first has the turn.
    uint64_t stuck_check_at;  // When `holding` is looked at next, while memory is needed.
    bool is_memory_wanted;    // See connection_want_memory.
    bool may_have_starved;
    struct budget_line starved[BUDGET_SIZE_CLASSES];  // Their large deliveries wait for memory (reserve.c).
};

void connection_set_init(struct connection_set *set, struct budget *budget, const struct clock *clock);
// Runs at the start of a turn, after the protocols' turn_begin.
void connection_set_turn(struct connection_set *set);
// Runs last in a turn. Returns the monotonic time in ns by which the next one must run, or UINT64_MAX.
uint64_t connection_set_next(const struct connection_set *set);

// ---- one connection ----

// A protocol may read every field. It writes only to `out`.
struct connection {
    const struct connection_ops *ops;
    const struct connection_io *io;
    void *socket;  // NULL once it is detached.
    struct connection_set *set;
    struct session *session;  // Its bytes are counted there. May be NULL.
    struct list due_link, holding_link;
    struct connection_partial *partial;  // NULL unless it has unfinished messages. Owned.
    struct connection_claim *claim;      // NULL unless it has lacked memory (reserve.c). Owned.
    enum connection_state state;
    enum connection_peer peer;

    struct buf in;              // From `in_pos` on: frames that wait, or the beginning of one.
    size_t in_pos;              // The bytes before this were handled.
    size_t front_size;          // The frame at `in_pos` has at least this size.
    const uint8_t *input_end;   // Of the bytes that are being handled; NULL at other times.
    uint64_t kept_bytes;        // See connection_keep_input.
    uint64_t unfinished_bytes;  // See connection_keep_unfinished.

    uint64_t handled_bytes;             // Of all frames so far.
    uint64_t passed_bytes;              // So much of the input has passed the gate.
    struct connection_wait *gate_wait;  // Owned. NULL unless a frame waits there.

    struct buf out;     // The protocol appends to this, and then calls connection_send.
    size_t out_pos;     // The bytes before this were taken.
    uint64_t out_gone;  // How many bytes were in `out` before those that are there now.
    struct connection_piece *first_piece, *last_piece;  // Shared bytes that go between those of `out`.
    size_t piece_bytes;                                 // Of the pieces, not yet taken.
    size_t charged_piece_bytes;                         // Those of them that their owners have charged.
    size_t spilled_piece_bytes;                         // Those that lie in spills, which charge themselves.
    size_t spilled_withheld_bytes;                      // The same for `withheld_bytes`.
    size_t delivery_bytes;    // What waited after the latest delivery; 0 once there is room again.
    uint64_t withheld_bytes;  // See connection_keep_withheld.
    uint64_t dropped_bytes;   // Output that was discarded, and that the peer has therefore never seen.
    uint64_t in_charged, partial_charged, out_charged;

    // Monotonic times in ns. A deadline that is not set is UINT64_MAX.
    uint64_t heard_at, sent_at;  // The latest sign of life, and the latest write.
    uint64_t timeout_at, check_at;
    uint64_t suspect_until;             // The peer has been silent, and gets this long for a last read.
    uint32_t heartbeat_ms, silence_ms;  // 0: none.

    uint64_t received_bytes, sent_bytes, reads, writes, frames;  // For listings.

    uint32_t window;        // Deliveries pause when more than this waits.
    uint32_t stuck_mark;    // The low bits of what the kernel had sent when `stuck_checks` was last 0.
    uint32_t unsent_mark;   // What the kernel had not sent at the last check.
    uint32_t limited_mark;  // The low bits of `received_bytes` when `limited_checks` was last 0.
    uint8_t limited_checks, departed_checks;  // See limited.c.
    // Checks in a row, one a second, that have found no progress of that kind. Progress sets them to -1.
    int8_t unread_checks, stuck_checks, withheld_checks, partial_checks, paused_checks, hangup_checks;
    uint16_t pauses;  // enum connection_pause
    bool is_reading : 1, is_full : 1, is_flush_wanted : 1;
    bool is_handling : 1;  // The protocol may be looking at the input, which must stay where it is.
    bool has_backlog : 1;  // A pause has left input, and nothing is read before that has been offered again.
    bool is_busy : 1;      // It has had much traffic lately, so its empty buffers are kept.
    bool is_input_ended : 1;      // The peer has hung up, and the socket has no more of its input.
    bool is_hangup_told : 1;      // The protocol has had CAUSE_HANGUP.
    bool has_crowding_frame : 1;  // The frame at `in_pos` is not large, but counts as an unfinished message.
    bool is_admitted : 1;         // The quotas have let the frame at `in_pos` pass (admit.h).
    bool is_limited : 1;          // A limit has paused it, and it has not caught up since.
    bool is_release_due : 1;      // `release` is called when a publish next waits.
    bool has_released : 1;        // `release` was called, so acknowledgements may name what is gone.
    bool is_spillable : 1;        // It is in that list of its set.
    bool copies_bodies : 1;       // Each frame must be in one part, because a WebSocket compresses it.
};

// `session` may be NULL. The connection starts by reading.
void connection_init(struct connection *c, struct connection_set *set, const struct connection_ops *ops,
                     const struct connection_io *io, void *socket, struct session *session);
// Detaches the connection if that has not happened, without calling `detached`.
void connection_deinit(struct connection *c);

static inline uint64_t connection_now(const struct connection *c)
{
    return clock_mono_ns(c->set->clock);
}

// ---- input ----

// Stops handling frames until the next connection_wake, whatever that is for.
void connection_hold(struct connection *c);
// Ends a hold. In the next turn `run` is called, and waiting frames are offered again. It only makes a note,
// so any callback may use it. A wake from within `frame` outlasts the hold of that frame, which yields the
// turn.
void connection_wake(struct connection *c);
// Sets or clears PAUSE_ALARM, PAUSE_LOGIN or PAUSE_FLOW. Waiting frames go on in the turn after the last
// pause.
void connection_pause(struct connection *c, enum connection_pause reason, bool is_on);
// Within `frame`: the input that has arrived behind that frame.
struct span connection_input_behind(const struct connection *c, struct span frame);

static inline size_t connection_input_waiting(const struct connection *c)
{
    return c->in.len - c->in_pos;
}

// These state how much the protocol holds outside the buffers, in all. They charge it, until the connection
// is detached at the latest.

// Input that it has put aside (BUDGET_INPUT).
void connection_keep_input(struct connection *c, uint64_t bytes);
// Messages that arrive in several frames (BUDGET_PARTIAL). While that share is spent, only the connection
// whose turn it is gets read, and none while publishes have spent theirs. See CAUSE_UNFINISHED.
void connection_keep_unfinished(struct connection *c, uint64_t bytes);
// Deliveries that wait for the peer's credit or window (BUDGET_OUTPUT). A smaller number than before counts
// as progress. See CAUSE_WITHHELD.
void connection_keep_withheld(struct connection *c, uint64_t bytes);
// Gives a spill (node/spill/spill.h) of `head` and `body` for such a delivery, or NULL if the protocol must
// keep them itself because they are small. Its length belongs in the next connection_keep_withheld.
struct spill *connection_withhold(struct connection *c, struct span head, struct span body);
void connection_release_withheld(struct connection *c,
                                 struct spill **s);  // `*s` may be NULL, and becomes so.

// Whether a client may hold `bytes` for commits, of which `charged` are in BUDGET_TRANSACTIONS already. It
// may unless that is more than 64 KiB and the others alone exceed the share. The protocol bounds `bytes`
// itself.
bool connection_may_hold_uncommitted(const struct connection *c, uint64_t charged, uint64_t bytes);

// ---- output ----

// Appends a message's body to the output, without a copy if it lies in a block (node/base/block.h).
void connection_put_body(struct connection *c, struct span body);
// The same for a part of a body. `block` is block_of the whole body, and may be NULL.
void connection_put_part(struct connection *c, struct block *block, struct span part);
// The same for bytes that stay valid until `release` is called with `owner`.
void connection_put_shared(struct connection *c, struct span bytes, void (*release)(void *owner),
                           void *owner);
// The same for bytes that many connections send, and that their owner has charged to BUDGET_OUTPUT once.
void connection_put_charged(struct connection *c, struct span bytes, void (*release)(void *owner),
                            void *owner);
// The same for the next part of a withheld delivery. `s` may be NULL if `len` is 0.
void connection_put_withheld(struct connection *c, struct spill *s, size_t pos, size_t len);
// Has everything that was appended written. Replies that pile up behind the deliveries pause the input.
void connection_send(struct connection *c);
// The same if what was appended last is a delivery.
void connection_send_delivery(struct connection *c);

static inline size_t connection_output_waiting(const struct connection *c)
{
    return c->out.len - c->out_pos + c->piece_bytes;
}

// False from when the output exceeds its window until half of the window is free, and while it is starved.
static inline bool connection_has_room(const struct connection *c)
{
    return !c->is_full;
}

// Whether a delivery of about this size may be added, as `takes` of struct queue_callbacks asks. If it
// returns false, connection_has_room is false too, and `room_changed` follows when that ends. A large
// delivery that is refused for lack of memory leaves the connection starved until other output has been
// spilled. `bytes` may be BUDGET_GRANTED.
bool connection_takes(struct connection *c, uint64_t bytes);
// For a message that is dropped if it cannot go out now. If this returns false, it wants memory as below.
bool connection_has_memory_for(struct connection *c, uint64_t bytes);
// Says that something was dropped or put off because BUDGET_OUTPUT is spent. Stuck connections are then
// closed as for a starved one, until the share has room again.
void connection_want_memory(struct connection *c);

// ---- time, and the end ----

// A heartbeat is sent after `heartbeat_ms` without output, and CAUSE_SILENT comes after `silence_ms` without
// input. Time in which the socket is not read does not count as silence. 0 is never.
void connection_set_heartbeats(struct connection *c, uint32_t heartbeat_ms, uint32_t silence_ms);
// The one deadline of a handshake or of closing. It replaces the one before, and ends in CAUSE_TIMEOUT.
void connection_set_timeout(struct connection *c, uint32_t ms);
void connection_clear_timeout(struct connection *c);
// Call it when `deadline` has become earlier.
void connection_deadline_changed(struct connection *c);

// Each of these does nothing if the connection is in that state or a later one.
void connection_refuse(struct connection *c);
// Also sets the timeout, in any state before CONNECTION_CLOSED.
void connection_finish(struct connection *c, uint32_t timeout_ms);
// The output is still written, for two seconds at most.
void connection_close(struct connection *c);
// The output is dropped, and the peer gets a reset if it has left anything unread. It may follow
// connection_close.
void connection_reset(struct connection *c);
// After CAUSE_HANGUP, for a protocol that finishes first: what waits and all further output is discarded.
void connection_stop_output(struct connection *c);

// ---- for the owner of the socket ----
// These are as in struct protocol. A client protocol gets them all from node/connection/client.h.

void connection_input(struct connection *c, struct span bytes);
size_t connection_awaited_bytes(const struct connection *c);
bool connection_hangup(struct connection *c, enum hangup how);  // False: detach it now.
int connection_output(const struct connection *c, struct output_part *parts, int max);
// Whether output waits and none can be shown. `want_flush` follows when that ends.
bool connection_awaits_disk(const struct connection *c);
void connection_output_taken(struct connection *c, size_t bytes);
uint64_t connection_deadline(const struct connection *c);
void connection_tick(struct connection *c);
void connection_detach(struct connection *c);  // The socket is gone. Calls `detached`.
