// SPDX-License-Identifier: Apache-2.0
// The text form of status, cluster_status, memory_breakdown and other objects (print.h). Headings and line
// shapes are those of rabbitmqctl, which scripts search for.
#include "node/base/escape.h"
#include "node/base/mem.h"
#include "node/config/node_name.h"
#include "node/mgmt/fields.h"
#include "node/tools/ctl/print.h"
#include <stdlib.h>
#include <strings.h>

// Appends `format`, with each "%" replaced by the member of `object` that the next of `keys` names.
static void put_line(struct buf *out, const char *format, json_t *object, const char *keys)
{
    for (const char *p = format; *p; p++) {
        if (*p != '%') {
            buf_u8(out, (uint8_t)*p);
            continue;
        }
        const size_t n = strcspn(keys, " ");
        print_cell(out, json_object_getn(object, keys, n));
        keys += n + (keys[n] == ' ');
    }
    buf_u8(out, '\n');
}

static void put_heading(struct buf *out, const char *title)
{
    buf_printf(out, "%s%s\n\n", out->len > 0 ? "\n" : "", title);
}

static void put_names(struct buf *out, const char *title, const char *bullet, json_t *names)
{
    put_heading(out, title);
    for (size_t i = 0; i < json_array_size(names); i++) {
        buf_printf(out, "%s", bullet);
        print_cell(out, json_array_get(names, i));
        buf_u8(out, '\n');
    }
    buf_printf(out, "%s", json_array_size(names) > 0 ? "" : "(none)\n");
}

static void put_each(struct buf *out, json_t *array, const char *format, const char *keys)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        put_line(out, format, json_array_get(array, i), keys);
    }
}

static void put_alarms(struct buf *out, json_t *alarms)
{
    for (size_t i = 0; i < json_array_size(alarms); i++) {
        json_t *alarm = json_array_get(alarms, i);
        const char *resource = json_string_value(json_object_get(alarm, "resource"));
        const bool is_memory = resource && strcmp(resource, "memory") == 0;
        put_line(out, is_memory ? "Memory alarm on node %" : "Free disk space alarm on node %", alarm,
                 "node");
    }
    buf_printf(out, "%s", json_array_size(alarms) > 0 ? "" : "(none)\n");
}

static void put_fields(struct buf *out, json_t *object, int depth)
{
    for (void *it = json_object_iter(object); it; it = json_object_iter_next(object, it)) {
        const char *name = json_object_iter_key(it);
        json_t *value = json_object_iter_value(it);
        buf_printf(out, "%*s%s: ", depth * 2, "", escape_name(span_str(name)).text);
        if (depth == 0 && strcmp(name, "alarms") == 0) {
            put_alarms(out, value);
        } else if (json_object_size(value) > 0) {
            buf_u8(out, '\n');
            put_fields(out, value, depth + 1);
        } else {
            print_cell(out, value);
            buf_u8(out, '\n');
        }
    }
}

// ---- Memory ----

static void put_amount(struct buf *out, const struct command *c, json_t *bytes)
{
    const char *unit = command_option(c, "unit") ? command_option(c, "unit") : "gb";
    const char first = (char)(unit[0] | 0x20);
    const double size = first == 'g' ? 1e9 : first == 'm' ? 1e6 : 1;
    buf_printf(out, "%.*f %s", size > 1 ? 4 : 0, json_number_value(bytes) / size,
               escape_name(span_str(unit)).text);
}

struct category {
    const char *name;
    json_t *bytes;
};

static int by_size(const void *a, const void *b)
{
    const struct category *x = a, *y = b;
    const json_int_t p = json_integer_value(x->bytes), q = json_integer_value(y->bytes);
    return p != q ? (p < q) - (p > q) : strcmp(x->name, y->name);
}

// A category is a number of bytes, or an object with one.
static void put_categories(struct buf *out, const struct command *c, json_t *memory)
{
    struct category *all = mem_alloc((json_object_size(memory) + 1) * sizeof(*all));
    size_t count = 0;
    double total = 0;
    for (void *it = json_object_iter(memory); it; it = json_object_iter_next(memory, it)) {
        json_t *value = json_object_iter_value(it);
        json_t *bytes = json_is_object(value) ? json_object_get(value, "bytes") : value;
        if (json_is_integer(bytes)) {
            all[count++] = (struct category){json_object_iter_key(it), bytes};
            total += json_number_value(bytes);
        }
    }
    qsort(all, count, sizeof(*all), by_size);
    for (size_t i = 0; i < count; i++) {
        buf_printf(out, "%s: ", escape_name(span_str(all[i].name)).text);
        put_amount(out, c, all[i].bytes);
        buf_printf(out, " (%.2f%%)\n", total > 0 ? 100 * json_number_value(all[i].bytes) / total : 0);
    }
    free(all);
}

