// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/health/doctor_metrics.h"
#include "node/base/units.h"
#include "node/config/config.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/health/doctor.h"

static void add(json_t *counts, const char *key, json_int_t n)
{
    json_object_set_new(counts, key, json_integer(number_or(counts, key, 0) + n));
}

// An examination that fails leaves the old numbers, whose age then shows it.
static void on_examined(void *ctx, json_t *answer)
{
    struct mgmt *c = ctx;
    json_t *findings = json_object_get(json_object_get(answer, "object"), "findings");
    c->findings.is_running = false;
    if (findings) {
        json_decref(c->findings.counts);
        c->findings.counts = json_object();
        c->findings.ended_ns = clock_mono_ns(env_system_clock());
    }
    for (size_t i = 0; i < json_array_size(findings); i++) {
        json_t *f = json_array_get(findings, i), *count = json_object_get(f, "count");
        add(c->findings.counts, text_at(f, "check"), count ? json_integer_value(count) : 1);
        add(c->findings.counts, text_at(f, "severity"), count ? json_integer_value(count) : 1);
    }
    json_decref(answer);
}

bool doctor_metrics_renew(struct mgmt *c)
{
    const uint64_t interval_ns = c->config.settings->doctor.interval_ms * NS_PER_MS;
    const bool is_due = !c->findings.counts || doctor_metrics_age_ns(c) >= interval_ns;
    // A node that is starting has other metrics for that, and would keep this finding for an interval.
    if (interval_ns > 0 && is_due && !c->findings.is_running &&
        (c->findings.counts || !node_not_running(c))) {
        c->findings.is_running = true;
        json_t *request =
            json_pack("{s:s, s:[], s:{}, s:b}", "verb", "doctor", "args", "options", "is_polled", true);
        mgmt_run(c, request, on_examined, c);
        json_decref(request);
    }
    return c->findings.counts != NULL;
}

uint64_t doctor_metrics_count(const struct mgmt *c, const char *check_or_severity)
{
    return (uint64_t)number_or(c->findings.counts, check_or_severity, 0);
}

uint64_t doctor_metrics_age_ns(const struct mgmt *c)
{
    return clock_mono_ns(env_system_clock()) - c->findings.ended_ns;
}
