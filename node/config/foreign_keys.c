// SPDX-License-Identifier: Apache-2.0
// The keys of RabbitMQ that Warren does not implement.
//
// A key that bears on access, durability or cluster membership stops the start, unless its value asks for
// what Warren does anyway. Any other gets a warning. A key that has a row in a keys_*.c table is never looked
// up here. In families that Warren implements in part, the keys are spelt out so that typos are caught.
// A client protocol has the keys under its prefix in its own folder.
#include "node/config/key.h"

static const char erlang[] = FOREIGN_ERLANG;
static const char plugin[] = "Warren does not have that plugin or protocol";
static const char removed[] = "RabbitMQ 4.3 no longer uses it either";
static const char logging[] = "Warren logs to the console and to one file, in a fixed format";
static const char rotation[] = "Warren rotates its one log file by size only; logrotate can do the rest";
static const char discovery[] = "peer discovery waits for its peers and needs no locks, registration or API";
static const char http_tuning[] = "the HTTP server does not have that option";
static const char tls_fixed[] = "Warren never renegotiates, resumes no sessions, and logs every TLS failure";
static const char inline_key[] = "keys and certificates must be given as PEM files";
static const char old_listener[] = "management.tcp.* or management.ssl.* says the same, and counts";

#define IGNORED FOREIGN_IGNORED
#define IGNORED_UNLESS FOREIGN_IGNORED_UNLESS
#define REFUSED FOREIGN_REFUSED
#define REFUSED_UNLESS FOREIGN_REFUSED_UNLESS

#define LOG_OUTPUTS "log.console|file|exchange|syslog."
#define LOG_CATEGORIES "log.connection|channel|mirroring|queue|federation|upgrade|user|ra|default."
#define TLS_TUNING                                                                                           \
    "honor_ecc_order|reuse_sessions|secure_renegotiate|client_renegotiation|log_alert|log_level|"            \
    "bypass_pem_cache"
#define HTTP_TUNING                                                                                          \
    "backlog|compress|idle_timeout|inactivity_timeout|request_timeout|shutdown_timeout|"                     \
    "max_keepalive"

const struct foreign_key foreign_websocket_keys[] = {
    REFUSED_UNLESS("allow_origins", "none", "each origin is set with allow_origins.NAME"),
    REFUSED("port", "the port is set with tcp.port"),
    REFUSED("ssl.listener", "the TLS listener is set with ssl.port and ssl.ip"),
    REFUSED("ssl.cert|dh|psk_identity", inline_key),
    REFUSED("ssl.key.*", inline_key),
    REFUSED_UNLESS("ssl.crl_check", "false", "Warren reads revocation lists from ssl.crlfile"),
    IGNORED("ssl." TLS_TUNING, tls_fixed),
    IGNORED("cowboy_opts|hsts.*", http_tuning),
    IGNORED("tcp|ssl.backlog", http_tuning),
    IGNORED("num_acceptors.tcp|ssl", erlang),
    IGNORED("use_file_handle_cache", erlang),
    {.name = NULL},
};

