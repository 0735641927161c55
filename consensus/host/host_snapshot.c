// SPDX-License-Identifier: Apache-2.0
// Sending the current snapshot to a member that is behind (docs/internals/catching-up.md).
//
// A transfer goes piece by piece over the bulk lane. The sender reads a piece on the cold thread, sends it in
// frames (proto/parts.h), and sends the next when the receiver has taken this one. Every answer names the position the
// receiver wants next, so both ends find each other again after a lost frame, a reset link or a restart of
// either: the sender repeats a piece without answer, or goes where the receiver is. The first piece may be an offer,
// whose answer skips the entries that the receiver has.
//
// While a snapshot is being sent or received no local one is begun, so the one on its way stays current; nor for as
// long again as it took, so that the member that got it finds the log behind it and need not be sent the next
// one. That holds up the leader's log, so it ends at the latest when the log has grown by hold_bytes: a member
// slower than that is sent a newer snapshot, and costs a leader no more disk however long it takes.
// Every transfer ends: done, refused, node dead or suspect for HOST_RECEIVE_NS, or HOST_TRANSFER_NS without progress.
#include "consensus/host/host_transfer.h"
#include "node/base/log_names.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/rare.h"
#include "node/base/retry.h"
#include <assert.h>
#include <stdlib.h>

#define ELECTION_WAIT_NS (2000 * 1000000ull)  // Of TRANSFER_PAUSED.

static bool has_ended(const struct snap_send *s)
{
    return s->state == TRANSFER_FOLLOWED || s->state == TRANSFER_OVER;
}

struct snap_send *transfer_find(const struct group *g, uint64_t replica)
{
    list_each(l, &g->host->snap_sends) {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->group == g && !has_ended(s) && s->replica == replica) {
            return s;
        }
    }
    return NULL;
}

bool host_snapshot_is_sending(const struct group *g, uint64_t replica)
{
    return transfer_find(g, replica) != NULL;
}

bool host_snapshot_is_held(const struct group *g)
{
    const uint64_t grown = glog_bytes_since_snapshot(g->log);
    list_each(l, &g->host->snap_sends) {
        const struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->group == g && s->state != TRANSFER_DAMAGED && s->state != TRANSFER_OVER && grown < s->hold_bytes) {
            return true;
        }
    }
    return false;
}

// ---- states -----------------------------------------------------------------------------------------------

static void piece_drop(struct host *h, struct snap_piece *p)
{
    if (p->bytes.ptr) {
        host_free_later(h, p->bytes.ptr);
    }
    *p = (struct snap_piece){0};
}

static void send_move(struct snap_send *s, enum transfer_state to)
{
    enum { ENDS = MOVE_TO(TRANSFER_FOLLOWED) | MOVE_TO(TRANSFER_OVER) };
    static const uint32_t moves[] = {
        [TRANSFER_RUNNING] = MOVE_TO(TRANSFER_PAUSED) | MOVE_TO(TRANSFER_DAMAGED) | ENDS,
        [TRANSFER_PAUSED] = MOVE_TO(TRANSFER_RUNNING) | MOVE_TO(TRANSFER_DAMAGED) | ENDS,
        [TRANSFER_DAMAGED] = ENDS,
        [TRANSFER_FOLLOWED] = MOVE_TO(TRANSFER_OVER),
        [TRANSFER_OVER] = 0,
    };
    struct host *h = s->group->host;
    assert(move_is_allowed(moves, s->state, to));
    const bool had_ended = has_ended(s);
    s->state = to;
    h->snap_sends_count -= has_ended(s) && !had_ended;
    if (to != TRANSFER_RUNNING && to != TRANSFER_PAUSED) {
        piece_drop(h, &s->piece);
        piece_drop(h, &s->ahead);
    }
}

static void send_free(struct snap_send *s)
{
    assert(has_ended(s));
    buf_deinit(&s->read.bytes);
    list_remove(&s->link);
    group_unref(s->group);
    free(s);
}

// Nobody waits for the transfer any more.
static void send_drop(struct snap_send *s)
{
    send_move(s, TRANSFER_OVER);
    if (!group_is_gone(s->group)) {
        host_snapshot_consider(s->group);  // None is begun while one is sent.
    }
    if (!s->is_reading) {
        send_free(s);
    }
}

