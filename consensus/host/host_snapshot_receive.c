// SPDX-License-Identifier: Apache-2.0
// Receiving a snapshot from the leader (docs/internals/catching-up.md).
//
// An offer is answered once the store is ready to keep the entries that this replica has. The pieces that
// follow are answered on arrival while few wait for the disk, so that reading, sending and writing overlap.
// Such an answer promises nothing.
//
// From the moment the last piece is handed to the store until the engine knows of the new state, the group is
// INSTALLING, and no append, vote, timer or proposal reaches it. Then the state machine is restored.
#include "consensus/host/host_transfer.h"
#include "node/base/log_names.h"
#include "node/base/minmax.h"
#include "node/base/moves.h"
#include "node/base/rare.h"
#include "node/base/retry.h"
#include <assert.h>
#include <stdlib.h>

enum {
    QUEUED_BYTES_MAX = 4 << 20,  // Of a worker's pieces that are not written. Above it, answers wait.
};

enum receive_state {
    RECEIVE_PIECES,
    RECEIVE_OFFERED,   // An offer waits until the log is at rest.
    RECEIVE_FLUSHING,  // The entries that stay are being flushed from the WAL.
    RECEIVE_COMPLETE,  // The last piece has arrived.
    RECEIVE_OVER,      // It is freed when its write is back.
};

struct queued_piece {
    struct list link;
    struct buf bytes;
};

struct snap_receive {
    struct list link;     // In host.snap_receives.
    struct group *group;  // Holds a reference.
    enum receive_state state;
    uint32_t node;
    uint64_t from;  // The sender's replica id.
    uint64_t term;  // The sender's, in its latest frame.
    struct glog_snapshot_info info;
    struct glog_keep keep;
    uint64_t expected;  // The position that is wanted next.
    bool owes_answer;   // The sender has not been told of it.
    struct assembly piece;
    uint64_t position, total, next;  // Of the piece that is arriving.
    struct list queued;              // struct queued_piece, oldest first.
    bool is_writing;
    struct glog_snapshot_write write;
    size_t write_bytes;
    uint64_t progress;   // When the sender was last heard, or a write came back.
    struct retry retry;  // While an offer waits for a checkpoint, which any worker may write.
};

static void receive_move(struct snap_receive *r, enum receive_state to)
{
    static const uint32_t moves[] = {
        [RECEIVE_PIECES] = MOVE_TO(RECEIVE_OFFERED) | MOVE_TO(RECEIVE_COMPLETE) | MOVE_TO(RECEIVE_OVER),
        [RECEIVE_OFFERED] = MOVE_TO(RECEIVE_FLUSHING),
        [RECEIVE_FLUSHING] = MOVE_TO(RECEIVE_PIECES),
        [RECEIVE_COMPLETE] = MOVE_TO(RECEIVE_OVER),
        [RECEIVE_OVER] = MOVE_TO(RECEIVE_OVER),
    };
    assert(move_is_allowed(moves, r->state, to));
    r->state = to;
}

static void answer(struct host *h, uint32_t node, const struct snap_receive *r, bool is_done, bool is_failed)
{
    Cluster__SnapshotAck a = CLUSTER__SNAPSHOT_ACK__INIT;
    a.group = r->group->id;
    a.from = r->group->replica_id;
    a.to = r->from;
    a.index = r->info.index;
    a.position = r->expected;
    a.is_done = is_done;
    a.is_failed = is_failed;
    struct buf *b = &h->scratch;
    b->len = 0;
    const size_t size = cluster__snapshot_ack__get_packed_size(&a);
    cluster__snapshot_ack__pack(&a, buf_extend(b, size));
    struct net *net = h->config.net;
    // If it is lost the sender repeats its piece and gets another one.
    (void)net->send(net, node, LANE_BULK, FRAME_SNAPSHOT_ACK, buf_span(b), NULL, 0, false);
}

