// SPDX-License-Identifier: Apache-2.0
// Lanes (queue_lane.h), the way out: items become batches and runs for the carrier, or letters to other workers.
#include "node/queue/wire/queue_lane.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/queue/wire/queue_parts.h"
#include <stdlib.h>

enum {
    BATCH_BYTES = LIMIT_FRAME_BYTES - 1024,  // Room for frame head and envelope.
    WAITING_BYTES_MAX = 2 << 20,  // A lane that has this much waiting takes no more.
    FREE_BATCHES = 32,
    FREE_BYTES_MAX = 2 << 20,  // Of all batches that are kept for reuse.
};

struct batch {
    struct carrier_packet packet;  // Its link is in queue_lanes.free while the batch is unused.
    enum frame_type type;
    struct buf bytes;
    struct block *shared;  // Released with it; NULL: none.
    struct span tail;      // Lies in `shared` and follows `bytes`.
};

struct run {
    struct carrier_run run;
    uint64_t group;
    struct queue_session_id session;
    bool is_up;
};

struct letter {  // To another worker.
    struct queue_service *to;
    void (*receive)(struct queue_service *q, struct span items);
    struct buf bytes;
    struct block *lent;  // Holds `tail`; NULL: the items are whole.
    struct span tail;    // The end of the last item,
    size_t last_at;      // which starts here.
    bool has_large_item;
};

static struct batch *batch_take(struct queue_lanes *l)
{
    struct list *item = list_pop(&l->free);
    struct batch *b = item ? list_entry(item, struct batch, packet.link) : mem_zalloc(sizeof(*b));
    l->free_count -= item != NULL;
    l->free_bytes -= b->bytes.cap;
    *b = (struct batch){.type = FRAME_SESSION_FIRST, .bytes = {.ptr = b->bytes.ptr, .cap = b->bytes.cap}};
    return b;
}

static void batch_free(struct batch *b)
{
    buf_deinit(&b->bytes);
    free(b);
}

static struct queue_lanes *lanes_of(struct carrier *c)
{
    return container_of(c, struct queue_lanes, carrier);
}

static void batch_release(struct carrier *c, struct carrier_packet *p)
{
    struct queue_lanes *l = lanes_of(c);
    struct batch *b = container_of(p, struct batch, packet);
    block_release(b->shared);
    if (l->free_count >= FREE_BATCHES || b->bytes.cap > 2 * LIMIT_FRAME_BYTES ||
        l->free_bytes + b->bytes.cap > FREE_BYTES_MAX) {
        batch_free(b);
        return;
    }
    list_add_tail(&l->free, &p->link);
    l->free_count++;
    l->free_bytes += b->bytes.cap;
}

static int batch_describe(const struct carrier_packet *p, struct carrier_envelope *e, struct iovec *ranges)
{
    const struct batch *b = container_of(p, struct batch, packet);
    e->type = b->type;
    ranges[0] = (struct iovec){.iov_base = b->bytes.ptr, .iov_len = b->bytes.len};
    ranges[1] = (struct iovec){.iov_base = (void *)b->tail.ptr, .iov_len = b->tail.len};
    return 2;
}

static void run_free(struct carrier_run *ended)
{
    free(container_of(ended, struct run, run));
}

static struct carrier *carrier_of_worker(struct carrier *c, uint32_t worker)
{
    const struct queue_lanes *l = lanes_of(c);
    struct queue_service *q = l->peer ? l->peer(l->post_ctx, worker) : NULL;
    return q ? &q->lanes.carrier : NULL;
}

static void post_for_carrier(struct carrier *c, uint32_t worker, void (*fn)(void *arg), void *arg)
{
    lanes_of(c)->post(lanes_of(c)->post_ctx, worker, fn, arg);
}

static const struct carrier_service SESSIONS = {
    .lane = LANE_SESSION,
    .type = FRAME_SESSION_FIRST,
    .version = QUEUE_WIRE_VERSION,
    .part_bytes = SIZE_MAX,  // A batch fits in a frame.
    .arriving_bytes_max = LIMIT_MESSAGE_BYTES_MAX + LIMIT_SESSION_BYTES + (2 << 20),
    .has_two_turns = true,
    .describe = batch_describe,
    .release = batch_release,
    .receive = queue_lanes_on_packet,
    .run_ended = run_free,
    .receive_run = queue_lanes_on_run,
    .peer = carrier_of_worker,
    .post = post_for_carrier,
};

void queue_lanes_init(struct queue_lanes *l)
{
    map_init_u64(&l->by_key);
    carrier_init(&l->carrier, &SESSIONS, l->net, l->budget, l->worker);
    list_init(&l->used);
    list_init(&l->free);
    list_init(&l->crowded);
    l->free_count = 0;
    l->free_bytes = 0;
    l->trim_at = 0;
}