// The transfer is over; the engine goes on from there (or hears of it a little later, if it failed).
static void send_end(struct snap_send *s, bool is_ok)
{
    struct group *g = s->group;
    assert(!has_ended(s));
    if (group_is_gone(g)) {
        send_drop(s);
    } else if (!is_ok) {
        host_retry_add(g, s->peer->node, s->replica, true);
        send_drop(s);
    } else {
        send_move(s, TRANSFER_FOLLOWED);
        s->until = 2 * host_now(g->host) - s->began;
        struct consensus_out out;
        consensus_out_reset(&out);
        g->ops->snapshot_ended(g->replica, s->replica, true, s->info.index, host_now(g->host), &out);
        group_execute(g, &out, span_of(NULL, 0), 0);
        group_ready(g, GROUP_SEND);
    }
}

// ---- pieces -----------------------------------------------------------------------------------------------

// Without a piece, the frame says that the transfer waits for its turn.
static enum rc send_frame(struct snap_send *s, const struct iovec *raw, int ranges)
{
    struct host *h = s->group->host;
    struct consensus_status st;
    group_status(s->group, &st);
    struct buf config;
    buf_init(&config);
    config_encode(&s->info.config, &config);
    Cluster__SnapshotPiece w = CLUSTER__SNAPSHOT_PIECE__INIT;
    w.group = s->group->id;
    w.from = s->group->replica_id;
    w.to = s->replica;
    w.term = st.term;
    w.index = s->info.index;
    w.index_term = s->info.term;
    w.config_index = s->info.config.index;
    w.config = (ProtobufCBinaryData){.data = config.ptr, .len = config.len};
    w.position = s->piece.position;
    w.next = s->piece.next;
    w.offset = s->offset;
    w.total = s->piece.bytes.len;
    w.is_last = s->piece.is_last;
    w.is_waiting = !transfer_has_piece(s);
    struct buf *b = &h->scratch;
    b->len = 0;
    const size_t size = cluster__snapshot_piece__get_packed_size(&w);
    cluster__snapshot_piece__pack(&w, buf_extend(b, size));
    buf_deinit(&config);
    return h->config.net->send(h->config.net, s->peer->node, LANE_BULK, FRAME_SNAPSHOT, buf_span(b), raw, ranges, ranges > 0);
}

// No answer is due while the piece is still leaving.
static void note_movement(struct snap_send *s)
{
    const uint64_t now = host_now(s->group->host);
    s->repeat_due = now + HOST_PIECE_NS;
    if (!s->is_repeat) {
        s->progress = now;
        group_link_moves(s->group, s->peer->node);
    }
}

// Hands frames of the current piece to the net, as long as the lane has room.
static void send_frames(struct snap_send *s)
{
    struct host *h = s->group->host;
    struct net *net = h->config.net;
    const uint32_t node = s->peer->node;
    if (transfer_has_piece(s) && net_bytes_ahead(net, node, LANE_BULK, &s->sender) < s->ahead_bytes) {
        note_movement(s);
    }
    while (s->state == TRANSFER_RUNNING && s->offset < s->piece.bytes.len &&
           net_has_room(net, node, LANE_BULK, &s->sender, 0)) {
        struct iovec raw = {.iov_base = s->piece.bytes.ptr, .iov_len = s->piece.bytes.len};
        int ranges;
        const size_t len = parts_cut(&raw, 1, s->offset, net_frame_bytes(net, node, LANE_BULK), &raw, &ranges);
        if (send_frame(s, &raw, ranges) != RC_OK) {
            break;  // Full: again next turn. Not connected: the reset starts the piece anew.
        }
        net_note_sent(net, node, LANE_BULK, &s->sender);
        s->offset += len;
        note_movement(s);
        if (!s->is_repeat && s->wanted != SNAPSHOT_POSITION_OFFER) {
            host_count_catch_up(s->group, s->peer, len);
        }
    }
    s->ahead_bytes = net_bytes_ahead(net, node, LANE_BULK, &s->sender);
}

static void send_piece(struct snap_send *s)
{
    s->offset = 0;
    s->repeat_due = host_now(s->group->host) + HOST_PIECE_NS;
    send_frames(s);
}

static void set_unread(struct snap_send *s, uint64_t position)
{
    s->unread = position;
    s->extent = s->has_offer && !s->is_small ? glog_snapshot_extent(s->group->log, position) : (struct glog_extent){0};
}

