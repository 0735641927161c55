// SPDX-License-Identifier: Apache-2.0
// local_health: what doctor needs of a node beyond its status. It is answered from memory, so it also works
// while the disk is stalled.
#include "consensus/wal/wal.h"
#include "node/base/mem.h"
#include "node/cluster/cluster.h"
#include "node/mgmt/health/doctor.h"
#include "node/net/tls_set.h"
#include <stdlib.h>

struct certificates {
    json_t *rows;
    int64_t now_s;
};

static void add_certificate(void *ctx, const struct tls_certificate *c)
{
    const struct certificates *all = ctx;
    json_array_append_new(all->rows, json_pack("{s:o, s:o, s:I, s:I}", "file", json_text(c->file), "subject",
                                               json_text(c->subject), "begins_in_s",
                                               (json_int_t)(c->not_before_s - all->now_s), "ends_in_s",
                                               (json_int_t)(c->not_after_s - all->now_s)));
}

json_t *local_certificates(struct mgmt *c)
{
    struct certificates all = {json_array(), clock_wall_ms(env_system_clock()) / 1000};
    for (size_t use = 0; use < TLS_USES; use++) {
        if (c->config.tls->contexts[use]) {
            tls_context_each_certificate(c->config.tls->contexts[use], add_certificate, &all);
        }
    }
    return all.rows;
}

static void local_health(struct mgmt_request *r)
{
    const struct mgmt_config *c = &r->mgmt->config;
    mgmt_object(r, json_pack("{s:I, s:I, s:b, s:o}", "wal_stall_ms",
                             (json_int_t)(wal_thread_age_ns(c->wal) / 1000000), "stream_stall_ms",
                             (json_int_t)(c->stream_stall_ns(c->ctx) / 1000000), "has_failed_disk",
                             c->cluster->is_store_suspect, "certificates", local_certificates(r->mgmt)));
}

static const struct mgmt_op ops[] = {
    {.name = "local_health", .run = local_health, .access = MGMT_MONITORING, .flags = MGMT_INTERNAL},
};
MGMT_SUBJECT(mgmt_local_health_ops, NULL, ops);
