// SPDX-License-Identifier: Apache-2.0
// The rows about quotas.
#include "node/prometheus/tables.h"
#include "node/quota/quotas.h"

static void add_quota(void *ctx, const struct broker_quota *q)
{
    struct scrape *s = ctx;
    const struct mgmt_config *config = &s->mgmt->config;
    const struct quota_status status = quota_status_of(config->sessions(config->ctx, 0), q);
    struct rows *t = &s->tables[TABLE_QUOTA_LIMITS];
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        if (!q->has[key]) {
            continue;
        }
        const bool is_storage = (int)key < QUOTA_STORAGE_KEYS;
        const uint64_t values[QUOTA_LIMIT_COLUMNS] = {
            [QUOTA_LIMIT_VALUE] = (uint64_t)q->limits[key],
            [QUOTA_LIMIT_USED] = is_storage ? status.used[key] : status.own_rates[key - QUOTA_STORAGE_KEYS]};
        rows_label(t, quota_owner_name(q->owner), span_str(q->name));
        rows_label(t, "key", span_str(quota_key_name(key)));
        rows_add(t, values);
    }
    const bool has_rate = q->has[QUOTA_MESSAGE_RATE] || q->has[QUOTA_BYTE_RATE];
    const uint64_t values[QUOTAS_COLUMNS] = {
        [QUOTAS_EXCEEDED] = quota_limits_storage(q) ? status.level != QUOTA_WITHIN : ROWS_UNKNOWN,
        [QUOTAS_REFUSED] = quota_limits_storage(q) ? status.refused : ROWS_UNKNOWN,
        [QUOTAS_THROTTLED_US] = has_rate ? status.throttled_ns / 1000 : ROWS_UNKNOWN};
    rows_label(&s->tables[TABLE_QUOTAS], quota_owner_name(q->owner), span_str(q->name));
    rows_add(&s->tables[TABLE_QUOTAS], values);
}

void collect_quotas(struct scrape *s)
{
    if (s->mgmt->broker && s->tables[TABLE_QUOTAS].is_wanted) {
        broker_quota_each(s->mgmt->broker, add_quota, s);
    }
}
