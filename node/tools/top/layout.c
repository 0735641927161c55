// SPDX-License-Identifier: Apache-2.0
// The first page has, from the top, the trouble, the nodes, the totals and the queues. Each takes what it
// needs up to a share of the height, and the queues get the rest.
#include "node/tools/top/layout.h"
#include "node/base/minmax.h"
#include "node/tools/top/figure.h"
#include "node/tools/top/grid.h"
#include "node/tools/top/trouble.h"

enum {
    LABEL_WIDTH = 10,
    TROUBLE_SHARE = 4,  // One line in so many.
    NODES_SHARE = 3,
    UNLIMITED = 10000,  // Lines.
};

static const json_t *nodes_of(const struct top_knowledge *k)
{
    return json_object_get(k->parts[PART_SUMMARY].value, "nodes");
}

// While no node answers, the last summary only tells which nodes there are.
static const json_t *current(const struct top_knowledge *k, const json_t *node)
{
    return k->parts[PART_SUMMARY].error ? NULL : node;
}

// The user lacks the monitoring tag, so the summary has no nodes.
static bool is_restricted(const struct top_knowledge *k)
{
    return flag_at(k->parts[PART_SUMMARY].value, "is_restricted");
}

static uint32_t share_of(const struct top_view *v, uint32_t share)
{
    return v->height == 0 ? UNLIMITED : max_u32(v->height / share, 2);
}

static void put_title(struct screen *s, const struct top_knowledge *k)
{
    const json_t *summary = k->parts[PART_SUMMARY].value;
    struct buf left = {0}, right = {0};
    if (k->parts[PART_SUMMARY].error) {
        buf_printf(&left, "No contact with cluster %s", text_at(summary, "cluster_name"));
    } else if (is_restricted(k)) {
        buf_printf(&left, "Your vhosts in cluster %s", text_at(summary, "cluster_name"));
        buf_printf(&right, "  seen from %s", text_at(summary, "node"));
    } else {
        buf_printf(&left, "%zu of %zu nodes up in cluster %s", trouble_count_answering(summary),
                   json_array_size(nodes_of(k)), text_at(summary, "cluster_name"));
        buf_printf(&right, "  seen from %s", text_at(summary, "node"));
    }
    const uint32_t right_width = min_u32(screen_width_of(buf_span(&right)), s->width / 2);
    screen_put_cell(s, STYLE_BAR, buf_span(&left), s->width - right_width, FIT_TEXT);
    screen_put_cell(s, STYLE_BAR, buf_span(&right), right_width, FIT_TEXT);
    screen_end_line(s);
    buf_deinit(&left);
    buf_deinit(&right);
}

// ---- Trouble ----

static void put_labelled(struct screen *s, enum screen_style style, const char *label, struct span text,
                         uint32_t lines_max)
{
    screen_put_cell(s, style, span_str(label), LABEL_WIDTH, FIT_TEXT);
    screen_put_wrapped(s, STYLE_PLAIN, text, lines_max);
}

static void put_trouble_line(struct screen *s, const json_t *line, uint32_t lines_max)
{
    put_labelled(s, (enum screen_style)number_or(line, "style", STYLE_PLAIN), text_at(line, "label"),
                 name_at(line, "text"), lines_max);
}

static void put_all_clear(struct screen *s, const struct top_knowledge *k)
{
    const json_t *notes = trouble_findings(k);
    if (is_restricted(k)) {
        const char *text = !notes                       ? "doctor is examining your vhosts."
                           : json_array_size(notes) > 0 ? "doctor has only notes on your vhosts."
                                                        : "doctor finds no problem in your vhosts.";
        put_labelled(s, notes ? STYLE_GOOD : STYLE_FAINT, notes ? "OK" : "...", span_str(text), 1);
    } else if (!notes) {
        put_labelled(s, STYLE_FAINT, "...", span_str("All nodes are up. doctor is examining the cluster."),
                     1);
    } else if (json_array_size(notes) > 0) {
        put_labelled(s, STYLE_GOOD, "OK", span_str("All nodes are up, and doctor has only notes."), 1);
    } else {
        put_labelled(s, STYLE_GOOD, "OK", span_str("All nodes are up, and doctor finds no problem."), 1);
    }
}

// A sentence gets further lines only as far as the later ones keep one each.
static void put_trouble(struct screen *s, const struct top_knowledge *k, uint32_t lines)
{
    json_t *list = trouble_list(k, false);
    const uint32_t count = (uint32_t)json_array_size(list), end = s->line + lines;
    const uint32_t shown = count <= lines ? count : lines - 1;
    for (uint32_t i = 0; i < shown; i++) {
        put_trouble_line(s, json_array_get(list, i), shown < count ? 1 : end - s->line - (count - 1 - i));
    }
    if (shown < count) {
        struct buf text = {0};
        buf_printf(&text, "There are %u more. Press d to see all.", count - shown);
        put_labelled(s, STYLE_PLAIN, "", buf_span(&text), 1);
        buf_deinit(&text);
    }
    if (count == 0) {
        put_all_clear(s, k);
    }
    json_decref(list);
}

