// SPDX-License-Identifier: Apache-2.0
// Sending. The net borrows a payload until it is flushed, so a packet of which anything may have been handed
// over is released only in a later turn, even if it is dropped.
#include "node/carrier/carrier_internal.h"

// ---- queueing ----

void carrier_send(struct carrier_link *link, struct carrier_packet *p)
{
    assert(p->sent == 0);
    list_add_tail(&link->packets, &p->link);
    link->packet_bytes += p->bytes;
    link->metered_bytes += p->is_metered ? p->bytes : 0;
    link->flow_packets[p->flow]++;
    link->packets_queued++;
}

static void move_ahead(struct carrier_link *link, struct carrier_packet *p)
{
    list_each(item, &link->packets)
    {
        const struct carrier_packet *other = list_entry(item, struct carrier_packet, link);
        if (!other->has_passed) {
            list_remove(&p->link);
            list_add_tail(item, &p->link);  // In front of it.
            return;
        }
    }
}

void carrier_send_in_flow(struct carrier_link *link, struct carrier_packet *p, uint64_t flow)
{
    enum { HEAD_BYTES = 128, PASSED_BYTES_MAX = 8 * CARRIER_PASSING_BYTES };
    static_assert((size_t)CARRIER_PASSING_BYTES <= NET_BURST_MIN, "a packet that passes is never split");
    assert(p->expires_ns == 0);
    const uint8_t index = (uint8_t)(1 + flow % CARRIER_FLOWS);
    p->has_passed = link->is_blocked && link->flow_packets[index] == 0 && p->bytes <= CARRIER_PASSING_BYTES &&
                    link->passed_bytes < PASSED_BYTES_MAX;
    p->flow = p->has_passed ? 0 : index;
    carrier_send(link, p);
    if (!p->has_passed) {
        return;
    }
    link->passed_bytes += p->bytes + HEAD_BYTES;
    move_ahead(link, p);
}

void carrier_send_ahead(struct carrier_link *link, struct carrier_packet *p)
{
    assert(p->bytes == 0);
    assert(p->expires_ns == 0);
    p->has_passed = true;
    carrier_send(link, p);
    move_ahead(link, p);
}

void carrier_run_start(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *first)
{
    *r = (struct carrier_run){
        .id = link->next_run++, .packets_before = link->packets_queued, .part_bytes = CARRIER_RUN_PART_BYTES};
    list_init(&r->packets);
    list_add_tail(&link->runs, &r->link);
    carrier_run_add(link, r, first);
}

void carrier_run_add(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *p)
{
    assert(p->sent == 0 && p->bytes > 0);
    list_add_tail(&r->packets, &p->link);
    link->run_bytes += p->bytes;
}

void carrier_run_grow(struct carrier_link *link, struct carrier_packet *p, size_t bytes)
{
    assert(p->sent == 0);
    p->bytes += bytes;
    link->run_bytes += bytes;
}

static void retire(struct carrier *c, struct carrier_packet *p)
{
    list_remove(&p->link);
    list_add_tail(&c->sent, &p->link);
}

// An ordinary packet was sent or is dropped.
static void dequeue(struct carrier_link *link, struct carrier_packet *p)
{
    assert(link->flow_packets[p->flow] > 0);
    link->flow_packets[p->flow]--;
    link->packets_left++;
    link->packet_bytes -= p->bytes - p->sent;
    link->metered_bytes -= p->is_metered ? p->bytes : 0;
    retire(link->carrier, p);
}

static void run_end(struct carrier *c, struct carrier_run *r)
{
    list_splice(&c->sent, &r->packets);
    list_remove(&r->link);
    c->service->run_ended(r);
}

void carrier_run_resume(struct carrier_link *link, struct carrier_run *r)
{
    assert(!list_is_empty(&r->packets));
    list_remove(&r->link);
    list_add_tail(&link->runs, &r->link);
}

void carrier_cancel(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *p)
{
    if (r == NULL) {
        dequeue(link, p);
        return;
    }
    assert(r->packets.next == &p->link && p->link.next == &r->packets);
    link->run_bytes -= p->bytes - p->sent;
    run_end(link->carrier, r);
}

void carrier_disconnected(struct carrier_link *link, uint64_t now_ns)
{
    list_splice(&link->runs, &link->paused);
    list_each(item, &link->runs)
    {
        run_end(link->carrier, list_entry(item, struct carrier_run, link));
    }
    link->run_bytes = 0;
    link->is_blocked = false;
    while (!list_is_empty(&link->packets)) {
        struct carrier_packet *p = list_entry(link->packets.next, struct carrier_packet, link);
        link->packet_bytes += p->sent;
        p->sent = 0;
        if (now_ns < p->expires_ns) {
            return;
        }
        dequeue(link, p);
    }
    assert(link->packet_bytes == 0);
}

