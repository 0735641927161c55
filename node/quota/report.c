// SPDX-License-Identifier: Apache-2.0
// The reports in which the nodes tell each other what they use of each quota (docs/internals/formats.md).
// Each one replaces the last, so a lost one does no harm. Worker 0.
//
// A report stops counting as soon as its node is taken for down, because other nodes then lead its queues.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/reader.h"
#include "node/broker/nodes.h"
#include "node/quota/parts.h"
#include <stdlib.h>

static const uint64_t REPORT_VALID_NS = 5 * NS_PER_S;
static const uint64_t NUMBER_MAX = UINT64_C(1) << 54;  // Larger ones are cut, so that no sum overflows.
enum { USE_BYTES = 8 + 1 + 1 + 8 + 8 * QUOTA_KEYS };
// With FEATURE_KEPT_MESSAGES, the census of a vhost has one record for each unit. Its id begins with
// CENSUS_OWNER plus the unit. Reports are numbered from 1, and a packet with CUT_NUMBER holds a cut instead.
enum { CENSUS_OWNER = 128, CENSUS_BYTES = 8 * KEPT_AGE_CLASSES, CUT_NUMBER = 0 };

struct report {
    uint64_t incarnation, number, received_at;
    struct buf bytes;
    struct map uses;  // The id of a quota -> USE_BYTES in `bytes`, or of a census -> CENSUS_BYTES.
};

struct quota_use quota_own_use(const struct quota_service *q, const struct quota_view *view)
{
    // While a raise waits, the level refers to the old limits, and the other nodes must not follow it.
    struct quota_use use = {.version = view->quota.version,
                            .level = view->state.raise_waits_since ? QUOTA_WITHIN : view->state.level,
                            .is_throttling = view->is_throttling_here};
    for (uint32_t i = 0; quota_limits_storage(&view->quota) && i < q->config.workers; i++) {
        const struct quota_part *part = &view->account->parts[i];
        for (enum quota_key key = 0; (int)key < QUOTA_STORAGE_KEYS; key++) {
            use.used[key] += atomic_load_explicit(&part->shared_used[key], memory_order_relaxed);
        }
        use.queues += atomic_load_explicit(&part->shared_queues, memory_order_relaxed);
    }
    for (enum rate_unit unit = 0; unit < RATE_UNITS; unit++) {
        use.used[QUOTA_STORAGE_KEYS + unit] = view->status.own_rates[unit];
    }
    return use;
}

// ---- sending ----

static void put_use(struct buf *to, struct span id, const struct quota_use *use)
{
    buf_str16(to, id);
    buf_u8(to, USE_BYTES);
    buf_u64(to, use->version);
    buf_u8(to, (uint8_t)use->level);
    buf_u8(to, use->is_throttling);
    buf_u64(to, use->queues);
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        buf_u64(to, use->used[key]);
    }
}

// `to` takes 256 bytes.
static struct span census_id(uint8_t *to, const struct quota_view *view, int unit)
{
    memcpy(to, view->id.ptr, view->id.len);
    to[0] = (uint8_t)(CENSUS_OWNER + unit);
    return span_of(to, view->id.len);
}

static void put_census(struct buf *to, const struct quota_service *q, const struct quota_view *view)
{
    struct kept_census census;
    if (!quota_kept_own(q, view, &census)) {
        return;
    }
    for (int unit = 0; unit < KEPT_UNITS; unit++) {
        uint8_t id[1 + UINT8_MAX];
        buf_str16(to, census_id(id, view, unit));
        buf_str8(to, span_of(census.amounts[unit], CENSUS_BYTES));
    }
}

static bool is_worth_sending(const struct quota_use *use)
{
    return use->level != QUOTA_WITHIN || use->is_throttling || use->queues > 0 ||
           use->used[QUOTA_MESSAGE_RATE] > 0 || use->used[QUOTA_BYTE_RATE] > 0;
}

struct broadcast {
    struct quota_worker *worker;
    uint64_t number;
    struct buf payload;
};

static void send_to(void *ctx, const struct broker_node *n)
{
    const struct broadcast *b = ctx;
    const struct quota_service *q = b->worker->service;
    if (n->node_id != b->worker->config->cluster.node_id && q->config.is_alive(q->config.ctx, n->node_id)) {
        session_service_send_quota_use(b->worker->sessions, n->node_id, b->number, buf_span(&b->payload));
    }
}

void quota_report_send(struct quota_service *q)
{
    struct broadcast b = {.worker = &q->workers[0]};
    uint32_t pos = 0;
    for (const struct quota_view *view; (view = map_next(&b.worker->views, &pos, NULL, NULL));) {
        const struct quota_use use = quota_own_use(q, view);
        if (is_worth_sending(&use)) {
            put_use(&b.payload, view->id, &use);
            put_census(&b.payload, q, view);
        }
    }
    b.number = ++q->reports_sent;
    q->has_reported = true;
    for (uint32_t i = 0; i < q->config.workers; i++) {
        q->workers[i].has_summed = false;
    }
    if (map_count(&b.worker->views) > 0) {
        broker_node_each(b.worker->config->broker, send_to, &b);
    }
    buf_deinit(&b.payload);
}