// Several steps are numbered, as in doctor's own output.
static void put_steps(struct screen *s, const json_t *steps)
{
    for (size_t i = 0; i < json_array_size(steps); i++) {
        struct buf text = {0};
        if (json_array_size(steps) > 1) {
            buf_printf(&text, "%zu. ", i + 1);
        }
        buf_printf(&text, "%s", json_string_value(json_array_get(steps, i)));
        put_labelled(s, STYLE_FAINT, i == 0 ? "  fix:" : "", buf_span(&text), UNLIMITED);
        buf_deinit(&text);
    }
}

static void put_findings(struct screen *s, const struct top_knowledge *k)
{
    json_t *list = trouble_list(k, true);
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *line = json_array_get(list, i);
        put_trouble_line(s, line, UNLIMITED);
        put_steps(s, json_object_get(line, "steps"));
        screen_end_line(s);
    }
    if (json_array_size(list) == 0) {
        put_all_clear(s, k);
    }
    json_decref(list);
}

// ---- Nodes ----

static double connections_of(const json_t *node)
{
    const json_t *churn = json_object_get(node, "churn_rates");
    return churn ? real_or(churn, "connection_created", 0) - real_or(churn, "connection_closed", 0)
                 : FIGURE_UNKNOWN;
}

static struct node_state state_of(const struct top_knowledge *k, const json_t *node)
{
    return trouble_node_state(k->parts[PART_SUMMARY].value, current(k, node));
}

static void add_node(struct grid *g, const struct top_knowledge *k, const json_t *node)
{
    const struct node_state state = state_of(k, node);
    const json_t *report = json_object_get(current(k, node), "report");
    grid_add(g, STYLE_PLAIN, name_at(node, "name"));
    grid_add(g, state.style, span_str(state.word));
    grid_add_text(g, json_object_get(report, "warren_version") ? text_at(report, "warren_version") : "-");
    grid_add_text(g, figure_count(figure_at(report, "leaders")).text);
    grid_add_text(g, figure_bytes(figure_at(report, "memory_used")).text);
    grid_add_text(g, figure_bytes(figure_at(report, "vm_memory_high_watermark_limit")).text);
    grid_add_text(g, figure_bytes(figure_at(report, "disk_free")).text);
    grid_add_text(g, figure_duration(figure_at(report, "uptime")).text);
    grid_add_text(g, figure_count(report ? connections_of(node) : FIGURE_UNKNOWN).text);
}

// Nodes keep their places, unless some must be left out. Then those in trouble come first.
static void put_nodes(struct screen *s, const struct top_knowledge *k, uint32_t lines)
{
    struct grid g = {.columns = {{"NODE", FIT_NAME},
                                 {"STATE", FIT_TEXT, .width_min = 11},
                                 {"VERSION", FIT_TEXT},
                                 {"LEADERS", FIT_NUMBER},
                                 {"MEMORY", FIT_NUMBER},
                                 {"LIMIT", FIT_NUMBER, .width_min = 6, .optional = 1},
                                 {"DISK FREE", FIT_NUMBER},
                                 {"UPTIME", FIT_NUMBER, .optional = 2},
                                 {"CONNECTIONS", FIT_NUMBER, .optional = 3}}};
    const size_t count = json_array_size(nodes_of(k)), shown = count <= lines ? count : lines - 1;
    size_t troubled = 0;
    for (size_t i = 0; i < count; i++) {
        const json_t *node = json_array_get(nodes_of(k), i);
        if (shown == count || state_of(k, node).style != STYLE_GOOD) {
            add_node(&g, k, node);
            troubled++;
        }
    }
    for (size_t i = 0; shown < count && i < count; i++) {
        if (state_of(k, json_array_get(nodes_of(k), i)).style == STYLE_GOOD) {
            add_node(&g, k, json_array_get(nodes_of(k), i));
        }
    }
    grid_put(&g, s, 0, shown, SIZE_MAX);
    if (shown < count) {
        struct buf text = {0};
        buf_printf(&text, "and %zu more nodes%s", count - shown, troubled <= shown ? ", which are up" : "");
        screen_put_wrapped(s, STYLE_FAINT, buf_span(&text), 1);
        buf_deinit(&text);
    }
}

// ---- Totals ----

static double cluster_rate(const struct top_knowledge *k, const char *details)
{
    const struct top_answer *queues = &k->parts[PART_QUEUES];
    const json_t *overview = queues->error ? NULL : current(k, json_object_get(queues->value, "overview"));
    if (is_restricted(k) && overview) {
        return layout_rate(overview, details);
    }
    double sum = FIGURE_UNKNOWN;
    for (size_t i = 0; i < json_array_size(nodes_of(k)); i++) {
        const json_t *node = current(k, json_array_get(nodes_of(k), i));
        if (json_object_get(node, "message_stats")) {
            sum = (sum < 0 ? 0 : sum) + layout_rate(node, details);
        }
    }
    return sum;
}

