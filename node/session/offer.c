// SPDX-License-Identifier: Apache-2.0
// The checks of a publish, in their order (offer.h).
#include "node/session/offer.h"
#include "node/base/block.h"
#include "node/session/publisher_parts.h"

bool publisher_is_full(const struct publisher *p)
{
    return p && p->full_count > 0;
}

enum offer_reason publisher_obstacle(const struct publisher *p)
{
    if (p->service->alarms != 0) {
        return OFFER_ALARM;
    }
    return publisher_is_full(p) ? OFFER_FULL : OFFER_NO_REASON;
}

static enum offer_reason check_quotas(struct admission_gate *a, const struct offer *o, uint64_t *paid_bytes)
{
    if (o->can_be_refused && admission_refuses(a)) {
        admission_count_refused(a, 1);
        return OFFER_OVER_QUOTA;
    }
    if (o->is_paid || !admission_has_rates(a)) {
        return OFFER_NO_REASON;
    }
    if (o->cannot_wait) {
        admission_charge_and_wait(a, 1, o->bytes, o->resume, o->resume_ctx);
    } else if (!admission_pay(a, 1, o->bytes, o->resume, o->resume_ctx)) {
        return OFFER_RATE;
    }
    *paid_bytes = o->bytes;
    return OFFER_NO_REASON;
}

static enum offer_reason check(struct publisher *p, const struct offer *o, struct offer_result *out)
{
    if (!o->is_taken_in && publisher_obstacle(p) != OFFER_NO_REASON) {
        return publisher_obstacle(p);
    }
    if (o->message) {
        const enum publish_status status = publisher_route(p, o->message, &out->route, &out->error);
        if (status != PUBLISH_OK) {
            return status == PUBLISH_NO_EXCHANGE ? OFFER_NO_EXCHANGE : OFFER_NOT_ALLOWED;
        }
    }
    struct admission_gate *quotas = p->config.session->admission;
    return quotas ? check_quotas(quotas, o, &out->paid_bytes) : OFFER_NO_REASON;
}

enum offer_answer publisher_offer(struct publisher *p, const struct offer *o, struct offer_result *out)
{
    assert(o->message || o->is_kept);
    out->number = out->paid_bytes = 0;
    out->reason = check(p, o, out);
    if (out->reason != OFFER_NO_REASON) {
        return out->reason <= OFFER_RATE ? OFFER_WAITS : OFFER_REFUSED;
    }
    if (o->is_kept) {
        return OFFER_SENT;
    }
    struct queue_publish *m = &o->message->message;
    struct block *block = o->give_body && out->route.count > 0 ? o->give_body(p->config.ctx, m) : NULL;
    p->paid_bytes = o->is_paid ? o->bytes : out->paid_bytes;
    out->number = publisher_send(p, &out->route, m, block);
    block_release(block);
    return OFFER_SENT;
}