// The member wants this position next.
static void send_seek(struct snap_send *s, uint64_t position)
{
    struct host *h = s->group->host;
    const bool goes_on = transfer_has_piece(s) && s->wanted != SNAPSHOT_POSITION_OFFER && position == s->piece.next;
    s->wanted = position;
    s->is_repeat = false;
    s->progress = host_now(h);
    if (goes_on) {
        s->sent_bytes += s->piece.bytes.len;
    } else {
        piece_drop(h, &s->ahead);
        const uint64_t bytes = glog_snapshot_bytes_from(s->group->log, position);
        s->is_small = bytes <= h->snap_piece_bytes || glog_is_thinly_spread(s->group->log, position);
        set_unread(s, position);
    }
    piece_drop(h, &s->piece);
    s->piece = s->ahead;
    s->ahead = (struct snap_piece){0};
    send_piece(s);
}

void transfer_offer(struct snap_send *s)
{
    if (glog_first(s->group->log) != s->info.index + 1) {
        send_end(s, false);  // Superseded: the next attempt sends the newer one.
        return;
    }
    s->piece = (struct snap_piece){.position = SNAPSHOT_POSITION_OFFER};
    glog_offer_encode(s->group->log, &s->piece.bytes);
    send_piece(s);
}

// A damaged entry is never sent. Each one in `records` is shown to fsm_ops.takes_damaged, which for an entry that is
// applied already proposes to drop it. Returns true if there was one: then the transfer waits for a snapshot without it.
static bool send_drop_damaged(struct snap_send *s, struct span records)
{
    struct group *g = s->group;
    bool is_found = false, is_dropped = true;
    struct record_disk d;
    uint64_t size;
    while (is_dropped && records.len > 0 && record_peek(records, &d, &size) == RC_OK) {
        if (record_has_index(d.kind) && (d.flags & RECORD_FLAG_DAMAGED)) {
            const struct entry e = {.group = d.group, .index = d.index, .term = d.term, .kind = d.kind, .flags = d.flags};
            is_found = true;
            is_dropped = !group_is_gone(g) && g->fsm->takes_damaged != NULL && g->fsm->takes_damaged(g->fsm_ctx, &e);
        }
        records = span_of(records.ptr + size, records.len - (size_t)size);
    }
    if (!is_found) {
        return false;
    }
    send_move(s, TRANSFER_DAMAGED);
    s->needs_index = UINT64_MAX;
    s->until = host_now(g->host) + retry_shortest_ns(RETRY_RARELY);
    if (is_dropped) {
        struct consensus_status st;
        group_status(g, &st);
        s->needs_index = st.last;
        s->until = host_now(g->host) + HOST_TRANSFER_NS;
    } else {
        host_wake(g, false);
        log_warning("%s: %s cannot be sent a snapshot, because message %llu is damaged and cannot be "
                    "dropped now; if this repeats, consume the queue and run force_checkpoint",
                    log_group(g->id).text, log_node(s->peer->node).text, (unsigned long long)d.index);
    }
    return true;
}

// Asks for the snapshot that the transfer waits for, once the drops are applied. Returns when to look again.
static uint64_t damaged_turn(struct snap_send *s, const struct consensus_status *st)
{
    struct group *g = s->group;
    const uint64_t now = g->host->now;
    if (st->snapshot >= s->needs_index || now >= s->until) {
        send_end(s, false);
    } else if (st->applied >= s->needs_index && !glog_snapshot_is_coming(g->log)) {
        glog_snapshot_request(g->log);  // If none can be taken now, a later turn asks again.
    }
    return now + retry_shortest_ns(RETRY_FAILED);
}

static void send_read_done(struct glog_snapshot_read *r)
{
    struct snap_send *s = container_of(r, struct snap_send, read);
    s->is_reading = false;
    if (s->state == TRANSFER_OVER) {
        send_free(s);
        return;
    }
    if (s->state == TRANSFER_FOLLOWED || s->read_from != s->unread) {
        RARE_BRANCH(snapshot_piece_is_no_longer_wanted);
        buf_deinit(&r->bytes);  // The member has asked for something else meanwhile.
        return;
    }
    if (r->rc == RC_NOT_FOUND) {
        glog_snapshot_request(s->group->log);  // This one lists entries that were released, and a newer one does not.
    }
    if (r->rc != RC_OK) {
        RARE_BRANCH(snapshot_cannot_be_read_for_a_member);
        send_end(s, false);  // If it was superseded, the next attempt sends the newer one.
        return;
    }
    if (send_drop_damaged(s, buf_span(&r->bytes))) {
        return;
    }
    const struct snap_piece piece = {.bytes = r->bytes, .position = s->unread, .next = r->position, .is_last = r->is_last};
    buf_init(&r->bytes);
    set_unread(s, piece.next);
    if (piece.bytes.len == 0) {
        send_end(s, false);  // The member has asked for a position behind the last piece.
    } else if (transfer_has_piece(s)) {
        s->ahead = piece;
    } else {
        s->piece = piece;
        s->progress = host_now(s->group->host);
        send_piece(s);
    }
}

