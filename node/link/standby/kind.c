// SPDX-License-Identifier: Apache-2.0
#include "node/link/standby/kind.h"
#include "node/broker/link_records.h"
#include "node/broker/standby_records.h"
#include "node/broker/vhosts.h"
#include "node/link/supervisor.h"

static struct link_name name_of(const char *vhost)
{
    return (struct link_name){.vhost = vhost, .name = span_str("standby")};
}

const struct broker_link *standby_link_record(struct broker *b, const char *vhost)
{
    const struct link_name id = name_of(vhost);
    char key[LINK_KEY_BYTES + 1];
    link_key(&standby_kind, &id, key);
    return broker_link_find(b, span_str(key));
}

static void each_of_vhost(struct broker_vhost *v, link_name_fn *each, void *ctx)
{
    if (broker_vhost_status(v).epoch > 0) {
        const struct link_name id = name_of(broker_vhost_info(v)->name);
        each(ctx, &id);
    }
}

static bool plan(const struct link_context *c, const struct link_name *id, struct link_plan *out)
{
    struct standby_record r;
    standby_record_read(broker_vhost_find(c->broker, span_str(id->vhost)), &r);
    const bool has_work = r.following.uris[0] != '\0' ||
                          (r.status.state >= VHOST_STANDBY && r.status.state != VHOST_HANDED_OVER);
    if (has_work) {
        out->definition = json_pack("[I, I]", (json_int_t)r.following.id, (json_int_t)r.status.epoch);
    }
    standby_record_deinit(&r);
    return has_work;
}

static uint64_t reconnect_delay_ms(const json_t *definition)
{
    (void)definition;
    return LINK_RECONNECT_MS_MIN;
}

static void start(struct link *l)
{
    l->context->standby->start(l);
}

static void stop(struct link *l)
{
    l->context->standby->stop(l);
}

const struct link_kind standby_kind = {.name = "standby",
                                       .title = "link",
                                       .each_of_vhost = each_of_vhost,
                                       .plan = plan,
                                       .reconnect_delay_ms = reconnect_delay_ms,
                                       .start = start,
                                       .stop = stop};