void carrier_release_all(struct carrier *c, struct list *packets)
{
    for (struct list *item; (item = list_pop(packets)) != NULL;) {
        c->service->release(c, list_entry(item, struct carrier_packet, link));
    }
}

void carrier_recycle(struct carrier *c)
{
    carrier_release_all(c, c->service->has_two_turns ? &c->sent_before : &c->sent);
    list_splice(&c->sent_before, &c->sent);
}

static bool has_unsent(const struct carrier_link *link)
{
    return !list_is_empty(&link->packets) || !list_is_empty(&link->runs) || link->owes_notice;
}

bool carrier_has_unsent(const struct carrier *c)
{
    for (const struct carrier_link *link = NULL; (link = carrier_next_link(c, link)) != NULL;) {
        if (has_unsent(link)) {
            return true;
        }
    }
    return false;
}

// ---- frames ----

static void envelope_init(const struct carrier *c, struct carrier_envelope *e)
{
    e->type = c->service->type;
    e->needs_crc = true;
    e->frame = (Cluster__CarrierFrame)CLUSTER__CARRIER_FRAME__INIT;
    e->frame.version = c->service->version;
}

// `p` is NULL for the carrier's own frames.
static enum rc send_frame(struct carrier_link *link, struct carrier_envelope *e,
                          const struct carrier_packet *p, const struct iovec *raw, int count)
{
    struct carrier *c = link->carrier;
    c->scratch.len = 0;
    if (c->service->put_envelope != NULL) {
        c->service->put_envelope(p, &c->scratch);
    } else {
        const size_t size = cluster__carrier_frame__get_packed_size(&e->frame);
        buf_reserve(&c->scratch, size + 1);  // An empty envelope needs an address too.
        c->scratch.len = cluster__carrier_frame__pack(&e->frame, c->scratch.ptr);
    }
    return c->net->send(c->net, link->node, c->service->lane, e->type, buf_span(&c->scratch), raw, count,
                        e->needs_crc);
}

static struct net_sender *sender_of(struct carrier_link *link, const struct carrier_run *r)
{
    return r != NULL ? &link->run_sender : &link->packet_sender;
}

static bool has_room(struct carrier_link *link, const struct carrier_run *r)
{
    const struct carrier_service *service = link->carrier->service;
    struct net *net = link->carrier->net;
    if (service->put_envelope == NULL) {
        return net_has_turn(net, link->node, service->lane, sender_of(link, r));
    }
    if (r == NULL || !net->is_connected(net, link->node, service->lane) ||
        net->queued(net, link->node, service->lane) <= service->lane_bytes_max) {
        return true;
    }
    if (net->await_progress != NULL) {
        net->await_progress(net, link->node, service->lane);
    }
    return false;
}

static size_t part_bytes(const struct carrier_link *link, const struct carrier_run *r)
{
    const struct carrier *c = link->carrier;
    const size_t most = r != NULL ? r->part_bytes : c->service->part_bytes;
    if (most == SIZE_MAX || c->service->put_envelope != NULL) {
        return most;
    }
    return min_size(most, net_burst_bytes(c->net, link->node, c->service->lane));
}

// Sends the next part of a packet. `r` is its run, or NULL. RC_BUSY: the lane is to send earlier parts first.
static enum rc send_part(struct carrier_link *link, struct carrier_run *r, struct carrier_packet *p)
{
    struct carrier *c = link->carrier;
    if (!has_room(link, r)) {
        return RC_BUSY;
    }
    struct carrier_envelope e;
    struct iovec raw[CARRIER_RANGES_MAX];
    envelope_init(c, &e);
    int count = c->service->describe(p, &e, raw);
    assert(count <= CARRIER_RANGES_MAX);
    const size_t most = part_bytes(link, r);
    const size_t len = parts_cut(raw, count, p->sent, most, raw, &count);
    assert(len == most || p->sent + len == p->bytes);
    if (r != NULL) {
        e.frame.run = r->id;
        e.frame.offset = r->offset;
        e.frame.is_last = p->sent + len == p->bytes && p->link.next == &r->packets;
        e.frame.sent = link->run_sent + len;
    } else {
        e.frame.offset = p->sent;
        e.frame.total = len < p->bytes ? p->bytes : 0;
    }
    TRY(send_frame(link, &e, p, raw, count));
    net_note_sent(c->net, link->node, c->service->lane, sender_of(link, r));
    if (c->service->put_envelope == NULL && (r != NULL || len < p->bytes)) {
        link->has_sent_parts = true;
    }
    if (r != NULL) {
        r->offset += len;
        link->run_sent += len;
        link->run_bytes -= len;
    } else {
        link->packet_bytes -= len;
        link->passed_bytes = p->has_passed ? link->passed_bytes : 0;
    }
    p->sent += len;
    if (p->sent == p->bytes && r != NULL) {
        retire(c, p);
    } else if (p->sent == p->bytes) {
        dequeue(link, p);
    }
    return RC_OK;
}