static void free_spare_batches(struct queue_lanes *l)
{
    while (!list_is_empty(&l->free)) {
        batch_free(batch_take(l));
    }
}

void queue_lanes_deinit(struct queue_lanes *l)
{
    carrier_deinit(&l->carrier);
    uint32_t pos = 0;
    struct queue_lane *lane;
    while ((lane = map_next(&l->by_key, &pos, NULL, NULL)) != NULL) {
        buf_deinit(&lane->out);
        free(lane);
    }
    map_deinit(&l->by_key);
    free_spare_batches(l);
}

void queue_lanes_trim(struct queue_lanes *l, uint64_t now)
{
    if (now < l->trim_at) {
        return;
    }
    l->trim_at = now + QUEUE_LANES_TRIM_NS;
    free_spare_batches(l);
    uint32_t pos = 0;
    struct queue_lane *lane;
    while ((lane = map_next(&l->by_key, &pos, NULL, NULL)) != NULL) {
        buf_shrink(&lane->out, 0);
    }
}

struct queue_lane *queue_lane_to(struct queue_lanes *l, uint32_t node, uint32_t worker)
{
    if (node != l->node) {
        worker = 0;  // The other side knows its workers.
    }
    uint64_t key = (uint64_t)node << 16 | worker;
    struct queue_lane *lane = map_get(&l->by_key, key);
    if (!lane) {
        lane = mem_zalloc(sizeof(*lane));
        lane->lanes = l;
        list_init(&lane->used);
        lane->node = node;
        lane->worker = worker;
        list_init(&lane->crowded);
        budget_line_init(&lane->line);
        budget_line_init(&lane->run_line);
        lane->link = carrier_link(&l->carrier, node);
        map_put(&l->by_key, key, lane);
    }
    return lane;
}

size_t queue_lane_begin(struct queue_lane *lane, enum queue_item_type type, uint64_t group,
                        struct queue_session_id session, uint32_t attach)
{
    if (list_is_empty(&lane->used)) {
        list_add_tail(&lane->lanes->used, &lane->used);
    }
    if (lane->out.cap == 0) {
        buf_reserve(&lane->out, lane->posted_bytes);  // Growing from nothing would copy the batch once more.
    }
    lane->has_urgent_item |= type != QUEUE_ITEM_APPLIED;
    return queue_item_begin(&lane->out, type, group, session, attach);
}

// Hands the first `len` bytes of the lane's items to the carrier. The rest starts the next batch.
static void seal(struct queue_lane *lane, size_t len)
{
    if (len == 0) {
        return;
    }
    struct batch *b = batch_take(lane->lanes);
    struct buf rest = b->bytes;
    buf_bytes(&rest, lane->out.ptr + len, lane->out.len - len);
    b->bytes = lane->out;
    b->packet.bytes = b->bytes.len = len;
    lane->out = rest;
    carrier_send(lane->link, &b->packet);
}

static struct run *run_of(struct queue_lane *lane, const struct queue_item_wire *w)
{
    bool is_up = w->type <= QUEUE_ITEM_UP_LAST;
    list_each (l, &lane->link->runs) {
        struct run *r = list_entry(l, struct run, run.link);
        if (r->session.counter == w->counter && r->session.node == w->node && r->group == w->group &&
            r->is_up == is_up) {
            return r;
        }
    }
    return NULL;
}

size_t queue_lane_burst(const struct queue_lane *lane)
{
    const struct queue_lanes *l = lane->lanes;
    return lane->node == l->node ? NET_BURST_MAX : net_burst_bytes(l->net, lane->node, LANE_SESSION);
}

static bool run_is_long(const struct queue_lane *lane, const struct run *r)
{
    size_t unsent = 0;
    list_each (item, &r->run.packets) {
        const struct carrier_packet *p = list_entry(item, struct carrier_packet, link);
        unsent += p->bytes - p->sent;
    }
    return unsent >= queue_lane_burst(lane);
}

// Only so much may wait, so that on a narrow link nothing waits for long.
static size_t limited_to_burst(const struct queue_lane *lane, size_t bytes)
{
    const struct queue_lanes *l = lane->lanes;
    if (lane->node == l->node || lane->link->packet_bytes + lane->out.len < NET_BURST_MIN) {
        return bytes;
    }
    return min_size(bytes, net_burst_bytes(l->net, lane->node, LANE_SESSION));
}

