// SPDX-License-Identifier: Apache-2.0
// The keys for logging, the HTTP API and Prometheus.
#include "node/config/loader.h"
#include <stdlib.h>

#define CONFIG_OWNER struct node_config

// In the order of enum log_level. The loader maps the last three to LOG_CRITICAL and LOG_NONE.
static const char levels[] = "debug|info|notice|warning|error|critical|alert|emergency|none";

const struct config_key config_log_keys[] = {
    {"default.level", KEY_INDEX(log.default_level, levels), "info", "The lowest level that is logged."},
    {"console", KEY_BOOL(log.is_console_on), "true", "Logs to the console."},
    {"console.stdio", KEY_CHOICE(log.console_stdio, "stderr|stdout"), "stderr",
     "Whether the console is standard error or standard output."},
    {"console.level", KEY_INDEX(log.console_level, levels), NULL, "The lowest level on the console."},
    {"console.formatter", KEY_CHOICE(log.console_formatter, "plaintext|json"), "plaintext",
     "The format on the console."},
    {"file", KEY_TEXT(log.file), NULL,
     "The log file, or `false`. If `log.dir` is set or the console is off, the default is the node name and "
     "`.log`. SIGHUP reopens it."},
    {"dir", KEY_TEXT(log.dir), NULL, "The directory of the log file. The default is `/var/log/warren`."},
    {"file.level", KEY_INDEX(log.file_level, levels), NULL,
     "The lowest level in the file, or on the console if there is no file."},
    {"file.rotation.size", KEY_U64(log.rotation_bytes, 0, INT64_MAX), "0",
     "The size at which the file is rotated. 0 turns rotation off."},
    {"file.rotation.count", KEY_U32(log.rotation_count, 0, 10000), "5", "How many rotated files are kept."},
    {"file.formatter", KEY_CHOICE(log.file_formatter, "plaintext|json"), "plaintext",
     "The format in the file."},
    KEY_END,
};

static bool set_prometheus_listener(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    if (strcmp(value, "none") == 0) {
        return true;
    }
    char *address = value_address(c, value);
    if (!address) {
        return false;
    }
    const char *colon = strrchr(address, ':');
    const int brackets = address[0] == '[';
    c->prometheus.port = (uint32_t)strtoul(colon + 1, NULL, 10);
    c->prometheus.ip = config_text(c, "%.*s", (int)(colon - address) - 2 * brackets, address + brackets);
    return true;
}

static bool set_queue_filter(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    c->prometheus_queue_filter = config_text(c, "%s", value);
    return true;  // broker_rules_check looks at the pattern, as at those of other keys.
}

const struct config_key config_operator_keys[] = {
    {"prometheus.tcp.listener", KEY_CALL(set_prometheus_listener, "address:port or none"), NULL,
     "The plain Prometheus listener, in one key.", KEY_PER_NODE},
    {"management.disable_basic_auth", KEY_BOOL(is_basic_auth_disabled), "false",
     "The HTTP API and the console take bearer tokens only."},
    {"management.path_prefix", KEY_TEXT(management_path_prefix), NULL,
     "A path to put before all routes of the HTTP API and the console."},
    {"management.http.max_body_size", KEY_U64(http_body_max_bytes, 1, INT32_MAX), "20000000",
     "The largest request body that the HTTP API takes, in bytes."},
    {"management.polling_consumer.max_messages", KEY_CAPPED(get_messages_max, 1, 10000), "10000",
     "The most messages that one request takes from a queue."},
    {"management.polling_consumer.max_payload_bytes", KEY_LIMIT(get_payload_bytes_max, 1), "infinity",
     "It takes no further message once the returned payloads have this size, or the answer has 32 MiB."},
    {"management.cors.allow_origins.*", KEY_LIST(http_allowed_origins, NULL), NULL,
     "An origin whose pages may use the HTTP API, or `*`."},
    {"management.tcp.max_connections", KEY_LIMIT(management.connections_max, 0), "infinity",
     "The most connections on the plain port of the HTTP API. An idle one gives way to a new one.",
     KEY_PER_NODE},
    {"management.ssl.max_connections", KEY_LIMIT(management.tls_connections_max, 0), "infinity",
     "The same for its TLS port.", KEY_PER_NODE},
    {"management.login_session_timeout", KEY_LIMIT(browsers.session_minutes, 1), "infinity",
     "The console logs a user out so many minutes after the login."},
    {"management.csp.policy", KEY_TEXT(browsers.content_policy), NULL,
     "A `Content-Security-Policy` that browsers enforce together with Warren's own."},
    {"management.hsts.policy", KEY_TEXT(browsers.transport_security), NULL,
     "The header `Strict-Transport-Security`."},
    {"management.headers.content_type_options", KEY_TEXT(browsers.content_type_options), "nosniff",
     "The header `X-Content-Type-Options`."},
    {"management.headers.frame_options", KEY_TEXT(browsers.frame_options), NULL,
     "The header `X-Frame-Options`. Warren's own policy forbids frames in any case."},
    {"management.headers.referrer_policy", KEY_TEXT(browsers.referrer_policy), NULL,
     "The header `Referrer-Policy`."},
    {"management.headers.xss_protection", KEY_TEXT(browsers.xss_protection), NULL,
     "The header `X-XSS-Protection`."},
    {"prometheus.tcp.max_connections", KEY_LIMIT(prometheus.connections_max, 0), "infinity",
     "The most connections on the plain Prometheus port.", KEY_PER_NODE},
    {"prometheus.ssl.max_connections", KEY_LIMIT(prometheus.tls_connections_max, 0), "infinity",
     "The same for its TLS port.", KEY_PER_NODE},
    {"prometheus.path", KEY_TEXT(prometheus_path), "/metrics", "The path of the metrics."},
    {"prometheus.return_per_object_metrics", KEY_BOOL(is_prometheus_per_object), "false",
     "Returns one series per queue and connection instead of totals."},
    {"prometheus.filter_aggregated_queue_metrics_pattern", KEY_CALL(set_queue_filter, "a regular expression"),
     NULL, "Queues whose names match are left out of the totals of messages and consumers."},
    {"prometheus.authentication.enabled", KEY_BOOL(is_prometheus_authenticated), "false",
     "Requires a user with the monitoring tag."},
    {"warren.doctor.window", KEY_U32(doctor.window_ms, 1, 3600000), "60000",
     "How long a consumer may be stuck or a backlog may last before doctor reports it, in ms."},
    {"warren.doctor.backlog", KEY_U32(doctor.backlog, 1, INT32_MAX), "1000",
     "The number of waiting messages that doctor takes for a backlog."},
    {"warren.doctor.interval", KEY_U32(doctor.interval_ms, 0, INT32_MAX), "60000",
     "The age, in ms, at which a scrape has doctor's metrics renewed. 0 turns these metrics off."},
    KEY_END,
};
