// SPDX-License-Identifier: Apache-2.0
// doctor: says what is wrong or at risk in the cluster, and the command that mends each finding.
//
// It asks every node for its state once, and then applies the rules of the other doctor_*.c files.
#include "node/mgmt/health/doctor.h"
#include "node/base/mem.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

static const char *const severity_names[SEVERITIES] = {"critical", "warning", "note"};

// The steps in one sentence. A finding that needs only a command has nothing else in it.
static json_t *fix_text(const struct finding *f)
{
    struct buf text = {0};
    json_t *first = f->command ? f->command : f->inspect;
    buf_printf(&text, "%s%s%s", f->advice ? f->advice : "", f->advice && first ? ": " : "",
               first ? json_string_value(first) : "");
    if (f->last_resort) {
        buf_printf(&text, "%s%s: %s", text.len > 0 ? "; " : "", f->when, json_string_value(f->last_resort));
    }
    json_t *fix = json_span(buf_span(&text));
    buf_deinit(&text);
    return fix;
}

json_t *doctor_report(struct doctor *d, struct finding f, const char *format, ...)
{
    char text[4096];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    json_t *fix = fix_text(&f);
    json_t *finding =
        json_pack("{s:s, s:s, s:o, s:o, s:o*, s:o*, s:o*}", "severity", severity_names[f.severity], "check",
                  f.check, "problem", json_text(text), "fix", fix, "node", f.node ? json_text(f.node) : NULL,
                  "command", f.command, "last_resort", f.last_resort);
    json_decref(f.inspect);
    json_array_append_new(d->findings[f.severity], finding);
    return finding;
}

static void finish(struct doctor *d)
{
    json_t *findings = json_array(), *rows = json_array();
    const bool is_critical = json_array_size(d->findings[SEVERITY_CRITICAL]) > 0;
    for (size_t i = 0; i < SEVERITIES; i++) {
        json_array_extend(findings, d->findings[i]);
        json_decref(d->findings[i]);
    }
    for (size_t i = 0; i < json_array_size(findings); i++) {
        json_t *f = json_array_get(findings, i);
        json_array_append_new(
            rows, json_pack("[O, O]", json_object_get(f, "severity"), json_object_get(f, "problem")));
        json_array_append_new(rows, json_pack("[s, O]", "  fix:", json_object_get(f, "fix")));
    }
    if (json_array_size(findings) == 0) {
        json_array_append_new(rows, json_pack("[s]", "No problems found."));
    }
    mgmt_answer(d->request,
                json_pack("{s:i, s:[], s:o, s:{s:s, s:o}}", "exit", is_critical ? EXIT_UNAVAILABLE : EXIT_OK,
                          "columns", "rows", rows, "object", "result", is_critical ? "error" : "ok",
                          "findings", findings));
    json_decref(d->statuses);
    json_decref(d->facts);
    json_decref(d->links);
    free(d);
}

static void on_answers(void *ctx)
{
    struct doctor *d = ctx;
    if (--d->waiting > 0) {
        return;
    }
    cluster_view_get(d->request->mgmt, &d->view);
    doctor_check_majority(d);
    doctor_check_nodes(d);
    doctor_check_links(d);
    doctor_check_queues(d, finish);
}

static void on_status(void *ctx, uint32_t node_id, json_t *answer)
{
    struct doctor *d = ctx;
    json_object_set(d->statuses, node_name_of(d->request->mgmt, node_id), json_object_get(answer, "object"));
}

static void on_facts(void *ctx, uint32_t node_id, json_t *answer)
{
    struct doctor *d = ctx;
    json_object_set(d->facts, node_name_of(d->request->mgmt, node_id), json_object_get(answer, "object"));
}

static void on_links(void *ctx, uint32_t node_id, json_t *answer)
{
    (void)node_id;
    json_array_extend(((struct doctor *)ctx)->links, json_object_get(answer, "rows"));
}

static void ask_all(struct doctor *d, const char *verb, uint32_t timeout_ms, mgmt_node_answer_fn *each)
{
    d->waiting++;
    mgmt_ask_all(d->request->mgmt, json_pack("{s:s, s:[], s:{}}", "verb", verb, "args", "options"),
                 timeout_ms, each, on_answers, d);
}

static void doctor(struct mgmt_request *r)
{
    struct doctor *d = mem_alloc(sizeof(*d));
    *d = (struct doctor){.request = r,
                         .statuses = json_object(),
                         .facts = json_object(),
                         .links = json_array(),
                         .findings = {json_array(), json_array(), json_array()}};
    const char *why = node_not_running(r->mgmt);
    if (why) {
        doctor_check_waiting(d, why);
        finish(d);
        return;
    }
    const uint32_t timeout_ms = request_node_timeout_ms(r), half_left_ms = request_left_ms(r) / 2;
    ask_all(d, "status", timeout_ms / 2, on_status);
    if (request_has_access(r, MGMT_MONITORING)) {
        d->waiting++;
        mgmt_ask_all(r->mgmt, doctor_links_request(), timeout_ms / 2, on_links, on_answers, d);
    }
    // A node answers this once it has tried its disks.
    ask_all(d, "local_health", timeout_ms < half_left_ms ? timeout_ms : half_left_ms, on_facts);
}

static const struct mgmt_op ops[] = {
    {.name = "doctor",
     .run = doctor,
     .help =
         "Says what is wrong or at risk in the cluster, and how to fix each finding. It fails if a finding "
         "is critical.",
     .banner = "Examining the cluster from node {node} ...",
     .access = MGMT_MANAGEMENT,
     .flags = MGMT_BEFORE_READY},
};
MGMT_SUBJECT(mgmt_doctor_ops, "Health checks", ops);
