// SPDX-License-Identifier: Apache-2.0
// The keys for the node, its cluster, and its memory and disk.
#include "node/config/loader.h"
#include <stdlib.h>

#define CONFIG_OWNER struct node_config

const struct config_key config_node_keys[] = {
    {"nodename", KEY_TEXT(node_name), NULL,
     "The node's name, NAME@HOST. The default is the name that its data or the list of peers has for this "
     "host, or else `warren@` and the short host name. In the image `drop-in`, that is `rabbit@`."},
    {"warren.data_dir", KEY_TEXT(data_dir), NULL,
     "The data directory. The default is `/var/lib/warren/` and the node name."},
    {"warren.control_socket", KEY_TEXT(control_socket), NULL,
     "The Unix socket for warrenctl. The default is `control.sock` in the data directory."},
    {"warren.pid_file", KEY_TEXT(pid_file), NULL,
     "A file that holds the process id while the node runs, for `warrenctl wait` and `stop`. In the "
     "images, the default is `/var/lib/rabbitmq/mnesia/rabbit@HOST.pid`."},
    {"warren.enabled_plugins_file", KEY_TEXT(enabled_plugins_file), NULL,
     "A list of plugins to enable, in RabbitMQ's format. The default is `enabled_plugins` beside the main "
     "configuration file."},
    {"warren.enabled_plugins", KEY_TEXT(enabled_plugins), NULL,
     "Further plugins to enable, separated by commas."},
    {"warren.exact_plugins", KEY_BOOL(has_exact_plugins), "false",
     "Runs only the plugins that are enabled by name, and has `rabbitmq-plugins` change their file, as in "
     "RabbitMQ. Under RabbitMQ's cluster operator the default is `true`."},
    {"warren.workers", KEY_U32(workers, 0, 16), "0",
     "The number of worker threads. 0 means one less than the usable cores, but at most one for each "
     "150 MiB of the memory watermark, and at least one."},
    KEY_END,
};

static bool set_peer(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return config_peer_named(c, value) != NULL;
}

static bool set_peer_address(struct node_config *c, const char *rest, const char *value)
{
    struct config_peer *p = config_peer_named(c, rest);
    const char *address = strchr(value, ':') ? value : config_text(c, "0.0.0.0:%s", value);
    return p && (p->address = value_address(c, address)) != NULL;
}

static bool set_given_up_disk(struct node_config *c, const char *rest, const char *value)
{
    enum { DIGITS = 16 };
    (void)rest;
    const bool is_disk = strlen(value) == DIGITS && strspn(value, "0123456789abcdefABCDEF") == DIGITS;
    const bool is_any = strcmp(value, "any") == 0;
    c->given_up_disk = is_disk ? strtoull(value, NULL, 16) : is_any ? UINT64_MAX : 0;
    return is_disk || is_any || strcmp(value, "none") == 0;
}

static bool set_cluster_listener(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return (c->cluster_address = value_address(c, value)) != NULL;
}

static bool set_cluster_port(struct node_config *c, const char *rest, const char *value)
{
    uint64_t port;
    if (strchr(value, ':')) {
        return set_cluster_listener(c, rest, value);
    }
    if (!size_parse(value, &port) || port == 0 || port > UINT16_MAX) {
        return false;
    }
    c->cluster_port = (uint32_t)port;
    return true;
}

static bool set_backend(struct node_config *c, const char *rest, const char *value)
{
    static const char *const spellings[][2] = {
        {"classic_config", "classic_config|classic|config|rabbit_peer_discovery_classic_config"},
        {"dns", "dns|rabbit_peer_discovery_dns"},
        {"k8s", "k8s|kubernetes|rabbit_peer_discovery_k8s"},
    };
    (void)rest;
    for (size_t i = 0; i < sizeof(spellings) / sizeof(spellings[0]); i++) {
        if (choice_index(span_str(spellings[i][1]), span_str(value)) >= 0) {
            c->discovery.backend = config_text(c, "%s", spellings[i][0]);
            return true;
        }
    }
    return false;
}

static bool add_tag(struct node_config *c, struct config_list *tags, const char *name, const char *value)
{
    config_list_add(c, tags, config_text(c, "%s", name));
    config_list_add(c, tags, config_text(c, "%s", value));
    return true;
}

static bool add_cluster_tag(struct node_config *c, const char *rest, const char *value)
{
    return add_tag(c, &c->cluster_tags, rest, value);
}

static bool add_node_tag(struct node_config *c, const char *rest, const char *value)
{
    return add_tag(c, &c->node_tags, rest, value);
}

