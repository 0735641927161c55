// SPDX-License-Identifier: Apache-2.0
// Verbs that scripts for RabbitMQ call, about states that Warren never gets into: a vhost that has failed, or
// a mirrored queue. Each gives the answer that RabbitMQ gives when there is nothing to do.
#include "node/mgmt/listing.h"

static void restart_vhost(struct mgmt_request *r)
{
    mgmt_answer(r, json_pack("{s:i, s:s, s:o}", "exit", EXIT_OK, "result", "ok", "message",
                             json_sprintf("Vhost '%s' is already running on node '%s'",
                                          request_option(r, "vhost", "/"), r->mgmt->config.node_name)));
}

static void reconcile_vhosts(struct mgmt_request *r)
{
    mgmt_ok(r, "All virtual hosts are running on every node that is up");
}

static void no_mirroring(struct mgmt_request *r)
{
    mgmt_ok(r, "Cluster reported no policies that enable classic queue mirroring");
}

static void deprecated(struct mgmt_request *r)
{
    mgmt_answer(r, json_pack("{s:i, s:s, s:s}", "exit", EXIT_OK, "result", "ok", "warning",
                             "this verb does nothing, as in RabbitMQ 4.3; no node was changed"));
}

static void no_rows(struct mgmt_rows *out)
{
    (void)out;
}

static const struct mgmt_listing policies = {.columns = "vhost name pattern apply-to definition priority",
                                             .rows = no_rows};
static const struct mgmt_listing interceptors = {.columns = "name applies_to priority", .rows = no_rows};

static const struct mgmt_op ops[] = {
    {.name = "restart_vhost",
     .run = restart_vhost,
     .help = "Succeeds if the vhost exists, since a vhost cannot fail by itself.",
     .banner = "Trying to restart vhost '{vhost}' on node '{node}' ...",
     .flags = MGMT_IN_VHOST},
    {.name = "reconcile_vhosts",
     .run = reconcile_vhosts,
     .help = "Succeeds on any running node, since every node has every vhost."},
    {.name = "check_if_cluster_has_classic_queue_mirroring_policy",
     .run = no_mirroring,
     .help = "Succeeds, since a policy with the keys of mirroring is refused, and an import drops them.",
     .banner = "Checking if cluster has any classic queue mirroring policy ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_policies_with_classic_queue_mirroring",
     .listing = &policies,
     .help = "Lists the policies that mirror queues, of which there are none.",
     .banner = "Listing policies with classic queue mirroring ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_operator_policies_with_classic_queue_mirroring",
     .listing = &policies,
     .help = "Lists the operator policies that mirror queues, of which there are none.",
     .banner = "Listing operator policies with classic queue mirroring ...",
     .access = MGMT_MANAGEMENT},
    {.name = "remove_classic_queue_mirroring_from_policies",
     .run = no_mirroring,
     .help = "Succeeds, since no policy has the keys of mirroring."},
    {.name = "list_channel_interceptors",
     .listing = &interceptors,
     .help = "Lists the channel interceptors of plugins, of which there are none.",
     .banner = "Listing channel interceptors ...",
     .access = MGMT_MONITORING},
    {.name = "rename_cluster_node",
     .run = deprecated,
     .usage = "OLD NEW [NAME...]",
     .help = "Does nothing, as in RabbitMQ 4.3. To rename a node, decommission it and add a new one.",
     .flags = MGMT_BEFORE_READY},
    {.name = "update_cluster_nodes",
     .run = deprecated,
     .usage = "SEED",
     .help = "Does nothing, as in RabbitMQ 4.3.",
     .flags = MGMT_BEFORE_READY},
};
MGMT_SUBJECT(mgmt_old_script_ops, "For old scripts", ops);