// Gives the bytes of the oldest piece.
static struct buf dequeue(struct snap_receive *r)
{
    struct queued_piece *p = list_entry(list_pop(&r->queued), struct queued_piece, link);
    const struct buf bytes = p->bytes;
    free(p);
    return bytes;
}

static void receive_free(struct snap_receive *r)
{
    r->group->flags &= (uint16_t)~(GROUP_RECEIVING | GROUP_INSTALLING);
    host_wake(r->group, false);  // It was not taken: whoever is sent one has work to do all the same.
    while (!list_is_empty(&r->queued)) {
        struct buf bytes = dequeue(r);
        r->group->host->snap_queued_bytes -= bytes.len;
        buf_deinit(&bytes);
    }
    assembly_reset(&r->piece);
    glog_keep_deinit(&r->keep);
    buf_deinit(&r->write.bytes);
    list_remove(&r->link);
    group_unref(r->group);
    free(r);
}

// Breaks off what has come so far.
static void receive_abort(struct snap_receive *r)
{
    if (r->is_writing) {
        RARE_BRANCH(snapshot_is_broken_off_during_a_write);
        receive_move(r, RECEIVE_OVER);
        return;
    }
    struct group *g = r->group;
    group_ref(g);
    receive_free(r);
    if (!(g->flags & GROUP_REMOVED)) {
        glog_snapshot_write_abort(g->log);  // Of one that failed too: its log is still there.
    }
    if (!group_is_gone(g)) {
        struct consensus_out out;
        consensus_out_reset(&out);
        g->ops->snapshot_ended(g->replica, g->replica_id, false, 0, host_now(g->host), &out);
        group_execute(g, &out, span_of(NULL, 0), 0);
    }
    group_unref(g);
}

// The snapshot is durable and current: the engine and the state machine follow.
static void install(struct snap_receive *r)
{
    struct group *g = r->group;
    struct host *h = g->host;
    struct consensus_out out;
    consensus_out_reset(&out);
    g->flags &= (uint16_t)~GROUP_INSTALLING;
    g->ops->snapshot_installed(g->replica, r->info.index, r->info.term, &r->info.config, host_now(h), &out);
    g->handed = r->info.index;
    host_config_forget(g);
    if (g->work) {
        g->work->uncommitted = 0;
        g->work->proposed_first = UINT64_MAX;
    }
    host_snapshot_load(g);
    group_execute(g, &out, span_of(NULL, 0), 0);
    group_tell_members(g, &r->info.config);
    log_info("%s: snapshot %llu installed, keeping the entries up to %llu", log_group(g->id).text,
             (unsigned long long)r->info.index, (unsigned long long)r->keep.through);
}

static void receive_fail(struct snap_receive *r, enum rc rc)
{
    log_error("%s: snapshot cannot be written: %s", log_group(r->group->id).text, rc_text(rc));
    answer(r->group->host, r->node, r, false, true);
    receive_abort(r);
}

// ---- Writing ----

static void receive_write_done(struct glog_snapshot_write *w)
{
    struct snap_receive *r = container_of(w, struct snap_receive, write);
    struct host *h = r->group->host;
    r->is_writing = false;
    r->progress = host_now(h);
    h->snap_queued_bytes -= r->write_bytes;
    if (h->is_failed) {
        receive_free(r);
    } else if (group_is_gone(r->group) || (r->state == RECEIVE_OVER && !w->is_last)) {
        receive_abort(r);
    } else if (w->rc == RC_STALE) {
        answer(h, r->node, r, true, false);  // We have it already.
        receive_abort(r);
    } else if (w->rc != RC_OK) {
        receive_fail(r, w->rc);
    } else if (w->is_last) {
        install(r);
        answer(h, r->node, r, true, false);
        receive_free(r);
    }
}

// Whether the replica is sound, follows in the sender's term and still lacks the snapshot's entry. Nothing
// can then make it a candidate, and no earlier leader can cut its log.
static bool is_following(const struct snap_receive *r)
{
    const struct group *g = r->group;
    struct consensus_status st;
    group_status(g, &st);
    return !st.is_amnesiac && st.role == ROLE_FOLLOWER && st.term == r->term && st.commit < r->info.index &&
           g->ops->term_at(g->replica, r->info.index) != r->info.term;
}