const struct foreign_key foreign_keys[] = {
    // Access
    REFUSED_UNLESS("auth_cache.cache_module",
                   "rabbit_auth_cache_ets|rabbit_auth_cache_dict|rabbit_auth_cache_ets_segmented|"
                   "rabbit_auth_cache_ets_segmented_stateless",
                   "Warren's cache replaces RabbitMQ's own modules, and no other can be loaded"),
    REFUSED_UNLESS("definitions.import_backend",
                   "local_filesystem|local|rabbit_definitions_import_local_filesystem|"
                   "rabbitmq_definitions_import_local_filesystem",
                   "Warren imports definitions from local files only"),
    REFUSED("definitions.https.url", "Warren imports definitions from local files only"),
    IGNORED("definitions.tls|hashing.**", "Warren imports definitions from local files only"),
    REFUSED_UNLESS("queue_types.classic|quorum|stream.enabled", "true", "queue types cannot be turned off"),
    REFUSED_UNLESS("exchange_types.local_random.enabled", "true", "exchange types cannot be turned off"),
    IGNORED("runtime_parameters.limits.*", "Warren has no such limit for the whole cluster"),
    REFUSED_UNLESS("management.restrictions.*.disabled", "false", "the HTTP API has no such restriction"),

    // TLS
    REFUSED("trust_store.**", "Warren trusts client certificates by their authority only"),
    REFUSED_UNLESS(
        "amqp_client|amqp10_client.ssl_options.cacertfile",
        "/etc/ssl/certs/ca-certificates.crt|/etc/pki/tls/certs/ca-bundle.crt",
        "a shovel or federation link trusts the system's authorities unless its URI has cacertfile"),
    REFUSED("amqp_client|amqp10_client.ssl_options.cacerts.*", inline_key),
    REFUSED_UNLESS("amqp_client|amqp10_client.ssl_options.crl_check", "false",
                   "shovels and federation links read no revocation lists"),
    REFUSED_UNLESS("ssl_options.crl_check", "false",
                   "Warren reads revocation lists from ssl_options.crlfile"),
    REFUSED("ssl_options.crl_sources.**", "Warren reads revocation lists from ssl_options.crlfile"),
    REFUSED("ssl_options.cert|dh|psk_identity", inline_key),
    REFUSED("ssl_options.key.*", inline_key),
    IGNORED("ssl_options." TLS_TUNING, tls_fixed),
    IGNORED("management|prometheus.ssl." TLS_TUNING, tls_fixed),
    IGNORED_UNLESS("ssl_allow_poodle_attack", "false", "Warren never offers SSL 3"),
    IGNORED_UNLESS("ssl_options|tcp_listen_options", "none", "it takes no other value than none"),
    REFUSED_UNLESS("management.listener.ssl", "true|false", "it must be true or false"),
    REFUSED("management.ssl.cert|dh|psk_identity", inline_key),
    REFUSED("management.ssl.key.*", inline_key),
    REFUSED_UNLESS("management.ssl.crl_check", "false",
                   "Warren reads revocation lists from management.ssl.crlfile"),

    // Durability and membership
    REFUSED_UNLESS("prevent_startup_if_node_was_reset", "false",
                   "a node that lost its data rejoins its cluster as a new member"),
    REFUSED("raft.data_dir", "all data is kept in warren.data_dir; mount or link its subdirectories"),
    IGNORED("cluster_partition_handling", "the side of a partition that has a majority always goes on"),
    IGNORED("cluster_partition_handling.**", "the side of a partition that has a majority always goes on"),
    IGNORED_UNLESS("cluster_formation.node_type", "disc|disk", "every node keeps its data on disk"),
    REFUSED_UNLESS("cluster_formation.node_cleanup.only_log_warning", "true",
                   "Warren never removes a member by itself; use decommission"),
    IGNORED("cluster_formation.node_cleanup.interval", "Warren never removes a member by itself"),
    IGNORED("cluster_formation.internal_lock_retries|lock_retry_limit|lock_retry_timeout|"
            "discovery_retry_limit|discovery_retry_interval",
            discovery),
    IGNORED("cluster_formation.registration|proxy|randomized_startup_delay_range.**", discovery),
    IGNORED("cluster_formation.k8s.host|port|scheme|token_path|cert_path|namespace_path|service_name|"
            "address_type|hostname_suffix",
            discovery),
    IGNORED("cluster_formation.k8s.tls.*", discovery),
    IGNORED("cluster_formation.aws|consul|etcd.**", "that peer discovery backend is not selected"),
    IGNORED("distribution.listener.port_range.max", "a node listens on one cluster port"),
    IGNORED("quorum_queue.continuous_membership_reconciliation.auto_remove",
            "replicas on forgotten nodes are always removed"),
    IGNORED("quorum_queue.compute_checksums|wal_compute_checksums|segment_compute_checksums",
            "Warren always computes checksums"),

    // Logging
    IGNORED_UNLESS("log.exchange|journald|syslog", "false", logging),
    IGNORED_UNLESS("log.console.use_colors", "false|off", logging),
    IGNORED("log.exchange|journald|syslog.**", logging),
    IGNORED("log.console.color_esc_seqs.*", logging),
    IGNORED("log.summarize_process_state|error_logger_format_depth", erlang),
    IGNORED(LOG_OUTPUTS "formatter.**", logging),
    IGNORED("log.file.rotation.date|compress", rotation),
    IGNORED(LOG_CATEGORIES "level|file", "Warren has no log categories"),
    IGNORED(LOG_CATEGORIES "rotation.date|compress|size|count", rotation),

    // HTTP
    IGNORED("management|prometheus.tcp|ssl." HTTP_TUNING, http_tuning),
    IGNORED("management.listener.server.*", http_tuning),
    IGNORED("management.listener.port|ip|ssl_opts", old_listener),
    IGNORED("management.listener.ssl_opts.**", old_listener),
    IGNORED("management.cors|csp|hsts|http|definitions|sample_retention_policies.**", http_tuning),
    IGNORED("management.http_log_dir|credential_encryption_secret|disable_stats|"
            "enable_queue_totals|rates_mode|require_auth_for_api_reference",
            http_tuning),
    IGNORED("management.credentials_encryption_secret", http_tuning),
    IGNORED("http_dispatch.access_log_dir", http_tuning),
    IGNORED("management_agent.disable_metrics_collector|filter_aggregated_queue_metrics_pattern",
            "Warren has no separate metrics collector"),

    // Features that Warren does not have
    IGNORED("shovel.local.max_credit", "a local shovel is bounded by its prefetch count"),
    IGNORED_UNLESS("shovel.operating_mode", "standard", "Warren has one way of running shovels"),
    IGNORED("federation.**", "a federation link has a fixed time to stop"),
    IGNORED_UNLESS("amqp1_0.convert_amqp091_headers_to_app_props|convert_app_props_to_amqp091_headers",
                   "true", "headers and application properties are always converted into each other"),
    IGNORED_UNLESS("amqp1_0.protocol_strict_mode", "false", "AMQP 1.0 has no strict mode"),
    IGNORED("sole_connection.tick_interval|leader_wait_retry_timeout|default_timeout",
            "Warren does not limit a container id to one connection"),
    IGNORED("aws.**", plugin),
    IGNORED("tracing.username|password", "a trace reads its messages inside the node, and needs no login"),
    IGNORED("amqp_client|amqp10_client|message_interceptors|channel_interceptor.**", plugin),
    IGNORED("product.name|version", "Warren's product name and banner are fixed"),
    IGNORED("motd_file", "Warren's product name and banner are fixed"),
    IGNORED_UNLESS("reverse_dns_lookups", "false", "Warren shows clients by their numeric address"),
    IGNORED("listeners.startup_delay", "listeners open as soon as the node is ready"),
    IGNORED("net_ticktime|cluster_keepalive_interval", "Warren's failure detector has fixed timing"),

    // Erlang and RabbitMQ's internals
    IGNORED("num_acceptors|socket_writer|erlang|sysmon_handler|credentials_obfuscation|raft|metadata_store|"
            "classic_queue.**",
            erlang),
    IGNORED(FOREIGN_TCP_OPTIONS, erlang),
    IGNORED("tcp_listen_options.linger.on|timeout", erlang),
    IGNORED("management.delegate_count|db_cache_multiplier", erlang),
    IGNORED(
        "quorum_queue.commands_soft_limit|max_append_entries_rpc_batch_size|compress_mem_tables|"
        "segment_max_size_bytes|segment_max_entries|wal_max_size_bytes|wal_max_entries|wal_max_batch_size|"
        "snapshot_chunk_size",
        erlang),
    IGNORED("default_worker_pool_size|delegate_count|hipe_compile|background_gc_enabled|"
            "background_gc_target_interval|collect_statistics|collect_statistics_interval|"
            "memory_monitor_interval|vm_memory_calculation_strategy|message_store_shutdown_timeout|"
            "queue_index_embed_msgs_below|vhost_restart_strategy|channel_operation_timeout",
            erlang),
    IGNORED("vm_memory_high_watermark_paging_ratio|mirroring_sync_batch_size|mirroring_sync_max_throughput|"
            "mnesia_table_loading_retry_timeout|mnesia_table_loading_retry_limit|statistics_interval|"
            "lazy_queue_explicit_gc_run_operation_threshold|queue_index_max_journal_entries|"
            "msg_store_file_size_limit|msg_store_credit_disc_bound|msg_store_io_batch_size|"
            "credit_flow_default_credit|trace_vhosts|mirroring_flow_control",
            removed),
    IGNORED("feature_flags|message_store.**", removed),
    IGNORED("default_consumer_prefetch",
            "it is a setting of advanced.config; set warren.default_prefetch.count"),
    {.name = NULL},
};