// ---- Status ----

static void put_resources(struct buf *out, const struct command *c, json_t *o)
{
    json_t *memory = json_object_get(o, "memory"),
           *setting = json_object_get(o, "vm_memory_high_watermark_setting");
    put_heading(out, "Memory");
    buf_printf(out, "Total memory used: ");
    put_amount(out, c, json_object_get(json_object_get(memory, "total"), "rss"));
    put_line(out, "\nCalculation strategy: %", o, "vm_memory_calculation_strategy");
    buf_printf(out, "Memory high watermark setting: ");
    if (json_object_get(setting, "relative")) {
        buf_printf(out, "%g of available memory", real_or(setting, "relative", 0));
    } else {
        put_amount(out, c, json_object_get(setting, "absolute"));
    }
    buf_printf(out, ", computed to: ");
    put_amount(out, c, json_object_get(o, "vm_memory_high_watermark_limit"));
    buf_printf(out, "\n\n");
    put_categories(out, c, memory);
    put_heading(out, "Free Disk Space");
    buf_printf(out, "Low free disk space watermark: ");
    put_amount(out, c, json_object_get(o, "disk_free_limit"));
    buf_printf(out, "\nFree disk space: ");
    put_amount(out, c, json_object_get(o, "disk_free"));
    buf_u8(out, '\n');
}

static void put_status(struct buf *out, const struct command *c, json_t *o)
{
    put_heading(out, "Runtime");
    put_line(out, "OS PID: %\nOS: %\nUptime (seconds): %\nIs under maintenance?: %", o,
             "pid os uptime is_under_maintenance");
    put_line(out, "Warren version: %\nRabbitMQ version: %\nNode name: %\nCrypto library: %", o,
             "warren_version rabbitmq_version node crypto_lib_version");
    if (json_string_length(json_object_get(o, "waiting_for")) > 0) {
        put_line(out, "Not serving clients: %", o, "waiting_for");
    }
    if (json_object_get(o, "active_plugins")) {
        put_heading(out, "Plugins");
        put_line(out, "Enabled plugin file: %", o, "enabled_plugin_file");
        put_names(out, "Enabled plugins:", " * ", json_object_get(o, "active_plugins"));
    }
    put_heading(out, "Data directory");
    put_line(out, "Node data directory: %", o, "data_directory");
    put_names(out, "Config files", " * ", json_object_get(o, "config_files"));
    put_names(out, "Log file(s)", " * ", json_object_get(o, "log_files"));
    put_heading(out, "Alarms");
    put_alarms(out, json_object_get(o, "alarms"));
    put_resources(out, c, o);
    put_heading(out, "Totals");
    put_line(out, "Connection count: %\nQueue count: %\nVirtual host count: %", json_object_get(o, "totals"),
             "connection_count queue_count virtual_host_count");
    put_heading(out, "Listeners");
    put_each(out, json_object_get(o, "listeners"), "Interface: %, port: %, protocol: %, purpose: %",
             "interface port protocol purpose");
    if (!c->is_rabbitmq_name) {
        json_t *fields = json_copy(o);  // Scripts for the first release read these lines.
        json_object_set_new(
            fields, "memory",
            json_pack("{s:O*}", "total", json_object_get(json_object_get(o, "memory"), "total")));
        put_heading(out, "All fields");
        put_fields(out, fields, 0);
        json_decref(fields);
    }
}

// Appends one line for each node of an object that maps nodes to values, or to arrays of them.
static void put_by_node(struct buf *out, const char *title, json_t *nodes, const char *format,
                        const char *keys)
{
    put_heading(out, title);
    for (void *it = json_object_iter(nodes); it; it = json_object_iter_next(nodes, it)) {
        json_t *value = json_object_iter_value(it);
        for (size_t i = 0; i < (json_is_array(value) ? json_array_size(value) : 1); i++) {
            json_t *line = json_pack("{s:s, s:O}", "node", json_object_iter_key(it), "value", value);
            json_object_update(line, json_is_array(value) ? json_array_get(value, i) : value);
            put_line(out, format, line, keys);
            json_decref(line);
        }
    }
}

static void put_impaired_links(struct buf *out, json_t *links)
{
    if (json_array_size(links) > 0) {
        put_heading(out, "Impaired Links");
    }
    for (size_t i = 0; i < json_array_size(links); i++) {
        json_t *link = json_array_get(links, i);
        if (json_is_string(json_object_get(link, "via"))) {
            put_line(out, "From % to %: bridged by % (%)", link, "node peer via detail");
        } else {
            put_line(out, "From % to %: broken (%)", link, "node peer detail");
        }
    }
}