void transfer_read(struct snap_send *s, bool prefetches)
{
    assert(!s->is_reading);
    assert(s->ahead.bytes.len == 0);
    s->read = (struct glog_snapshot_read){.index = s->info.index,
                                          .position = s->unread,
                                          .through = s->extent.through,
                                          .prefetches = prefetches,
                                          .bytes_max = s->group->host->snap_piece_bytes,
                                          .done = send_read_done,
                                          .owner = s};
    s->read_from = s->unread;
    s->is_reading = true;
    glog_snapshot_read_start(s->group->log, &s->read);
}

// Another replica has come in the place of one that was being sent to.
static void send_supersede(struct group *g, uint32_t node, uint64_t replica)
{
    list_each(l, &g->host->snap_sends) {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->group == g && s->peer->node == node && s->replica != replica && !has_ended(s)) {
            send_drop(s);
        }
    }
}

bool host_snapshot_send(struct group *g, uint32_t node, uint64_t replica)
{
    struct host *h = g->host;
    struct net *net = h->config.net;
    struct glog_snapshot_info info;
    send_supersede(g, node, replica);
    if (h->snap_sends_count >= h->snap_sends_max || !net->is_connected(net, node, LANE_BULK) ||
        glog_snapshot_info(g->log, &info) != RC_OK) {
        RARE_BRANCH(snapshot_transfer_is_put_off);
        host_snapshot_put_off(g, node, replica);
        return false;
    }
    struct consensus_status st;
    g->ops->status(g->replica, &st);
    for (uint32_t i = 0; i < st.config->count; i++) {
        if (st.config->members[i].replica_id == replica) {
            g->ops->sent(g->replica, i, info.index, host_now(h));
        }
    }
    struct snap_send *s = mem_zalloc(sizeof(*s));
    s->group = g;
    s->peer = host_peer(h, node);
    s->replica = replica;
    s->info = info;
    s->began = s->progress = s->heard_at = host_now(h);
    uint64_t entries;
    s->hold_bytes = HOST_HOLD_BYTES + 2 * glog_bytes_in_segments(g->log, &entries);
    s->has_offer = glog_snapshot_live(g->log) > 0;
    group_ref(g);
    list_add_tail(&h->snap_sends, &s->link);
    h->snap_sends_count++;
    log_info("%s: sending snapshot %llu to %s", log_group(g->id).text, (unsigned long long)info.index,
             log_node(node).text);
    send_seek(s, s->has_offer ? SNAPSHOT_POSITION_OFFER : 0);
    h->has_new_transfers = true;
    return true;
}

void host_snapshot_on_ack(struct host *h, uint32_t node, const struct frame *f)
{
    Cluster__SnapshotAck *a = cluster__snapshot_ack__unpack(&h->arena.allocator, f->envelope.len, f->envelope.ptr);
    if (a == NULL) {
        h->metrics.malformed++;
        return;
    }
    if (h->config.worker_of && h->config.worker_of(h->config.ctx, a->group) != h->config.worker) {
        if (h->config.pass_on) {
            h->config.pass_on(h->config.ctx, h->config.worker_of(h->config.ctx, a->group), node, LANE_BULK, f->type,
                              f->envelope, f->raw);
        }
        return;
    }
    list_each(l, &h->snap_sends) {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->group->id != a->group || s->peer->node != node || s->replica != a->from || s->group->replica_id != a->to ||
            s->info.index != a->index || has_ended(s)) {
            continue;
        }
        if (a->is_done || a->is_failed) {
            struct group *g = s->group;
            group_ref(g);
            send_end(s, a->is_done != 0);
            if (!a->is_done && !group_is_gone(g)) {
                host_snapshot_too_large(g);
            }
            group_unref(g);
            return;
        }
        // An answer that names the current piece was sent before that arrived. Repeating it would double all that follow.
        const uint64_t position = a->position == 0 && s->has_offer ? SNAPSHOT_POSITION_OFFER : a->position;
        if (transfer_has_piece(s) && position != s->wanted) {
            send_seek(s, position);
        }
        return;
    }
}

// ---- time and links ---------------------------------------------------------------------------------------

