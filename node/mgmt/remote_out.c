// SPDX-License-Identifier: Apache-2.0
// The carrier's service for management frames (remote_out.h). A short frame is an ordinary packet, and a long
// one is a run of its own, so that short ones pass it.
#include "node/mgmt/remote_out.h"
#include "node/base/mem.h"
#include "node/base/units.h"
#include <stdlib.h>

enum {
    LONG_FRAME_BYTES = 16 << 10,  // Such a frame waits while the lane has this much unsent.
};

struct outgoing {
    struct carrier_packet packet;
    struct carrier_run run;  // Only of a long frame.
    struct list link;        // remote_out.frames
    struct carrier_link *to;
    enum frame_type type;
    Warren__AdminHeader header;
    struct buf text;
    uint64_t until_ns;
};

static bool is_long(const struct outgoing *o)
{
    return o->text.len > LONG_FRAME_BYTES;
}

static uint64_t charge_of(const struct outgoing *o)
{
    return sizeof(*o) + o->text.len;
}

// ---- What the carrier calls ----

static int describe(const struct carrier_packet *p, struct carrier_envelope *e, struct iovec *ranges)
{
    const struct outgoing *o = container_of(p, struct outgoing, packet);
    e->type = o->type;
    ranges[0] = (struct iovec){.iov_base = o->text.ptr, .iov_len = o->text.len};
    return 1;
}

static void put_envelope(const struct carrier_packet *p, struct buf *out)
{
    const struct outgoing *o = container_of(p, struct outgoing, packet);
    Warren__AdminHeader h = o->header;
    if (is_long(o) && p->bytes > o->run.part_bytes) {
        h.offset = p->sent;
        h.total = p->bytes;
    }
    warren__admin_header__pack(&h, buf_extend(out, warren__admin_header__get_packed_size(&h)));
}

static void release(struct carrier *c, struct carrier_packet *p)
{
    struct outgoing *o = container_of(p, struct outgoing, packet);
    budget_release(c->budget, BUDGET_MANAGEMENT, charge_of(o));
    list_remove(&o->link);
    buf_deinit(&o->text);
    free(o);
}

static void run_ended(struct carrier_run *r)
{
    (void)r;  // It is freed with its packet.
}

static const struct carrier_service SERVICE = {.lane = LANE_CONTROL,
                                               .type = FRAME_ADMIN,
                                               .part_bytes = LONG_FRAME_BYTES,
                                               .lane_bytes_max = LONG_FRAME_BYTES,
                                               .describe = describe,
                                               .release = release,
                                               .put_envelope = put_envelope,
                                               .run_ended = run_ended};

// ---- Sending ----

// Afterwards `frames` has only what is still to be sent.
static void flush(struct remote_out *out, uint64_t now_ns)
{
    carrier_flush(&out->carrier, now_ns);
    out->carrier.net->flush(out->carrier.net);
    carrier_recycle(&out->carrier);
}

void remote_out_send(struct remote_out *out, uint32_t node_id, enum frame_type type,
                     const Warren__AdminHeader *h, struct buf *text, bool may_split, uint64_t now_ns)
{
    assert(text->len > 0);
    assert(may_split || text->len <= REMOTE_FRAME_BYTES_MAX);
    struct outgoing *o = mem_alloc(sizeof(*o));
    *o = (struct outgoing){.packet.bytes = text->len,
                           .to = carrier_link(&out->carrier, node_id),
                           .type = type,
                           .header = *h,
                           .text = *text,
                           .until_ns = now_ns + REMOTE_KEEP_MS * NS_PER_MS};
    *text = (struct buf){0};
    list_add_tail(&out->frames, &o->link);
    budget_charge(out->carrier.budget, BUDGET_MANAGEMENT, charge_of(o));
    if (is_long(o)) {
        carrier_run_start(o->to, &o->run, &o->packet);
        o->run.part_bytes = may_split ? o->run.part_bytes : REMOTE_FRAME_BYTES_MAX;
    } else {
        carrier_send(o->to, &o->packet);
    }
    flush(out, now_ns);
}

void remote_out_fetch(struct remote_out *out, uint32_t node_id, uint64_t request, uint64_t offset,
                      uint64_t now_ns)
{
    assert(offset > 0);
    list_each(item, &out->frames)
    {
        struct outgoing *o = list_entry(item, struct outgoing, link);
        if (o->to->node != node_id || o->header.request != request || o->packet.sent == 0) {
            continue;
        }
        if (offset == o->packet.sent) {
            o->until_ns = now_ns + REMOTE_KEEP_MS * NS_PER_MS;
            carrier_run_resume(o->to, &o->run);
        } else if (offset == o->packet.bytes) {
            carrier_cancel(o->to, &o->run, &o->packet);
        }
        flush(out, now_ns);
        return;
    }
}

bool remote_out_is_full(const struct remote_out *out, uint32_t node_id)
{
    const struct carrier_link *link = carrier_find_link(&out->carrier, node_id);
    return link && link->packet_bytes + link->run_bytes > 0 &&
           budget_is_spent(out->carrier.budget, BUDGET_MANAGEMENT);
}

uint64_t remote_out_turn(struct remote_out *out, uint64_t now_ns)
{
    if (list_is_empty(&out->frames)) {
        return UINT64_MAX;
    }
    list_each(item, &out->frames)
    {
        struct outgoing *o = list_entry(item, struct outgoing, link);
        if (o->until_ns <= now_ns) {
            carrier_cancel(o->to, is_long(o) ? &o->run : NULL, &o->packet);
        }
    }
    flush(out, now_ns);
    uint64_t next = UINT64_MAX;  // Room on the lane brings a turn.
    list_each(item, &out->frames)
    {
        const struct outgoing *o = list_entry(item, struct outgoing, link);
        next = o->until_ns < next ? o->until_ns : next;
    }
    return next;
}

void remote_out_init(struct remote_out *out, struct net *net, struct budget *budget)
{
    carrier_init(&out->carrier, &SERVICE, net, budget, 0);
    list_init(&out->frames);
}

void remote_out_deinit(struct remote_out *out)
{
    carrier_deinit(&out->carrier);
    assert(list_is_empty(&out->frames));
}