const struct config_key config_cluster_keys[] = {
    {"cluster_name", KEY_TEXT(cluster_name), NULL,
     "The name shown to clients. The default is the node name."},
    {"cluster_tags.*", KEY_CALL(add_cluster_tag, "text"), NULL,
     "A label of the cluster, shown by `cluster_status` and the HTTP API. Set it alike on all nodes."},
    {"node_tags.*", KEY_CALL(add_node_tag, "text"), NULL,
     "A label of the node, shown by `status` and the HTTP API.", KEY_PER_NODE},
    {"quorum_queue.member_placement_tag", KEY_TEXT(placement_tag), NULL,
     "The NAME of the node tag that gives `warren.zone` its value."},
    {"warren.zone", KEY_TEXT(zone), NULL,
     "The node's rack or availability zone. Replicas are spread over the zones.", KEY_PER_NODE},
    {"warren.replica_copies_max", KEY_U32(replica_copies_max, 1, 1024), "16",
     "How many new replicas a node is filled with at once during a repair. Set it alike on all nodes."},
    {"warren.cluster_secret", KEY_SECRET(cluster_secret), NULL,
     "The secret that all nodes of a cluster share."},
    {"warren.cluster_secret_file", KEY_FILE(cluster_secret_file), NULL,
     "A file whose first line is the cluster secret. Blanks around it and a byte order mark are ignored."},
    {"warren.cluster_secret_accepted", KEY_SECRET(cluster_secret_accepted), NULL,
     "A second secret that also counts, so that the secret can be changed one node at a time."},
    {"warren.cluster_secret_accepted_file", KEY_FILE(cluster_secret_accepted_file), NULL,
     "A file whose first line is that second secret."},
    {"warren.give_up_lost_disk",
     KEY_CALL(set_given_up_disk, "none, any, or the 16 hexadecimal digits of a disk"), "none",
     "Lets this node replace its member with an empty data directory, although the lost disk had the only "
     "copy of durable queues. The waiting node's log names that disk. With `any`, a volume that is not "
     "mounted loses those queues' messages too.",
     KEY_PER_NODE},
    {"warren.cluster.listener", KEY_CALL(set_cluster_listener, "a port or address:port"), NULL,
     "Where the node listens for other nodes. The default is port 25672 on all addresses.", KEY_PER_NODE},
    {"warren.cluster.advertised_address", KEY_TEXT(advertised_address), NULL,
     "The host:port that other nodes dial. The default is the host of the node name and the cluster port.",
     KEY_PER_NODE},
    {"warren.peer_address.**", KEY_CALL(set_peer_address, "host:port"), NULL,
     "The address of the node NAME@HOST, if it is not HOST and the cluster port. It also lists the node.",
     KEY_PER_NODE},
    {"distribution.listener.interface", KEY_TEXT(cluster_interface), NULL,
     "The address on which the node listens for other nodes.", KEY_PER_NODE},
    {"distribution.listener.port_range.min", KEY_CALL(set_cluster_port, "a port"), NULL,
     "The cluster port of this node and, unless their addresses are given, of its peers.", KEY_PER_NODE},
    {"cluster_formation.peer_discovery_backend", KEY_CALL(set_backend, "classic_config, dns or k8s"),
     "classic_config", "How a node without data finds its peers."},
    {"cluster_formation.classic_config.nodes.**", KEY_CALL(set_peer, "NAME@HOST, of 16 nodes at most"), NULL,
     "One node of the cluster. Every node needs the same list.", KEY_PER_NODE},
    {"cluster_formation.dns.hostname", KEY_TEXT(discovery.dns_hostname), NULL,
     "The name whose A and AAAA records list the nodes."},
    {"cluster_formation.k8s.ordinal_start", KEY_U32(discovery.ordinal_start, 0, INT32_MAX), "0",
     "The ordinal of the StatefulSet's first pod."},
    {"cluster_formation.k8s.seed_node", KEY_TEXT(discovery.seed_node), NULL,
     "The node that forms the cluster, in place of the first pod."},
    {"cluster_formation.target_cluster_size_hint", KEY_U32(discovery.size_hint, 0, CONFIG_PEERS_MAX), "0",
     "With DNS or Kubernetes discovery, how many nodes must be present before a new cluster forms. "
     "Above 16, the limit of a cluster, it gives a warning.",
     KEY_PER_NODE},
    KEY_END,
};

// cluster_tls_uses_secret reads the setting itself.
static bool check_cluster_tls_auth(struct node_config *c, const char *rest, const char *value)
{
    (void)c;
    (void)rest;
    return choice_index(span_str("certificate|secret"), span_str(value)) >= 0;
}