static bool is_window_full(const struct carrier_link *link)
{
    return link->carrier->service->put_envelope == NULL &&
           link->run_sent - link->run_taken >= CARRIER_RUN_WINDOW_BYTES;
}

// The receiver cannot tell that our connection was replaced, and would keep what it has of an unfinished
// packet or run. If this frame is lost too, the next carrier_reset repeats it.
static enum rc send_notice(struct carrier_link *link)
{
    struct carrier_envelope e;
    envelope_init(link->carrier, &e);
    e.frame.abandons_parts = true;
    const enum rc rc = send_frame(link, &e, NULL, NULL, 0);
    link->owes_notice = rc == RC_FULL;
    return rc;
}

static enum rc send_packets(struct carrier_link *link)
{
    if (link->owes_notice) {
        TRY(send_notice(link));
    }
    while (!list_is_empty(&link->packets)) {
        TRY(send_part(link, NULL, list_entry(link->packets.next, struct carrier_packet, link)));
    }
    assert(link->packet_bytes == 0);
    return RC_OK;
}

static enum rc send_runs(struct carrier_link *link)
{
    while (!list_is_empty(&link->runs) && !is_window_full(link)) {
        struct carrier_run *r = list_entry(link->runs.next, struct carrier_run, link);
        if (r->packets_before > link->packets_left) {
            return RC_BUSY;
        }
        TRY(send_part(link, r, list_entry(r->packets.next, struct carrier_packet, link)));
        if (list_is_empty(&r->packets)) {
            run_end(link->carrier, r);
        } else {
            list_remove(&r->link);
            list_add_tail(link->carrier->service->put_envelope != NULL ? &link->paused : &link->runs,
                          &r->link);
        }
    }
    assert((list_is_empty(&link->runs) && list_is_empty(&link->paused)) == (link->run_bytes == 0));
    return RC_OK;
}

void carrier_flush_link(struct carrier_link *link, uint64_t now_ns)
{
    if (!has_unsent(link)) {
        link->is_blocked = false;
        return;
    }
    enum rc rc = send_packets(link);
    if (rc == RC_OK || rc == RC_BUSY) {
        rc = send_runs(link);
    }
    link->is_blocked = rc == RC_FULL || !list_is_empty(&link->packets);
    if (rc != RC_OK && rc != RC_FULL && rc != RC_BUSY) {
        carrier_disconnected(link, now_ns);
    }
}

// Without a connection, the acknowledgements are sent when carrier_reset reports a new one.
static void send_answers(struct carrier_link *link)
{
    for (uint32_t worker = 0; worker < FRAME_WORKERS_MAX; worker++) {
        struct carrier_inflow *in = &link->inflows[worker];
        if (in->owes_answer) {
            struct carrier_envelope e;
            envelope_init(link->carrier, &e);
            e.type = FRAME_SESSION_TAKEN;
            e.frame.run = in->connection << 32;
            e.frame.sent = in->taken;
            e.frame.worker = worker;
            in->owes_answer = send_frame(link, &e, NULL, NULL, 0) == RC_FULL;
            link->carrier->owes_answers |= in->owes_answer;
        }
    }
}

void carrier_flush(struct carrier *c, uint64_t now_ns)
{
    const bool owes_answers = c->owes_answers;
    c->owes_answers = false;
    for (struct carrier_link *link = NULL; (link = carrier_next_link(c, link)) != NULL;) {
        if (owes_answers) {
            send_answers(link);
        }
        carrier_flush_link(link, now_ns);
    }
}

// ---- the window of runs ----

void carrier_taken(struct carrier *c, uint32_t node, uint64_t connection, uint64_t sent)
{
    struct carrier_link *link = carrier_find_link(c, node);
    // An acknowledgement may be for an earlier connection, or for an earlier process of this node.
    if (link != NULL && connection == link->next_run >> 32 && sent > link->run_taken &&
        sent <= link->run_sent) {
        link->run_taken = sent;
        link->stuck_since_ns = 0;
        link->stuck_times = 0;
    }
}

uint32_t carrier_stuck(struct carrier *c, uint64_t now_ns, uint64_t timeout_ns, uint8_t doublings)
{
    struct carrier_link *found = NULL;
    for (struct carrier_link *link = NULL; (link = carrier_next_link(c, link)) != NULL;) {
        if (list_is_empty(&link->runs) || !is_window_full(link)) {
            link->stuck_since_ns = 0;
        } else if (link->stuck_since_ns == 0) {
            link->stuck_since_ns = now_ns;
        } else if (now_ns - link->stuck_since_ns >= timeout_ns << link->stuck_times) {
            found = link;
        }
    }
    if (found != NULL && found->stuck_times < doublings) {
        found->stuck_times++;
    }
    return found != NULL ? found->node : 0;
}