static void put_total(struct screen *s, const char *label, struct figure value, const char *suffix)
{
    const size_t width = strlen(label) + strlen(value.text) + strlen(suffix);
    if (s->column + width <= s->width) {
        screen_put(s, STYLE_PLAIN, span_str(label));
        screen_put(s, STYLE_HEADING, span_str(value.text));
        screen_put(s, STYLE_PLAIN, span_str(value.text[0] == '-' ? "" : suffix));
    }
}

static void put_totals(struct screen *s, const struct top_knowledge *k)
{
    const struct top_answer *queues = &k->parts[PART_QUEUES];
    const json_t *overview = queues->error ? NULL : current(k, json_object_get(queues->value, "overview"));
    const double messages = figure_at(json_object_get(overview, "queue_totals"), "messages");
    const double consumers = figure_at(json_object_get(overview, "object_totals"), "consumers");
    // Queues without a leader are in neither sum.
    const bool is_partial = figure_at(overview, "uncounted_queues") > 0;
    const char *more = is_partial ? "+" : "";
    put_total(s, "In ", figure_rate(cluster_rate(k, "publish_details")), "/s");
    put_total(s, "   Out ", figure_rate(cluster_rate(k, "deliver_get_details")), "/s");
    put_total(s, "   Acked ", figure_rate(cluster_rate(k, "ack_details")), "/s");
    put_total(s, "   Messages ", figure_count(is_partial && messages == 0 ? FIGURE_UNKNOWN : messages), more);
    put_total(s, "   Consumers ", figure_count(is_partial && consumers == 0 ? FIGURE_UNKNOWN : consumers),
              more);
    screen_end_line(s);
}

// ---- Pages ----

static void put_cluster(struct screen *s, const struct top_knowledge *k, struct top_view *v)
{
    put_trouble(s, k, share_of(v, TROUBLE_SHARE));
    screen_end_line(s);
    if (is_restricted(k)) {
        put_labelled(s, STYLE_FAINT, "LEFT OUT",
                     span_str("The nodes and their trouble, and the vhosts in which you have no permissions. "
                              "Those need the tag monitoring."),
                     2);
    } else {
        put_nodes(s, k, share_of(v, NODES_SHARE));
    }
    screen_end_line(s);
    put_totals(s, k);
    screen_end_line(s);
    layout_queue_list(s, k, v, v->height == 0 ? UNLIMITED : v->height - min_u32(v->height, s->line + 1));
}

// The lines from `top` on scroll above the line of keys.
static void scroll_from(struct screen *s, struct top_view *v, uint32_t top)
{
    const uint32_t hidden = s->line - min_u32(s->line, v->height - 1);
    v->first_line = min_u32(v->first_line, min_u32(hidden, s->line - top));
    screen_remove_lines(s, top, v->first_line);
}

static void put_key(struct screen *s, const char *key, const char *effect)
{
    screen_put(s, STYLE_HEADING, span_str(key));
    screen_put(s, STYLE_FAINT, span_str(effect));
}

static void put_keys(struct screen *s, const struct top_view *v)
{
    if (v->is_typing) {
        const struct span filter = span_str(v->filter);
        screen_put(s, STYLE_HEADING, span_str("Filter: "));
        screen_put_cell(s, STYLE_PLAIN, filter, min_u32(screen_width_of(filter), s->width / 2), FIT_NAME);
        screen_put(s, STYLE_BAR, span_str(" "));
        put_key(s, "  Enter", " keep  ");
        put_key(s, "Esc", " clear");
    } else if (v->page == PAGE_CLUSTER) {
        put_key(s, "q", " quit  ");
        put_key(s, "Up/Down", " select  ");
        put_key(s, "Enter", " open  ");
        put_key(s, "s", " sort  ");
        put_key(s, "r", " reverse  ");
        put_key(s, "/", " filter  ");
        put_key(s, "d", " doctor");
    } else {
        put_key(s, "q", " quit  ");
        put_key(s, "Up/Down", " scroll  ");
        put_key(s, "Esc", " back");
    }
    screen_end_line(s);
}

void layout_screen(struct screen *out, const struct top_knowledge *k, struct top_view *v)
{
    assert(k->parts[PART_SUMMARY].value);
    screen_init(out, v->width);
    put_title(out, k);
    if (v->page == PAGE_CLUSTER) {
        put_cluster(out, k, v);
    } else if (v->page == PAGE_FINDINGS) {
        put_findings(out, k);
        scroll_from(out, v, 1);
    } else {
        put_trouble(out, k, 2);
        screen_end_line(out);
        const uint32_t top = out->line;
        layout_open_queue(out, k, v);
        scroll_from(out, v, top);
    }
    if (v->height == 0) {
        return;
    }
    while (out->line < v->height - 1) {
        screen_end_line(out);
    }
    screen_remove_lines(out, v->height - 1, out->line - (v->height - 1));
    put_keys(out, v);
    assert(out->line == v->height);
}