static void write_next(struct snap_receive *r)
{
    struct group *g = r->group;
    const bool is_last = r->state == RECEIVE_COMPLETE && r->queued.next == r->queued.prev;
    if (is_last && (!is_following(r) || (g->flags & GROUP_LOADING))) {
        return;
    }
    r->write = (struct glog_snapshot_write){.info = r->info,
                                            .keep = &r->keep,
                                            .bytes = dequeue(r),
                                            .is_last = is_last,
                                            .done = receive_write_done,
                                            .owner = r};
    r->write_bytes = r->write.bytes.len;
    r->is_writing = true;
    if (is_last) {
        RARE_BRANCH(last_snapshot_piece_is_being_written);
        g->flags |= GROUP_INSTALLING;
    }
    glog_snapshot_write_start(g->log, &r->write);
}

// ---- Offers ----

// The last index in low..high whose term is at most `term`, or else `low`.
static uint64_t last_up_to_term(const struct group *g, uint64_t low, uint64_t high, uint64_t term)
{
    while (low < high) {
        const uint64_t middle = high - (high - low) / 2;
        if (g->ops->term_at(g->replica, middle) <= term) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    return low;
}

// The index up to which the log is known to equal the committed one. After a restart the commit index is only
// the snapshot's, so terms are compared too: one leader wrote all entries of a term, and whatever precedes a
// committed one of them is committed (Raft §5.3).
static uint64_t agreed_index(const struct group *g, const struct snapshot_offer *offer)
{
    struct consensus_status st;
    group_status(g, &st);
    uint64_t agreed = st.commit;
    for (uint32_t i = 0; i < offer->terms_count; i++) {
        const struct offer_term *committed = &offer->terms[i];
        const uint64_t index =
            last_up_to_term(g, agreed, min_u64(st.last, committed->index), committed->term);
        if (g->ops->term_at(g->replica, index) == committed->term) {
            agreed = index;
        }
    }
    return agreed;
}

static enum rc take_offer(struct snap_receive *r)
{
    struct snapshot_offer offer;
    enum rc rc = snapshot_offer_decode(assembly_span(&r->piece), r->info.index, &offer);
    if (rc == RC_OK) {
        const uint64_t agreed = min_u64(agreed_index(r->group, &offer), r->info.index - 1);
        glog_keep_begin(r->group->log, &r->info, buf_span(&offer.live), agreed, &r->keep);
        receive_move(r, RECEIVE_FLUSHING);
    }
    buf_deinit(&offer.live);
    assembly_reset(&r->piece);
    return rc;
}

// RC_BUSY: it cannot be answered yet.
static enum rc offer_turn(struct snap_receive *r)
{
    if (r->state == RECEIVE_OFFERED) {
        if (!is_following(r) || !glog_may_keep(r->group->log)) {
            return RC_BUSY;
        }
        TRY(take_offer(r));
    }
    TRY(glog_keep_prepare(r->group->log, &r->keep));
    receive_move(r, RECEIVE_PIECES);
    r->expected = r->keep.through + 1;
    r->owes_answer = true;
    return RC_OK;
}

// ---- Frames ----

static struct snap_receive *receive_find(struct host *h, const struct group *g)
{
    list_each(l, &h->snap_receives)
    {
        struct snap_receive *r = list_entry(l, struct snap_receive, link);
        if (r->group == g) {
            return r;
        }
    }
    return NULL;
}

static enum rc info_of(const Cluster__SnapshotPiece *w, struct glog_snapshot_info *out)
{
    out->index = w->index;
    out->term = w->index_term;
    TRY(config_decode(span_of(w->config.data, w->config.len), &out->config));
    out->config.index = w->config_index;
    return w->index > 0 && w->index < SNAPSHOT_POSITION_CHUNKS && w->index_term > 0 &&
                   w->config_index <= w->index
               ? RC_OK
               : RC_MALFORMED;
}

static struct snap_receive *receive_start(struct group *g, uint32_t node, const Cluster__SnapshotPiece *w,
                                          const struct glog_snapshot_info *info)
{
    struct snap_receive *r = mem_zalloc(sizeof(*r));
    r->group = g;
    r->node = node;
    r->from = w->from;
    r->info = *info;
    list_init(&r->queued);
    group_ref(g);
    g->flags |= GROUP_RECEIVING;
    list_add_tail(&g->host->snap_receives, &r->link);
    g->ops->snapshot_started(g->replica, host_now(g->host));
    group_count_campaign(g);  // It campaigns no more, and no output says so.
    group_timer_update(g);
    return r;
}

static void piece_arrived(struct snap_receive *r, bool is_last)
{
    if (r->position == SNAPSHOT_POSITION_OFFER) {
        receive_move(r, RECEIVE_OFFERED);
        return;
    }
    struct queued_piece *p = mem_zalloc(sizeof(*p));
    p->bytes = r->piece.bytes;
    r->piece = (struct assembly){0};
    list_add_tail(&r->queued, &p->link);
    r->group->host->snap_queued_bytes += p->bytes.len;
    if (is_last) {
        receive_move(r, RECEIVE_COMPLETE);
    } else {
        r->expected = r->next;
        r->owes_answer = true;
    }
}

// The bytes of one frame for a transfer that is under way.
static void receive_bytes(struct snap_receive *r, const Cluster__SnapshotPiece *w, struct span raw)
{
    const bool is_offer = w->position == SNAPSHOT_POSITION_OFFER;
    if (is_offer ? r->expected != 0 : w->position != r->expected) {
        r->owes_answer |= w->offset == 0;
        return;
    }
    if (!is_offer && w->next <= w->position) {
        r->group->host->metrics.malformed++;
        return;
    }
    if (w->offset == 0) {
        assembly_reset(&r->piece);
        r->position = w->position;
        r->total = w->total;
        r->next = w->next;
    }
    // A frame that does not fit is of an earlier attempt.
    if (w->total == r->total && assembly_add(&r->piece, w->offset, r->total, raw) == RC_OK) {
        piece_arrived(r, w->is_last != 0);
    }
}

static void receive_piece(struct host *h, struct group *g, uint32_t node, const Cluster__SnapshotPiece *w,
                          struct span raw)
{
    struct glog_snapshot_info info;
    struct consensus_status st;
    if (info_of(w, &info) != RC_OK) {
        h->metrics.malformed++;
        return;
    }
    g->ops->status(g->replica, &st);
    struct snap_receive *r = receive_find(h, g);
    if (w->term < st.term || (r && r->state == RECEIVE_OVER)) {
        return;
    }
    const bool is_same = r && r->from == w->from && r->info.index == info.index && r->node == node;
    if (w->is_waiting && !is_same) {
        return;
    }
    if (st.is_amnesiac) {
        // The snapshot would hide the damage from the next start, and the replica would vote again (law 2).
        const struct snap_receive refused = {.group = g, .from = w->from, .info = info};
        answer(h, node, &refused, false, true);
        return;
    }
    bool is_held = g->ops->term_at(g->replica, info.index) == info.term;
    if (is_held && st.durable < info.index) {
        return;  // In the log, on its way to the disk: nothing to replace, nothing to claim yet.
    }
    if (is_held || st.commit >= info.index) {
        RARE_BRANCH(snapshot_is_sent_again);
        // It has all that already (the answer to an earlier attempt was lost).
        struct snap_receive known = {.group = g, .from = w->from, .info = info};
        answer(h, node, &known, true, false);
        if (r) {
            receive_abort(r);
        }
        return;
    }
    if (r && !is_same) {
        receive_abort(r);
        if (g->flags & GROUP_RECEIVING) {
            RARE_BRANCH(snapshot_overtakes_another);
            return;  // Its write is not back. The sender repeats this piece.
        }
    }
    if (!is_same) {
        r = receive_start(g, node, w, &info);
    }
    r->term = w->term;
    r->progress = host_now(h);
    if (r->state == RECEIVE_PIECES && !w->is_waiting) {
        receive_bytes(r, w, raw);
    }
}

void host_snapshot_on_piece(struct host *h, uint32_t node, const struct frame *f)
{
    Cluster__SnapshotPiece *w =
        cluster__snapshot_piece__unpack(&h->arena.allocator, f->envelope.len, f->envelope.ptr);
    if (w == NULL) {
        h->metrics.malformed++;
        return;
    }
    if (h->config.worker_of && h->config.worker_of(h->config.ctx, w->group) != h->config.worker) {
        if (h->config.pass_on) {
            h->config.pass_on(h->config.ctx, h->config.worker_of(h->config.ctx, w->group), node, LANE_BULK,
                              f->type, f->envelope, f->raw);
        }
        return;
    }
    struct group *g = map_get(&h->map, w->group);
    if (g == NULL || g->replica_id != w->to) {
        host_frame_unknown(h, node, w->group, w->to);
        if (h->config.unknown_group) {
            h->config.unknown_group(h->config.ctx, w->group, node);
        }
        return;
    }
    if (!group_is_gone(g) && !(g->flags & GROUP_INSTALLING)) {
        receive_piece(h, g, node, w, f->raw);
    }
}

// ---- Time and links ----

// Returns when it wants another turn.
static uint64_t receive_turn(struct host *h, struct snap_receive *r)
{
    if (r->state == RECEIVE_OVER) {
        return UINT64_MAX;
    }
    if (!r->is_writing && (group_is_gone(r->group) || h->now >= r->progress + HOST_RECEIVE_NS)) {
        receive_abort(r);
        return UINT64_MAX;
    }
    if (r->state == RECEIVE_OFFERED || r->state == RECEIVE_FLUSHING) {
        const enum rc rc = offer_turn(r);
        if (rc == RC_BUSY) {
            return retry_later(&r->retry, RETRY_POLL, h->now);
        }
        if (rc != RC_OK) {
            receive_fail(r, rc);
            return UINT64_MAX;
        }
    }
    if (!r->is_writing && !list_is_empty(&r->queued)) {
        write_next(r);
    }
    if (r->owes_answer && (!r->is_writing || h->snap_queued_bytes <= QUEUED_BYTES_MAX)) {
        r->owes_answer = false;
        answer(h, r->node, r, false, false);
    }
    return r->is_writing ? UINT64_MAX : r->progress + HOST_RECEIVE_NS;
}

uint64_t host_receives_turn(struct host *h)
{
    uint64_t due = UINT64_MAX;
    list_each(l, &h->snap_receives)
    {
        due = min_u64(due, receive_turn(h, list_entry(l, struct snap_receive, link)));
    }
    return due;
}

// What is being made current cannot be stopped any more; everything else the next leader begins anew.
void host_receives_node_gone(struct host *h, uint32_t node)
{
    list_each(l, &h->snap_receives)
    {
        struct snap_receive *r = list_entry(l, struct snap_receive, link);
        if (r->node == node && !(r->group->flags & GROUP_INSTALLING)) {
            receive_abort(r);
        }
    }
}

void host_receives_group_gone(struct group *g)
{
    struct snap_receive *r = receive_find(g->host, g);
    if (r) {
        receive_abort(r);
    }
}

// A new leader sends its own snapshot, or none: what the old one began is broken off.
void host_snapshot_role(struct group *g, uint64_t leader)
{
    struct snap_receive *r = receive_find(g->host, g);
    if (r && leader != 0 && leader != r->from && !(g->flags & GROUP_INSTALLING)) {
        receive_abort(r);
    }
}

void host_receives_destroy(struct host *h)
{
    list_each(l, &h->snap_receives)
    {
        receive_free(list_entry(l, struct snap_receive, link));
    }
}
