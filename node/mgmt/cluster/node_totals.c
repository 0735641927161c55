// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/cluster/node_totals.h"
#include "node/base/mem.h"
#include "node/base/metrics.h"
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

enum { SAMPLE_MS = 5000 };

struct node_totals {
    struct mgmt *mgmt;
    struct mgmt_timer timer;
    json_t *older, *newer;  // The last two samples, or NULL.
    uint64_t older_ns, newer_ns;
};

void totals_add(json_t *to, json_t *from)
{
    const char *key;
    json_t *value;
    json_object_foreach(from, key, value)
    {
        json_t *sum = json_object_get(to, key);
        if (json_is_object(value)) {
            if (!sum) {
                json_object_set_new(to, key, json_object());
            }
            totals_add(json_object_get(to, key), value);
        } else if (json_is_integer(value)) {
            json_object_set_new(to, key, json_integer(json_integer_value(sum) + json_integer_value(value)));
        } else if (json_is_real(value)) {
            json_object_set_new(to, key,
                                json_real(round((json_real_value(sum) + json_real_value(value)) * 10) / 10));
        }
    }
}

void totals_count(json_t *to, const char *key, json_int_t total, double rate)
{
    char details[64];
    snprintf(details, sizeof(details), "%s_details", key);
    json_t *counter = json_pack("{s:I, s:{s:f}}", key, total, details, "rate", rate);
    totals_add(to, counter);
    json_decref(counter);
}

// Turns the answer of "local_metrics" into counters without rates.
static json_t *counters_of(json_t *answer)
{
    json_t *metrics = json_object_get(answer, "object"), *clients = json_object(), *stats = json_object(),
           *value;
    const char *key;
    json_object_foreach(json_object_get(metrics, "protocols"), key, value)
    {
        totals_add(clients, value);
    }
    json_object_foreach(json_object_get(clients, "queue_types"), key, value)
    {
        totals_add(stats, value);
    }
    static const char *const deliveries[] = {"deliver", "deliver_no_ack", "get", "get_no_ack"};
    json_int_t delivered = 0;
    for (size_t i = 0; i < sizeof(deliveries) / sizeof(deliveries[0]); i++) {
        delivered += json_integer_value(json_object_get(stats, deliveries[i]));
    }
    json_object_set_new(stats, "deliver_get", json_integer(delivered));
    json_object_set(stats, "publish", json_object_get(clients, metrics_client_names[METRIC_RECEIVED]));
    json_object_set(stats, "confirm", json_object_get(clients, metrics_client_names[METRIC_CONFIRMED]));
    json_object_set(stats, "drop_unroutable",
                    json_object_get(clients, metrics_client_names[METRIC_UNROUTABLE_DROPPED]));
    json_object_set(stats, "return_unroutable",
                    json_object_get(clients, metrics_client_names[METRIC_UNROUTABLE_RETURNED]));
    json_t *counters =
        json_pack("{s:o, s:O}", "message_stats", stats, "churn_rates", json_object_get(metrics, "churn"));
    json_decref(clients);
    json_decref(answer);
    return counters;
}

static void ask_metrics(struct mgmt *c, mgmt_done_fn *done, void *ctx)
{
    json_t *request = json_pack("{s:s}", "verb", "local_metrics");
    mgmt_run(c, request, done, ctx);
    json_decref(request);
}

// ---- Sampling ----

static void sample(void *ctx);

static void on_sample(void *ctx, json_t *answer)
{
    struct node_totals *t = ctx;
    json_decref(t->older);
    t->older = t->newer;
    t->older_ns = t->newer_ns;
    t->newer = counters_of(answer);
    t->newer_ns = clock_mono_ns(env_system_clock());
    mgmt_after(t->mgmt, SAMPLE_MS, sample, t, &t->timer);
}

static void sample(void *ctx)
{
    struct node_totals *t = ctx;
    ask_metrics(t->mgmt, on_sample, t);
}

void node_totals_start(struct mgmt *c)
{
    c->totals = mem_zalloc(sizeof(*c->totals));
    c->totals->mgmt = c;
    mgmt_after(c, 0, sample, c->totals, &c->totals->timer);
}

void node_totals_stop(struct mgmt *c)
{
    if (c->totals) {
        json_decref(c->totals->older);
        json_decref(c->totals->newer);
        free(c->totals);
    }
}

// ---- Answering ----

static double rate_of(const struct node_totals *t, const char *group, const char *key)
{
    if (!t->older) {
        return 0;
    }
    const json_int_t events = json_integer_value(json_object_get(json_object_get(t->newer, group), key)) -
                              json_integer_value(json_object_get(json_object_get(t->older, group), key));
    return (double)events * 1e9 / (double)(t->newer_ns - t->older_ns);
}

static void on_current(void *ctx, json_t *answer)
{
    struct mgmt_request *r = ctx;
    json_t *counters = counters_of(answer), *totals = json_object(), *group, *value;
    const char *name, *key;
    json_object_foreach(counters, name, group)
    {
        json_object_set_new(totals, name, json_object());
        json_object_foreach(group, key, value)
        {
            totals_count(json_object_get(totals, name), key, json_integer_value(value),
                         rate_of(r->mgmt->totals, name, key));
        }
    }
    json_decref(counters);
    mgmt_object(r, totals);
}

static void local_totals(struct mgmt_request *r)
{
    ask_metrics(r->mgmt, on_current, r);
}

static const struct mgmt_op ops[] = {{.name = "local_totals", .run = local_totals, .flags = MGMT_INTERNAL}};
MGMT_SUBJECT(mgmt_totals_ops, NULL, ops);
