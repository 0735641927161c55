// SPDX-License-Identifier: Apache-2.0
#include "node/tools/top/trouble.h"
#include "node/tools/top/figure.h"

// ---- Nodes ----

static bool has_alarm(const json_t *summary, const json_t *node, const char *resource)
{
    const json_t *alarms = json_object_get(summary, "alarms");
    for (size_t i = 0; i < json_array_size(alarms); i++) {
        const json_t *alarm = json_array_get(alarms, i);
        if (span_equal(name_at(alarm, "node"), name_at(node, "name")) &&
            strcmp(text_at(alarm, "resource"), resource) == 0) {
            return true;
        }
    }
    return false;
}

// The sum of what all leaders are copying to one node.
struct copies {
    uint64_t queues, bytes_left, bytes_per_s;
    struct span first_queue;  // Empty for the metadata store.
};

static struct copies copies_to(const json_t *summary, struct span name)
{
    struct copies sum = {.first_queue = span_str("")};
    const json_t *nodes = json_object_get(summary, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *copies = json_object_get(json_object_get(json_array_get(nodes, i), "report"), "copies");
        for (size_t k = 0; k < json_array_size(copies); k++) {
            const json_t *copy = json_array_get(copies, k);
            if (span_equal(name_at(copy, "to"), name)) {
                sum.first_queue = sum.queues == 0 ? name_at(copy, "queue") : sum.first_queue;
                sum.queues += count_or(copy, "queues", 1);
                sum.bytes_left += count_or(copy, "bytes_left", 0);
                sum.bytes_per_s += count_or(copy, "bytes_per_s", 0);
            }
        }
    }
    return sum;
}

static bool is_recovering(const json_t *node)
{
    return strcmp(text_at(json_object_get(node, "slowness"), "state"), "recovering") == 0;
}

struct node_state trouble_node_state(const json_t *summary, const json_t *node)
{
    const json_t *report = json_object_get(node, "report");
    if (!report) {
        return (struct node_state){flag_at(node, "stopped") ? "down" : "no answer", STYLE_CRITICAL};
    }
    if (name_at(report, "waiting_for").len > 0) {
        return (struct node_state){"waiting", STYLE_WARNING};
    }
    if (has_alarm(summary, node, "memory") || has_alarm(summary, node, "disk")) {
        return (struct node_state){"alarm", STYLE_CRITICAL};
    }
    if (json_is_object(json_object_get(node, "slowness"))) {
        return (struct node_state){is_recovering(node) ? "recovering" : "slow", STYLE_WARNING};
    }
    if (flag_at(node, "leaving")) {
        return (struct node_state){"leaving", STYLE_WARNING};
    }
    if (flag_at(node, "being_drained")) {
        return (struct node_state){"drained", STYLE_WARNING};
    }
    if (copies_to(summary, name_at(node, "name")).queues > 0) {
        return (struct node_state){"catching up", STYLE_ACTIVE};
    }
    return (struct node_state){"up", STYLE_GOOD};
}

size_t trouble_count_answering(const json_t *summary)
{
    const json_t *nodes = json_object_get(summary, "nodes");
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        count += json_object_get(json_array_get(nodes, i), "report") != NULL;
    }
    return count;
}

json_t *trouble_states(const json_t *summary)
{
    const json_t *nodes = json_object_get(summary, "nodes");
    json_t *states = json_pack("[b, I]", flag_at(summary, "has_majority"),
                               (json_int_t)json_array_size(json_object_get(summary, "alarms")));
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        json_array_append_new(states, json_pack("[s, b, b]", trouble_node_state(summary, node).word,
                                                flag_at(node, "being_drained"),
                                                copies_to(summary, name_at(node, "name")).queues > 0));
    }
    return states;
}

json_t *trouble_findings(const struct top_knowledge *k)
{
    const struct top_answer *doctor = &k->parts[PART_FINDINGS];
    json_t *states = trouble_states(k->parts[PART_SUMMARY].value);
    const bool is_current = !k->parts[PART_SUMMARY].error && !doctor->error &&
                            json_equal(states, json_object_get(doctor->question, "states"));
    json_decref(states);
    return is_current ? json_object_get(doctor->value, "findings") : NULL;
}

// ---- Sentences ----

static const char *label_of(enum screen_style style)
{
    static const char *const labels[SCREEN_STYLES] = {[STYLE_CRITICAL] = "CRITICAL",
                                                      [STYLE_WARNING] = "WARNING",
                                                      [STYLE_ACTIVE] = "COPYING",
                                                      [STYLE_FAINT] = "NOTE"};
    return labels[style];
}

// Takes `text`. `check` is that of the finding in which doctor says the same, about `node` unless that is
// NULL.
static json_t *line_of(enum screen_style style, const char *check, const json_t *node, json_t *text)
{
    return json_pack("{s:s, s:i, s:s, s:s, s:o}", "label", label_of(style), "style", style, "check", check,
                     "node", text_at(node, "name"), "text", text);
}

// Keeps the list in the order of seriousness.
static void add(json_t *list, enum screen_style style, const char *check, const json_t *node, json_t *text)
{
    size_t at = 0;
    while (at < json_array_size(list) && number_or(json_array_get(list, at), "style", 0) >= style) {
        at++;
    }
    json_array_insert_new(list, at, line_of(style, check, node, text));
}