const struct config_key config_cluster_tls_keys[] = {
    {"auth", KEY_CALL(check_cluster_tls_auth, "certificate or secret"), NULL,
     "What authenticates TLS between nodes. The default is `certificate`. With `secret` it is the cluster "
     "secret, which needs at least 32 characters."},
    {"mode", KEY_INDEX(cluster_tls_mode, "off|accept|prefer|require"), NULL,
     "Whether links between nodes use TLS. The default is `require` if a certificate is set or `auth` is "
     "`secret`, else `off`."},
    {"certfile", KEY_FILE(cluster_tls.certfile), NULL,
     "The node's certificate chain. It must be valid for the host of the node name."},
    {"keyfile", KEY_FILE(cluster_tls.keyfile), NULL, "The node's private key."},
    {"password", KEY_SECRET(cluster_tls.password), NULL, "The password of the private key.", KEY_PER_NODE},
    {"cacertfile", KEY_FILE(cluster_tls.cacertfile), NULL, "The authorities that sign node certificates."},
    {"crlfile", KEY_FILE(cluster_tls.crlfile), NULL, "Revocation lists for node certificates."},
    KEY_END,
};

// Where both an absolute and a relative limit are given, the absolute one counts, as in RabbitMQ.
static bool set_flood_delay(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    uint64_t percent = 0;
    if (strcmp(value, "off") != 0 && (!size_parse(value, &percent) || percent < 120 || percent > 1000)) {
        return false;
    }
    c->flood_delay_percent = (uint32_t)percent;
    return true;
}

static bool set_absolute(struct alarm_limit *limit, bool *has_absolute, const char *value)
{
    *has_absolute = true;
    limit->is_relative = false;
    return size_parse(value, &limit->bytes);
}

static bool set_relative(struct alarm_limit *limit, bool has_absolute, const char *value, double max)
{
    limit->is_relative = !has_absolute;
    return share_parse(value, &limit->share) && limit->share >= 0 && limit->share <= max;
}

static bool set_disk_absolute(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return set_absolute(&c->alarm_limits.disk_free, &c->has_absolute_disk, value);
}

static bool set_disk_relative(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return set_relative(&c->alarm_limits.disk_free, c->has_absolute_disk, value, 1e6);
}

static bool set_memory_absolute(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return set_absolute(&c->alarm_limits.memory, &c->has_absolute_memory, value);
}

static bool set_memory_relative(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return set_relative(&c->alarm_limits.memory, c->has_absolute_memory, value, 1);
}

static bool set_total_memory(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    return size_parse(value, &c->total_memory) && c->total_memory > 0;
}

static const char a_size[] = "a size such as 500MB or 2GiB";

const struct config_key config_resource_keys[] = {
    {"vm_memory_high_watermark.relative", KEY_CALL(set_memory_relative, "a number from 0 to 1"), "0.6",
     "The fraction of the available memory above which publishers are blocked."},
    {"vm_memory_high_watermark.absolute", KEY_CALL(set_memory_absolute, a_size), NULL,
     "The same as a size. It overrides the relative limit."},
    {"total_memory_available_override_value", KEY_CALL(set_total_memory, a_size), NULL,
     "The available memory. The default is the host's memory or the cgroup's limit, whichever is less."},
    {"disk_free_limit.absolute", KEY_CALL(set_disk_absolute, a_size), NULL,
     "The free disk space below which publishers are blocked. The default is 50MB, or a quarter of a "
     "volume of less than 200MB."},
    {"disk_free_limit.relative", KEY_CALL(set_disk_relative, "a number such as 1.5"), NULL,
     "The same as a multiple of the available memory. The absolute limit overrides it."},
    {"warren.memtable_bytes", KEY_U64(memtable_bytes, 4 << 20, 1ULL << 36), "32MiB",
     "The memory for message bodies. Beyond it they are read from disk. The default is at most a sixteenth "
     "of the available memory, and less on a volume of under 256MiB."},
    {"warren.flood_delay_percent", KEY_CALL(set_flood_delay, "a number from 120 to 1000, or off"), "165",
     "Beside an active quiet queue, a flooded queue that this node leads slows down until its commits take "
     "this percentage of their unloaded time. A higher value favours the flood, and `off` never slows it."},
    {"warren.step_back_when_slow", KEY_BOOL(steps_back_when_slow), "true",
     "Whether this node gives up its leaderships while it is far slower than its peers. With `false` it does "
     "so only for a disk that has stalled."},
    {"warren.hung_worker_timeout", KEY_LIMIT(hung_worker_timeout_ms, 5000), "30000",
     "How long a worker thread may hang, in ms, before the node exits with status 70 so that its supervisor "
     "restarts it. With `infinity` the node keeps running."},
    {"warren.stream_scrub_rate", KEY_U64(stream_scrub_rate, 0, 1ULL << 32), "4MiB",
     "The bytes of streams that a node verifies each second in the background. 0 turns that off."},
    {"warren.wal_file_bytes", KEY_U64(wal_file_bytes, 1 << 20, 1ULL << 31), "64MiB",
     "The size of one file of the write-ahead log, which also sizes the reserves for a full disk. Unless it "
     "is "
     "set, files grow with use from 1MiB to this default, or to a sixteenth of the volume."},
    {"warren.wal_align", KEY_U32(wal_align, 8, 4096), "4096",
     "The alignment of batches in the write-ahead log, in bytes."},
    KEY_END,
};