static bool has_name(json_t *names, const char *name)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *listed = json_string_value(json_array_get(names, i));
        if (listed && strcmp(listed, name) == 0) {
            return true;
        }
    }
    return false;
}

// Start scripts reset their node unless this output has rabbit@HOST of the node that it is to join. The line
// comes before the running nodes, so that a script that reads from there on is not misled.
static void put_other_names(struct buf *out, json_t *members)
{
    bool is_first = true;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const char *name = json_string_value(json_array_get(members, i));
        struct node_name other;
        if (name && span_starts_with(span_str(name), "warren@") && node_name_other_form(name, &other) &&
            !has_name(members, other.text)) {
            buf_printf(out, "%s", is_first ? "Other names of the members: " : " ");
            escape_text(out, span_str(other.text));
            is_first = false;
        }
    }
    buf_printf(out, "%s", is_first ? "" : "\n");
}

// Scripts for RabbitMQ take every name after "Running Nodes" for that of a running node. So under its tools'
// names, the nodes are only counted.
static void put_down_nodes(struct buf *out, const struct command *c, json_t *o)
{
    json_t *members = json_object_get(o, "disk_nodes");
    struct buf lines = {0};
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const char *name = json_string_value(json_array_get(members, i));
        if (name && !has_name(json_object_get(o, "running_nodes"), name)) {
            buf_printf(&lines, "%s is down, or cannot be reached\n", escape_name(span_str(name)).text);
            count++;
        }
    }
    if (count > 0) {
        put_heading(out, "Down Nodes");
        buf_bytes(out, lines.ptr, c->is_rabbitmq_name ? 0 : lines.len);
        buf_printf(out, "%zu of %zu nodes %s down. For what to do, run: warrenctl doctor\n", count,
                   json_array_size(members), count == 1 ? "is" : "are");
    }
    buf_deinit(&lines);
}

static void put_cluster_status(struct buf *out, const struct command *c, json_t *o)
{
    put_heading(out, "Basics");
    put_line(out, "Cluster name: %\nMetadata leader: %", o, "cluster_name metadata_leader");
    if (json_object_get(o, "cluster_level")) {
        put_line(out, "Cluster level: %", o, "cluster_level");
    }
    if (json_is_true(json_object_get(o, "cluster_level_is_held"))) {
        put_line(out, "The level is held. Highest possible level: %", o, "cluster_level_possible");
    }
    if (c->is_rabbitmq_name) {
        put_other_names(out, json_object_get(o, "disk_nodes"));
    }
    put_names(out, "Disk Nodes", "", json_object_get(o, "disk_nodes"));
    put_names(out, "Running Nodes", "", json_object_get(o, "running_nodes"));
    put_by_node(out, "Versions", json_object_get(o, "versions"), "%: RabbitMQ % (Warren %)",
                "node rabbitmq_version warren_version");
    put_by_node(out, "CPU Cores", json_object_get(o, "cpu_cores"), "Node: %, available CPU cores: %",
                "node value");
    put_by_node(out, "Maintenance status", json_object_get(o, "maintenance_status"), "Node: %, status: %",
                "node value");
    put_heading(out, "Alarms");
    put_alarms(out, json_object_get(o, "alarms"));
    put_names(out, "Network Partitions", "", NULL);
    if (json_array_size(json_object_get(o, "slow_nodes")) > 0) {
        put_heading(out, "Slow Nodes");
        put_each(out, json_object_get(o, "slow_nodes"), "Node: %, status: % (%)", "node state detail");
    }
    put_impaired_links(out, json_object_get(o, "impaired_links"));
    put_by_node(out, "Listeners", json_object_get(o, "listeners"),
                "Node: %, interface: %, port: %, protocol: %, purpose: %",
                "node interface port protocol purpose");
    put_heading(out, "Feature flags");
    put_each(out, json_object_get(o, "feature_flags"), "Flag: %, state: %", "name state");
    put_down_nodes(out, c, o);
}

void print_object_text(struct buf *out, const struct command *c, json_t *object)
{
    if (strcmp(c->verb, "status") == 0) {
        put_status(out, c, object);
    } else if (strcmp(c->verb, "cluster_status") == 0) {
        put_cluster_status(out, c, object);
    } else if (strcmp(c->verb, "cluster_map") == 0) {
        print_cluster_map(out, object);
    } else if (strcmp(c->verb, "memory_breakdown") == 0) {
        put_categories(out, c, object);
    } else if (json_object_get(object, "result") && json_object_get(object, "value")) {
        put_line(out, "%", object, "value");
    } else {
        put_fields(out, object, 0);
    }
}
