// SPDX-License-Identifier: Apache-2.0
// Such a node does not say whether a plugin was enabled by name or runs by default. Its files do, but they
// can only be read on its own host. So the warning about another host has a condition.
#include "node/tools/ctl/closing_ports.h"
#include "node/base/escape.h"
#include "node/config/node_name.h"
#include "node/config/tls_defaults.h"
#include "node/mgmt/fields.h"
#include "node/plugin/plugin_file.h"
#include "node/tools/ctl/local_verbs.h"
#include <stdio.h>
#include <stdlib.h>

#define METRICS_PLUGIN "rabbitmq_prometheus"

enum { SETTING_KEY, SETTING_VALUE, SETTING_ORIGIN };  // The columns of `environment`.

static json_t *ask(struct target *t, const char *node, const char *verb)
{
    json_t *request = local_request(t->command, verb);
    json_object_update_new(request, json_pack("{s:[], s:{}, s:s}", "args", "options", "member", node));
    json_t *answer = target_ask(t, request, command_timeout_ms(t->command));
    json_decref(request);
    return answer;
}

static const char *cell(json_t *settings, size_t row, size_t column)
{
    const char *text = json_string_value(json_array_get(json_array_get(settings, row), column));
    return text ? text : "";
}

// The value of the first key with this prefix that the operator has set, or NULL.
static const char *configured(json_t *settings, const char *prefix)
{
    for (size_t i = 0; i < json_array_size(settings); i++) {
        if (span_starts_with(span_str(cell(settings, i, SETTING_KEY)), prefix) &&
            strcmp(cell(settings, i, SETTING_ORIGIN), "default") != 0) {
            return cell(settings, i, SETTING_VALUE);
        }
    }
    return NULL;
}

// The key that has this plain port by default, or NULL.
static const char *default_key_of(json_t *settings, uint32_t port)
{
    for (size_t i = 0; i < json_array_size(settings); i++) {
        const char *key = cell(settings, i, SETTING_KEY);
        if ((strstr(key, ".tcp.port") || strstr(key, ".listeners.tcp.default")) &&
            strcmp(cell(settings, i, SETTING_ORIGIN), "default") == 0 &&
            strtoul(cell(settings, i, SETTING_VALUE), NULL, 10) == port) {
            return key;
        }
    }
    return NULL;
}

static bool is_named_in_files(struct target *t, const char *node)
{
    json_t *answer = ask(t, node, "directories");
    static const char *const keys[] = {"enabled_plugins_file", "plugin_changes_file"};
    struct plugin_file files = {0};
    struct buf why = {0};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        // A file that cannot be read names nothing, so the warning stands.
        (void)!plugin_file_read(text_at(json_object_get(answer, "object"), keys[i]), &files, &why);
    }
    const bool is_named = plugins_with_needs(files.choice.enabled) & plugin_named(span_str(METRICS_PLUGIN));
    plugin_file_deinit(&files);
    buf_deinit(&why);
    json_decref(answer);
    return is_named;
}

static void warn_of_metrics(struct target *t, const char *node, json_t *settings, uint32_t port)
{
    const char *listed = configured(settings, "warren.enabled_plugins");
    if (configured(settings, "prometheus.") || (listed && strstr(listed, METRICS_PLUGIN)) ||
        (node_name_is_on_this_host(node) && is_named_in_files(t, node))) {
        return;
    }
    fprintf(stderr,
            "Warning: the upgrade closes the Prometheus port %u of %s to other hosts, unless " METRICS_PLUGIN
            " was enabled by name. To keep it open: warrenctl -n %s enable " METRICS_PLUGIN "\n",
            port, escape_name(span_str(node)).text, escape_name(span_str(node)).text);
}

void closing_ports_warn(struct target *t, const char *node, const char *version)
{
    if (strverscmp(version, "0.9.0") >= 0) {
        return;
    }
    json_t *environment = ask(t, node, "environment"), *settings = json_object_get(environment, "rows");
    json_t *status = ask(t, node, "status");
    json_t *listeners = json_object_get(json_object_get(status, "object"), "listeners");
    const char *plain = configured(settings, "listeners.tcp");
    const bool has_only_tls = plain && strcmp(plain, "none") == 0 && configured(settings, "listeners.ssl.");
    for (size_t i = 0; i < json_array_size(listeners); i++) {
        json_t *l = json_array_get(listeners, i);
        const uint32_t port = (uint32_t)number_or(l, "port", 0);
        const char *key = default_key_of(settings, port);
        if (!key || strcmp(text_at(l, "interface"), "[::]") != 0) {
            continue;
        }
        if (has_only_tls) {
            fprintf(
                stderr,
                "Warning: the upgrade closes the plain port %u of %s, which then has only %u with TLS. To "
                "keep it open, set %s = %u\n",
                port, escape_name(span_str(node)).text, tls_defaults_port(port),
                escape_name(span_str(key)).text, port);
        } else if (strcmp(text_at(l, "protocol"), "http/prometheus") == 0) {
            warn_of_metrics(t, node, settings, port);
        }
    }
    json_decref(environment);
    json_decref(status);
}
