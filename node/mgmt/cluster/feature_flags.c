// SPDX-License-Identifier: Apache-2.0
// Feature flags, for tools that list or enable them. Warren has cluster levels instead (node/base/level.h),
// which rise by themselves once every node knows them. Each flag shows whether the level it needs is reached.
#include "node/broker/queues.h"
#include "node/config/config.h"
#include "node/mgmt/listing.h"

static const struct flag {
    const char *name;
    enum cluster_level level;
    const char *description;
} flags[] = {
    {"implicit_default_bindings", CLUSTER_LEVEL_FIRST,
     "Queues are bound to the default exchange by their names"},
    {"maintenance_mode_status", CLUSTER_LEVEL_FIRST, "Maintenance mode"},
    {"quorum_queue", CLUSTER_LEVEL_FIRST, "Quorum queues"},
    {"quorum_queue_non_voters", CLUSTER_LEVEL_FIRST, "New replicas vote once they have caught up"},
    {"stream_filtering", CLUSTER_LEVEL_THIRD, "Filtering in streams"},
    {"stream_queue", CLUSTER_LEVEL_THIRD, "Streams"},
    {"user_limits", CLUSTER_LEVEL_THIRD, "Limits on a user's connections and channels"},
    {"virtual_host_metadata", CLUSTER_LEVEL_THIRD, "Descriptions and tags of virtual hosts"},
    {"warren_level_2", CLUSTER_LEVEL_SECOND, "Cluster level 2"},
    {"warren_level_3", CLUSTER_LEVEL_THIRD, "Cluster level 3: classic queues, streams, policies and vhosts"},
    {"warren_level_4", CLUSTER_LEVEL_FOURTH, "Cluster level 4"},
};
enum { FLAGS = sizeof(flags) / sizeof(flags[0]) };

static bool is_enabled(struct mgmt *c, const struct flag *f)
{
    return metastore_level(c->metastore, 0) >= f->level;
}

static json_t *flag_json(struct mgmt *c, const struct flag *f)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:s, s:s}", "name", f->name, "state",
                     is_enabled(c, f) ? "enabled" : "disabled", "stability", "stable", "provided_by",
                     "warren", "desc", f->description, "doc_url", "");
}

json_t *feature_flags_json(struct mgmt *c)
{
    json_t *all = json_array();
    for (size_t i = 0; i < FLAGS; i++) {
        json_array_append_new(all, flag_json(c, &flags[i]));
    }
    return all;
}

static void flag_rows(struct mgmt_rows *out)
{
    for (size_t i = 0; i < FLAGS; i++) {
        mgmt_rows_add(out, flag_json(out->request->mgmt, &flags[i]));
    }
}

static void enable_feature_flag(struct mgmt_request *r)
{
    const bool is_all = strcmp(request_arg(r, 0), "all") == 0;
    if (is_all && (request_flag(r, "opt-in") || request_flag(r, "experimental"))) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE,
                  "Error (argument validation): --opt-in needs the name of one flag");
        return;
    }
    bool is_known = false, is_pending = false;
    for (size_t i = 0; i < FLAGS; i++) {
        if (is_all || strcmp(request_arg(r, 0), flags[i].name) == 0) {
            is_known = true;
            is_pending |= !is_enabled(r->mgmt, &flags[i]);
        }
    }
    if (!is_known) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "This feature flag is not supported by node %s",
                  r->mgmt->config.node_name);
    } else if (is_pending && !is_all) {
        mgmt_fail(r, RC_CONFLICT, EXIT_UNAVAILABLE,
                  "this flag is enabled by itself once every node is upgraded and running");
    } else {
        mgmt_ok(r,
                is_pending
                    ? "The remaining flags are enabled by themselves once every node is upgraded and running"
                    : NULL);
    }
}

enum { USES_MASTER_LOCATOR = 1, USES_TRANSIENT_QUEUES = 2 };  // In the order of the rows.

static void note_uses(void *ctx, const struct broker_queue *q)
{
    struct table_value value;
    *(unsigned *)ctx |=
        (table_find(q->arguments, "x-queue-master-locator", &value) ? USES_MASTER_LOCATOR : 0) |
        (!q->is_durable && !q->is_exclusive ? USES_TRANSIENT_QUEUES : 0);
}

static void note_uses_in(void *ctx, struct broker_vhost *v, struct span name)
{
    (void)name;
    broker_queue_each(v, note_uses, ctx);
}

// RabbitMQ's deprecated features that Warren can permit.
static void deprecated_rows(struct mgmt_rows *out)
{
    static const char *const features[][2] = {
        {"queue_master_locator", "The queue argument x-queue-master-locator"},
        {"transient_nonexcl_queues", "Queues that are neither durable nor exclusive"},
    };
    unsigned uses = 0;
    broker_vhost_each(out->request->mgmt->broker, note_uses_in, &uses);
    const struct config_list *permitted = &out->request->mgmt->config.settings->permitted_features;
    for (size_t i = 0; i < sizeof(features) / sizeof(features[0]); i++) {
        mgmt_rows_add(out,
                      json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "name", features[i][0], "usage",
                                uses >> i & 1 ? "used" : "unused", "deprecation_phase", "denied_by_default",
                                "state",
                                config_list_has(permitted, span_str(features[i][0])) ? "permitted" : "denied",
                                "provided_by", "warren", "desc", features[i][1], "doc_url", ""));
    }
}

static const struct mgmt_listing deprecated_features = {
    .columns = "name deprecation_phase state usage provided_by desc doc_url",
    .defaults = "name deprecation_phase state",
    .rows = deprecated_rows};
static const struct mgmt_listing feature_flags = {
    .columns = "name state stability provided_by desc doc_url", .defaults = "name state", .rows = flag_rows};

static const struct mgmt_op ops[] = {
    {.name = "list_feature_flags",
     .listing = &feature_flags,
     .usage = "[COLUMN...]",
     .help = "Lists the feature flags and whether the cluster has enabled them.",
     .banner = "Listing feature flags ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_deprecated_features",
     .listing = &deprecated_features,
     .usage = "[COLUMN...]",
     .help = "Lists the deprecated features, and whether this node's configuration permits them.",
     .banner = "Listing deprecated features ...",
     .access = MGMT_MANAGEMENT},
    {.name = "enable_feature_flag",
     .run = enable_feature_flag,
     .usage = "FLAG|all [--opt-in] [--experimental]",
     .help = "Checks that a feature flag is enabled. Flags are enabled automatically once every node is "
             "upgraded; this verb exists for upgrade scripts.",
     .banner = "Enabling feature flag \"{0}\" ..."},
};
MGMT_SUBJECT(mgmt_feature_ops, "Nodes", ops);
