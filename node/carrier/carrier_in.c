// SPDX-License-Identifier: Apache-2.0
// Receiving. Each worker of another node has at most one packet and a few runs under way, and what has
// arrived of those is bounded and charged. Nothing is refused for lack of budget, because the sender would
// only send it again. The charge holds back this worker's own clients instead.
#include "node/carrier/carrier_internal.h"
#include <stdlib.h>

struct arriving_run {
    struct list link;  // carrier_inflow.runs
    uint64_t id;
    uint64_t offset_seen;  // At the last carrier_run_has_grown that matched it.
    struct assembly bytes;
};

static void run_free(struct carrier_inflow *in, struct arriving_run *r)
{
    assert(in->runs_count > 0);
    in->runs_count--;
    list_remove(&r->link);
    assembly_reset(&r->bytes);
    free(r);
}

static void forget_runs_before(struct carrier_inflow *in, uint64_t connection)
{
    list_each(item, &in->runs)
    {
        struct arriving_run *r = list_entry(item, struct arriving_run, link);
        if (r->id >> 32 < connection) {
            run_free(in, r);
        }
    }
}

static void update_charge(struct carrier *c, struct carrier_inflow *in)
{
    uint64_t bytes = in->packet.bytes.len;
    list_each(item, &in->runs)
    {
        bytes += list_entry(item, struct arriving_run, link)->bytes.bytes.len;
    }
    budget_set(c->budget, BUDGET_PARTIAL, &in->charged, bytes);
}

static void forget_parts(struct carrier_inflow *in)
{
    assembly_reset(&in->packet);
    forget_runs_before(in, UINT64_MAX);
}

void carrier_node_gone(struct carrier *c, uint32_t node)
{
    struct carrier_link *link = carrier_find_link(c, node);
    for (uint32_t i = 0; link != NULL && i < FRAME_WORKERS_MAX; i++) {
        forget_parts(&link->inflows[i]);
        update_charge(c, &link->inflows[i]);
    }
}

// ---- runs ----

// Returns NULL if the beginning of the run was lost, or if there are too many.
static struct arriving_run *run_of(struct carrier_inflow *in, const Cluster__CarrierFrame *e)
{
    list_each(item, &in->runs)
    {
        struct arriving_run *r = list_entry(item, struct arriving_run, link);
        if (r->id == e->run) {
            return r;
        }
    }
    if (e->offset != 0) {
        return NULL;
    }
    forget_runs_before(in, e->run >> 32);
    if (in->runs_count == CARRIER_RUNS_MAX) {
        return NULL;
    }
    struct arriving_run *r = mem_alloc(sizeof(*r));
    *r = (struct arriving_run){.id = e->run, .bytes.is_summed = true};
    list_add_tail(&in->runs, &r->link);
    in->runs_count++;
    return r;
}

static bool receive_run_part(struct carrier *c, struct carrier_inflow *in, const Cluster__CarrierFrame *e,
                             struct span raw)
{
    // Even a useless part is acknowledged, because it has left the sockets.
    in->connection = e->run >> 32;
    in->taken = e->sent;
    in->owes_answer = c->owes_answers = true;
    struct arriving_run *r = run_of(in, e);
    if (r == NULL) {
        return false;
    }
    update_charge(c, in);
    const size_t most = c->service->arriving_bytes_max;
    if (r->bytes.bytes.len + raw.len > most || in->charged + raw.len > 2 * most) {
        run_free(in, r);
        return false;
    }
    if (assembly_add(&r->bytes, e->offset, UINT64_MAX, raw) == RC_MALFORMED) {
        return false;
    }
    const bool is_good = c->service->receive_run(c, &r->bytes);
    if (!is_good || e->is_last) {
        run_free(in, r);
    }
    return is_good;
}