void quota_report_send_cut(struct quota_service *q, struct kept_cut cut)
{
    struct broadcast b = {.worker = &q->workers[0], .number = CUT_NUMBER};
    buf_u64(&b.payload, (uint64_t)cut.at_ms);
    buf_u32(&b.payload, cut.age_class);
    buf_u32(&b.payload, cut.share);
    broker_node_each(b.worker->config->broker, send_to, &b);
    buf_deinit(&b.payload);
}

// ---- receiving ----

static void receive_cut(struct quota_service *q, uint32_t node, struct span payload)
{
    struct reader r = reader_of(payload);
    struct kept_cut cut = {.at_ms = (int64_t)min_u64(reader_u64(&r), NUMBER_MAX)};
    cut.age_class = reader_u32(&r);
    cut.share = reader_u32(&r);
    if (!r.is_bad && cut.age_class < KEPT_AGE_CLASSES && cut.share > 0 && cut.share <= KEPT_SHARE_ALL) {
        quota_shortage_cut(q, node, cut);
    }
}

static size_t record_bytes(struct span id)
{
    return id.ptr[0] >= CENSUS_OWNER ? (size_t)CENSUS_BYTES : (size_t)USE_BYTES;
}

static void report_free(struct report *r)
{
    if (r) {
        map_deinit(&r->uses);
        buf_deinit(&r->bytes);
        free(r);
    }
}

void quota_report_received(void *worker, uint32_t node, uint64_t incarnation, uint64_t number,
                           struct span payload)
{
    struct quota_worker *w = worker;
    struct quota_service *q = w->service;
    if (w->number == 0 && number == CUT_NUMBER) {
        receive_cut(q, node, payload);
        return;
    }
    if (w->number != 0 || map_count(&w->views) == 0) {
        return;
    }
    struct report *old = map_get(&q->reports, node);
    if (old &&
        (incarnation < old->incarnation || (incarnation == old->incarnation && number <= old->number))) {
        return;
    }
    struct report *r = mem_alloc(sizeof(*r));
    *r = (struct report){.incarnation = incarnation, .number = number, .received_at = quota_now(w)};
    buf_span_bytes(&r->bytes, payload);
    map_init_borrowed(&r->uses);
    for (struct reader all = reader_of(buf_span(&r->bytes)); reader_left(&all) > 0 && !all.is_bad;) {
        const struct span id = reader_str16(&all), use = reader_str8(&all);
        if (!all.is_bad && id.len > 0 && use.len >= record_bytes(id)) {
            map_put_bytes(&r->uses, id, (void *)use.ptr);
        }
    }
    map_put(&q->reports, node, r);
    report_free(old);
    quota_judge_soon(q);
}

void quota_reports_expire(struct quota_service *q)
{
    const struct quota_worker *w = &q->workers[0];
    const uint64_t now = quota_now(w);
    uint32_t pos = 0;
    uint64_t node;
    for (struct report *r; (r = map_next(&q->reports, &pos, &node, NULL));) {
        if (map_count(&w->views) == 0 || now - r->received_at >= REPORT_VALID_NS ||
            !q->config.is_alive(q->config.ctx, (uint32_t)node)) {
            report_free(map_remove(&q->reports, node));
        }
    }
}

static struct quota_use read_use(const void *bytes)
{
    struct reader r = reader_of(span_of(bytes, USE_BYTES));
    struct quota_use use = {.version = reader_u64(&r)};
    use.level = min_u32(reader_u8(&r), QUOTA_FAR_OVER);
    use.is_throttling = reader_u8(&r) != 0;
    use.queues = min_u64(reader_u64(&r), NUMBER_MAX);
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        use.used[key] = min_u64(reader_u64(&r), NUMBER_MAX);
    }
    return use;
}

void quota_reported_each(const struct quota_service *q, const struct quota_view *view,
                         void (*each)(void *ctx, const struct quota_use *use), void *ctx)
{
    uint32_t pos = 0;
    for (const struct report *r; (r = map_next(&q->reports, &pos, NULL, NULL));) {
        const void *bytes = map_get_bytes(&r->uses, view->id);
        if (bytes) {
            const struct quota_use use = read_use(bytes);
            each(ctx, &use);
        }
    }
}

void quota_reported_kept(const struct quota_service *q, const struct quota_view *view, struct kept_census *to)
{
    uint32_t pos = 0;
    for (const struct report *r; (r = map_next(&q->reports, &pos, NULL, NULL));) {
        for (int unit = 0; unit < KEPT_UNITS; unit++) {
            uint8_t id[1 + UINT8_MAX];
            const void *bytes = map_get_bytes(&r->uses, census_id(id, view, unit));
            if (!bytes) {
                continue;
            }
            struct reader amounts = reader_of(span_of(bytes, CENSUS_BYTES));
            for (int i = 0; i < KEPT_AGE_CLASSES; i++) {
                to->amounts[unit][i] += min_u64(reader_u64(&amounts), NUMBER_MAX);
            }
        }
    }
}