// The receiver may not know that we lead (what told it came while it installed an earlier snapshot): an
// append before the first index says no more than that.
static void introduce(struct snap_send *s, uint64_t term)
{
    const struct consensus_msg m = {.type = MSG_APPEND,
                                    .group = s->group->id,
                                    .from = s->group->replica_id,
                                    .to = s->replica,
                                    .term = term};
    host_frame_message(s->group->host, s->group, s->peer->node, &m);
}

static uint64_t running_turn(struct snap_send *s, uint64_t term)
{
    struct host *h = s->group->host;
    if (!transfer_has_piece(s) && !s->is_reading) {
        s->progress = h->now;  // It waits for others, which have deadlines of their own.
    }
    send_frames(s);
    if (h->now < s->repeat_due) {
        return s->repeat_due;
    }
    if (h->now >= s->progress + HOST_TRANSFER_NS) {
        send_end(s, false);
        return UINT64_MAX;
    }
    s->repeat_due = h->now + HOST_PIECE_NS;
    if (!transfer_has_piece(s)) {
        (void)send_frame(s, NULL, 0);  // The receiver waits for several of these before it gives up.
    } else if (s->offset == s->piece.bytes.len && s->ahead_bytes == 0 && s->peer->verdict != NODE_SUSPECT) {
        s->is_repeat = true;
        introduce(s, term);
        send_piece(s);
    }
    return s->repeat_due;
}

// Returns when it wants another turn.
static uint64_t send_turn(struct snap_send *s)
{
    const uint64_t now = s->group->host->now;
    if (s->state == TRANSFER_OVER) {
        return UINT64_MAX;
    }
    if (group_is_gone(s->group)) {
        send_drop(s);
        return UINT64_MAX;
    }
    struct consensus_status st;
    group_status(s->group, &st);
    const bool leads = st.role == ROLE_LEADER;
    if (s->peer->verdict != NODE_SUSPECT || has_ended(s)) {
        s->heard_at = now;
    } else if (now >= s->heard_at + HOST_RECEIVE_NS) {
        send_end(s, false);  // The receiver has given up by now.
        return UINT64_MAX;
    } else if (s->state == TRANSFER_PAUSED) {
        s->until = now + ELECTION_WAIT_NS;  // The election may need its vote.
    }
    // A leader whose majority needs this very member steps down if the transfer stands still, and is elected again.
    if (s->state == TRANSFER_RUNNING && !leads) {
        send_move(s, TRANSFER_PAUSED);
        s->until = now + ELECTION_WAIT_NS;
    } else if (s->state == TRANSFER_PAUSED && leads) {
        send_move(s, TRANSFER_RUNNING);
        introduce(s, st.term);
        send_piece(s);
    }
    if (s->state == TRANSFER_RUNNING) {
        return running_turn(s, st.term);
    }
    if (s->state == TRANSFER_DAMAGED && leads) {
        return damaged_turn(s, &st);
    }
    const bool is_useful = s->state == TRANSFER_PAUSED ? st.leader == 0 : leads;
    if (is_useful && now < s->until) {
        return s->until;
    }
    send_drop(s);
    return UINT64_MAX;
}

// Repeats what got no answer, gives up what makes no progress. Returns when it wants to be called again.
uint64_t host_snapshot_turn(struct host *h)
{
    uint64_t due = host_receives_turn(h);
    h->has_new_transfers = false;
    list_each(l, &h->snap_sends) {
        due = min_u64(due, send_turn(list_entry(l, struct snap_send, link)));
    }
    return min_u64(due, transfers_schedule(h));
}

// The bulk lane to `node` was connected again, or the node is gone.
void host_snapshot_link(struct host *h, uint32_t node, bool is_dead)
{
    list_each(l, &h->snap_sends) {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->peer->node != node || has_ended(s)) {
            continue;
        }
        if (is_dead) {
            send_end(s, false);
        } else if (transfer_has_piece(s)) {
            s->is_repeat = false;
            send_piece(s);
        }
    }
    if (is_dead) {
        host_receives_node_gone(h, node);
    }
}

void host_snapshot_group_gone(struct group *g)
{
    list_each(l, &g->host->snap_sends) {
        struct snap_send *s = list_entry(l, struct snap_send, link);
        if (s->group == g && !has_ended(s)) {
            send_drop(s);
        }
    }
    host_receives_group_gone(g);
}

// At the host's end: transfers whose jobs will not come back any more.
void host_snapshot_destroy(struct host *h)
{
    list_each(l, &h->snap_sends) {
        send_free(list_entry(l, struct snap_send, link));
    }
    host_receives_destroy(h);
}