static void add_copies(json_t *list, const json_t *summary, struct span node)
{
    const struct copies c = copies_to(summary, node);
    if (c.queues == 0) {
        return;
    }
    struct buf text = {0};
    buf_printf(&text, "%.*s is catching up: %s left", (int)node.len, (const char *)node.ptr,
               figure_bytes((double)c.bytes_left).text);
    if (c.bytes_per_s > 0) {
        buf_printf(&text, " at %s/s, about %s", figure_bytes((double)c.bytes_per_s).text,
                   figure_duration(1 + (double)c.bytes_left / (double)c.bytes_per_s).text);
    }
    buf_printf(&text, " (");
    buf_span_bytes(&text, c.first_queue.len > 0 ? c.first_queue : span_str("the metadata"));
    if (c.queues > 1) {
        buf_printf(&text, " and %s more", figure_count((double)c.queues - 1).text);
    }
    buf_printf(&text, ").");
    add(list, STYLE_ACTIVE, "replica_catching_up", NULL, json_stringn((const char *)text.ptr, text.len));
    buf_deinit(&text);
}

static void add_node(json_t *list, const json_t *summary, const json_t *node)
{
    const char *name = text_at(node, "name");
    const json_t *report = json_object_get(node, "report"), *slowness = json_object_get(node, "slowness");
    if (!report) {
        const char *what = "does not answer. It is frozen, cut off or switched off";
        if (flag_at(node, "stopped")) {
            what = "is down. It was stopped or has crashed";
        } else if (flag_at(node, "running")) {
            what = "does not answer in time, although it sends heartbeats";
        }
        add(list, STYLE_CRITICAL, "node_down", node, json_sprintf("%s %s.", name, what));
    }
    if (name_at(report, "waiting_for").len > 0) {
        add(list, STYLE_WARNING, "node_waiting", node,
            json_sprintf("%s is not ready: %s", name, text_at(report, "waiting_for")));
    }
    if (has_alarm(summary, node, "memory")) {
        add(list, STYLE_CRITICAL, "memory", node,
            json_sprintf("%s has a memory alarm, so publishers are blocked.", name));
    }
    if (has_alarm(summary, node, "disk")) {
        add(list, STYLE_CRITICAL, "disk", node,
            json_sprintf("%s has a disk alarm, so publishers are blocked.", name));
    }
    if (is_recovering(node)) {
        add(list, STYLE_WARNING, "node_slow", node,
            json_sprintf("%s was slow, and takes no leadership until it has stayed well.", name));
    } else if (json_is_object(slowness)) {
        add(list, strcmp(text_at(slowness, "state"), "stuck") == 0 ? STYLE_CRITICAL : STYLE_WARNING,
            "node_slow", node, json_sprintf("%s is slow: %s.", name, text_at(slowness, "detail")));
    }
    if (flag_at(node, "leaving")) {
        add(list, STYLE_WARNING, "node_leaving", node, json_sprintf("%s is being decommissioned.", name));
    } else if (flag_at(node, "being_drained")) {
        add(list, STYLE_WARNING, "maintenance", node,
            json_sprintf("%s is drained, and takes no clients until it is revived.", name));
    }
    add_copies(list, summary, name_at(node, "name"));
}

static bool is_repeated(const json_t *list, size_t live_count, const json_t *finding)
{
    for (size_t i = 0; i < live_count; i++) {
        const json_t *line = json_array_get(list, i);
        if (span_equal(name_at(line, "check"), name_at(finding, "check")) &&
            (name_at(line, "node").len == 0 || span_equal(name_at(line, "node"), name_at(finding, "node")))) {
            return true;
        }
    }
    return false;
}

static enum screen_style style_of(const json_t *finding)
{
    if (strcmp(text_at(finding, "severity"), "critical") == 0) {
        return STYLE_CRITICAL;
    }
    return strcmp(text_at(finding, "severity"), "warning") == 0 ? STYLE_WARNING : STYLE_FAINT;
}

static void add_findings(json_t *list, const json_t *findings, bool with_all)
{
    const size_t live_count = json_array_size(list);
    for (size_t i = 0; i < json_array_size(findings); i++) {
        const json_t *finding = json_array_get(findings, i);
        if (with_all || (style_of(finding) != STYLE_FAINT && !is_repeated(list, live_count, finding))) {
            json_t *line = line_of(style_of(finding), "", NULL, json_string(text_at(finding, "problem")));
            json_object_set_new(line, "steps", json_deep_copy(json_object_get(finding, "steps")));
            json_array_append_new(list, line);
        }
    }
}

json_t *trouble_list(const struct top_knowledge *k, bool with_all)
{
    const json_t *summary = k->parts[PART_SUMMARY].value, *nodes = json_object_get(summary, "nodes");
    json_t *list = json_array();
    if (k->parts[PART_SUMMARY].error) {
        add(list, STYLE_CRITICAL, "", NULL,
            json_sprintf("No node has answered for %s. %s", figure_duration(top_age_s(k, PART_SUMMARY)).text,
                         json_string_value(k->parts[PART_SUMMARY].error)));
        return list;
    }
    if (!flag_at(summary, "has_majority") && !flag_at(summary, "is_restricted")) {
        add(list, STYLE_CRITICAL, "no_majority", NULL,
            json_sprintf("%s reaches no majority of the cluster.", text_at(summary, "node")));
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        add_node(list, summary, json_array_get(nodes, i));
    }
    if (k->parts[PART_FINDINGS].error) {
        add(list, STYLE_WARNING, "", NULL,
            json_sprintf("doctor has failed: %s", json_string_value(k->parts[PART_FINDINGS].error)));
    }
    add_findings(list, trouble_findings(k), with_all);
    return list;
}