bool queue_lane_takes(struct queue_lane *lane, size_t bytes, enum queue_item_type type, uint64_t group,
                      struct queue_session_id session)
{
    if (lane->link->is_blocked || lane->link->packet_bytes + lane->out.len >= limited_to_burst(lane, WAITING_BYTES_MAX)) {
        return false;
    }
    const struct queue_item_wire w = {
        .type = (uint8_t)type, .group = group, .counter = session.counter, .node = session.node};
    const struct run *own = run_of(lane, &w);
    if (lane->link->run_bytes < WAITING_BYTES_MAX) {
        return !own || !run_is_long(lane, own);
    }
    return !own && bytes <= BATCH_BYTES / 2;
}

bool queue_lane_is_sending(struct queue_lane *lane, enum queue_item_type type, uint64_t group,
                           struct queue_session_id session)
{
    const struct queue_item_wire w = {
        .type = (uint8_t)type, .group = group, .counter = session.counter, .node = session.node};
    return run_of(lane, &w) != NULL;
}

// Moves the last item, which starts at `at`, out of the lane into a batch of its own.
static struct batch *batch_of_item(struct queue_lane *lane, size_t at)
{
    struct batch *b = batch_take(lane->lanes);
    buf_bytes(&b->bytes, lane->out.ptr + at, lane->out.len - at);
    b->packet.bytes = b->bytes.len;
    lane->out.len = at;
    return b;
}

static void run_start(struct queue_lane *lane, const struct queue_item_wire *w, struct batch *first)
{
    struct run *r = mem_alloc(sizeof(*r));
    r->group = w->group;
    r->session = (struct queue_session_id){.incarnation = w->incarnation, .counter = w->counter, .node = w->node};
    r->is_up = w->type <= QUEUE_ITEM_UP_LAST;
    seal(lane, lane->out.len);  // Earlier items of the session must arrive first.
    carrier_run_start(lane->link, &r->run, &first->packet);
}

// Moves the last item behind a run. The net may be reading a batch that has begun to leave, so that cannot grow.
static void run_append(struct queue_lane *lane, struct run *r, size_t at)
{
    struct batch *last = list_entry(r->run.packets.prev, struct batch, packet.link);
    if (last->packet.sent > 0 || last->packet.link.prev == &r->run.packets) {
        carrier_run_add(lane->link, &r->run, &batch_of_item(lane, at)->packet);
        return;
    }
    buf_bytes(&last->bytes, lane->out.ptr + at, lane->out.len - at);
    carrier_run_grow(lane->link, &last->packet, lane->out.len - at);
    lane->out.len = at;
}

void queue_lane_forward(struct queue_lane *lane, const struct queue_item *item)
{
    assert(lane->node == lane->lanes->node);
    const size_t at = queue_lane_begin(lane, item->type, item->group, item->session, item->attach);
    lane->out.ptr[at + offsetof(struct queue_item_wire, credit)] = item->credit;
    queue_item_set_flags(&lane->out, at, item->flags);
    if (block_is_disposable(item->body)) {
        block_move(buf_extend(&lane->out, item->body.len), item->body);
    } else {
        buf_span_bytes(&lane->out, item->body);
    }
    lane->has_large_item |= item->body.len >= BLOCK_BYTES_MIN;
    buf_span_bytes(&lane->out, lane->lanes->lent);
    queue_item_end(&lane->out, at);
}

void queue_lane_end(struct queue_lane *lane, size_t at)
{
    queue_item_end(&lane->out, at);
    if (lane->node == lane->lanes->node) {
        return;
    }
    struct queue_item_wire w;
    memcpy(&w, lane->out.ptr + at, sizeof(w));
    struct run *r = run_of(lane, &w);
    // queue_lane_takes does not hold back what fits in a batch, and the receiver takes only so many runs.
    static_assert(2 * WAITING_BYTES_MAX / NET_BURST_MIN <= CARRIER_RUNS_MAX / 4, "too many runs");
    const bool has_many_runs = lane->link->run_bytes >= 2 * WAITING_BYTES_MAX;
    const bool is_large = lane->out.len - at > (has_many_runs ? BATCH_BYTES : limited_to_burst(lane, BATCH_BYTES));
    if (r) {
        run_append(lane, r, at);
    } else if (is_large) {
        run_start(lane, &w, batch_of_item(lane, at));
    } else if (lane->out.len > BATCH_BYTES) {
        seal(lane, at);
    }
    if (is_large) {
        buf_shrink(&lane->out, 2 * LIMIT_FRAME_BYTES);
    }
}