bool carrier_run_has_grown(struct carrier *c, bool (*matches)(const void *ctx, struct span bytes),
                           const void *ctx)
{
    bool has_grown = false;
    for (struct carrier_link *link = NULL; (link = carrier_next_link(c, link)) != NULL;) {
        for (uint32_t i = 0; i < FRAME_WORKERS_MAX; i++) {
            list_each(item, &link->inflows[i].runs)
            {
                struct arriving_run *r = list_entry(item, struct arriving_run, link);
                if (matches(ctx, assembly_span(&r->bytes))) {
                    has_grown |= r->bytes.offset != r->offset_seen;
                    r->offset_seen = r->bytes.offset;
                }
            }
        }
    }
    return has_grown;
}

// An acknowledgement on its way to the worker that sent the run.
struct taken {
    struct carrier *to;
    uint32_t node;
    uint64_t connection, sent;
};

static void taken_arrive(void *arg)
{
    struct taken *t = arg;
    carrier_taken(t->to, t->node, t->connection, t->sent);
    free(t);
}

static bool receive_taken(struct carrier *c, uint32_t node, const Cluster__CarrierFrame *e)
{
    if (e->worker == c->worker) {
        carrier_taken(c, node, e->run >> 32, e->sent);
        return true;
    }
    struct carrier *to = e->worker < FRAME_WORKERS_MAX ? c->service->peer(c, e->worker) : NULL;
    if (to == NULL) {
        return false;
    }
    struct taken *t = mem_alloc(sizeof(*t));
    *t = (struct taken){.to = to, .node = node, .connection = e->run >> 32, .sent = e->sent};
    c->service->post(c, e->worker, taken_arrive, t);
    return true;
}

// ---- packets ----

static bool receive_packet_part(struct carrier *c, struct carrier_inflow *in, struct carrier_arrival a)
{
    const Cluster__CarrierFrame *e = a.envelope;
    const uint64_t total = e->total != 0 ? e->total : a.payload.len;
    // A packet in one frame may pass between the parts of another.
    struct assembly whole = {.headroom = in->packet.headroom};
    struct assembly *packet = e->offset == 0 && e->total == 0 ? &whole : &in->packet;
    if (e->offset == 0) {
        assembly_reset(packet);  // The rest of an earlier packet was lost with its connection.
    }
    enum rc rc = total > c->service->arriving_bytes_max ? RC_TOO_LARGE : RC_OK;
    if (rc == RC_OK && (c->service->keeps_payloads || e->offset != 0 || total != a.payload.len)) {
        rc = assembly_add(packet, e->offset, total, a.payload);
        a.payload = assembly_span(packet);
        a.memory = &packet->bytes;
    }
    if (rc == RC_MORE) {
        return true;
    }
    const bool is_good = rc == RC_OK && c->service->receive(c, &a);
    assembly_reset(packet);
    return is_good;
}

static bool receive_frame(struct carrier *c, uint32_t node, struct carrier_inflow *in, const struct frame *f)
{
    const struct carrier_service *service = c->service;
    struct carrier_arrival a = {.node = node, .type = f->type, .payload = f->raw};
    pb_arena_reset(&c->arena);
    a.envelope = cluster__carrier_frame__unpack(&c->arena.allocator, f->envelope.len, f->envelope.ptr);
    if (a.envelope == NULL || a.envelope->version != service->version) {
        return false;
    }
    if (a.envelope->abandons_parts) {
        forget_parts(in);
        return true;
    }
    if (f->type == FRAME_SESSION_TAKEN) {
        return service->receive_run != NULL && receive_taken(c, node, a.envelope);
    }
    if (a.envelope->run != 0) {
        return service->receive_run != NULL && f->type == service->type &&
               receive_run_part(c, in, a.envelope, f->raw);
    }
    return receive_packet_part(c, in, a);
}

void carrier_receive(struct carrier *c, uint32_t node, const struct frame *f)
{
    struct carrier_inflow *in = &carrier_link(c, node)->inflows[f->worker % FRAME_WORKERS_MAX];
    c->bad_frames += !receive_frame(c, node, in, f);
    update_charge(c, in);
}