static void letter_open(void *arg)
{
    struct letter *letter = arg;
    const struct span all = buf_span(&letter->bytes);
    struct block *own = NULL;
    if (letter->has_large_item) {  // Its receiver keeps this memory or moves it, as if it had come from the network.
        own = block_adopt(&letter->bytes);
        own->is_disposable = true;
    }
    letter->receive(letter->to, span_of(all.ptr, letter->last_at));
    if (letter->lent) {
        block_borrow(letter->lent);
        letter->to->lanes.lent = letter->tail;
        letter->receive(letter->to, span_of(all.ptr + letter->last_at, all.len - letter->last_at));
        letter->to->lanes.lent = span_of(NULL, 0);
        letter->lent->has_room = false;
        block_release(letter->lent);
    }
    block_release(own);
    buf_deinit(&letter->bytes);
    free(letter);
}

// Posts the lane's items. With a block, the last item starts at `last_at` and goes on with `tail`, which is lent.
static void post_to_worker(struct queue_lane *lane, size_t last_at, struct block *block, struct span tail,
                           bool with_room)
{
    struct queue_lanes *l = lane->lanes;
    struct queue_service *to = lane->out.len > 0 && l->peer ? l->peer(l->post_ctx, lane->worker) : NULL;
    if (to) {
        struct letter *letter = mem_alloc(sizeof(*letter));
        *letter = (struct letter){.to = to,
                                  .receive = l->receive,
                                  .bytes = lane->out,
                                  .lent = block ? block_lend(block, with_room) : NULL,
                                  .tail = tail,
                                  .last_at = last_at,
                                  .has_large_item = lane->has_large_item};
        // Large batches alternate with small ones, so their size is forgotten slowly.
        const size_t batch_bytes = lane->has_large_item ? 0 : lane->out.len;
        lane->posted_bytes = max_u64(batch_bytes, min_u64(lane->posted_bytes, LIMIT_FRAME_BYTES) / 8 * 7);
        buf_init(&lane->out);
        if (lane->has_urgent_item || !l->post_quietly) {
            l->post(l->post_ctx, lane->worker, letter_open, letter);
        } else {
            l->post_quietly(l->post_ctx, lane->worker, letter_open, letter, &to->lanes.shared_awaits_applied);
        }
    }
    lane->has_large_item = lane->has_urgent_item = false;
    lane->out.len = 0;
}

void queue_lane_end_shared(struct queue_lane *lane, size_t at, struct block *block, struct span tail)
{
    struct queue_item_wire w;
    memcpy(&w, lane->out.ptr + at, sizeof(w));
    if (lane->node == lane->lanes->node) {
        // A command may become the log's record where it lies. The leader then stamps it, which does not change
        // what the session would send again: the next leader stamps it anew.
        queue_item_end(&lane->out, at);
        post_to_worker(lane, at, block, tail, w.type == QUEUE_ITEM_COMMANDS);
        return;
    }
    if (tail.len < BATCH_BYTES || run_of(lane, &w)) {
        buf_span_bytes(&lane->out, tail);  // Behind something of the same session.
        queue_lane_end(lane, at);
        return;
    }
    w.len = (uint32_t)(lane->out.len - at + tail.len);
    memcpy(lane->out.ptr + at, &w, sizeof(w));
    struct batch *b = batch_of_item(lane, at);
    b->shared = block_hold(block);
    b->tail = tail;
    b->packet.bytes += tail.len;
    run_start(lane, &w, b);
}

static void hand_over(struct queue_lane *lane)
{
    if (lane->node == lane->lanes->node) {
        post_to_worker(lane, lane->out.len, NULL, span_of(NULL, 0), false);
    } else {
        seal(lane, lane->out.len);
    }
}

void queue_lanes_flush(struct queue_lanes *l)
{
    while (!list_is_empty(&l->used)) {
        hand_over(list_entry(list_pop(&l->used), struct queue_lane, used));
    }
    carrier_flush(&l->carrier, 0);
}

bool queue_lanes_have_work(const struct queue_lanes *l)
{
    list_each (item, &l->used) {
        if (list_entry(item, struct queue_lane, used)->out.len > 0) {
            return true;
        }
    }
    return carrier_has_unsent(&l->carrier);
}

void queue_lanes_reset(struct queue_lanes *l, uint32_t node)
{
    if (node == l->node) {
        return;
    }
    struct queue_lane *lane = map_get(&l->by_key, (uint64_t)node << 16);
    if (lane) {
        lane->out.len = 0;
        lane->served_run_sent = 0;
    }
    carrier_reset(&l->carrier, node, 0);
    // Each worker says it, because each has a connection of its own, which can be replaced alone.
    struct batch *b = batch_take(l);
    b->type = FRAME_SESSION_NEW;
    carrier_send(carrier_link(&l->carrier, node), &b->packet);
}
