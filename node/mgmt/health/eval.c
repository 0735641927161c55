// SPDX-License-Identifier: Apache-2.0
// The verb eval. Warren has no Erlang runtime, so it recognises the few expressions that probes and the test
// suites of client libraries use, and refuses all others.
#include "node/alarm/monitor.h"
#include "node/base/log.h"
#include "node/mgmt/cluster_view.h"
#include <ctype.h>

struct expression {
    const char *text;  // Without white space and the final full stop.
    void (*run)(struct mgmt_request *r, uint32_t alarm);
    uint32_t alarm;
};

static void answer_atom(struct mgmt_request *r, const char *atom, json_t *value)
{
    mgmt_answer(r, json_pack("{s:i, s:[], s:[[s]], s:b, s:{s:s, s:o, s:s}}", "exit", EXIT_OK, "columns",
                             "rows", atom, "is_result", true, "object", "node", r->mgmt->config.node_name,
                             "value", value, "result", "ok"));
}

static void tell_if_size_is_reached(struct mgmt_request *r, uint32_t alarm)
{
    (void)alarm;
    const bool is_reached = !node_not_running(r->mgmt) && cluster_has_reached_target_size(r->mgmt);
    answer_atom(r, is_reached ? "true" : "false", json_boolean(is_reached));
}

static void answer_ok(void *request)
{
    answer_atom(request, "ok", json_string("ok"));
}

static void set_alarm(struct mgmt_request *r, uint32_t alarm)
{
    struct alarm_limits limits = monitor_view(r->mgmt->config.monitor)->limits;
    limits.raised_by_hand |= alarm;
    log_warning("eval has set an alarm by hand; it lasts until eval clears it or the node restarts");
    monitor_set_limits(r->mgmt->config.monitor, &limits, answer_ok, r);
}

// An alarm that has a real cause stays.
static void clear_alarm(struct mgmt_request *r, uint32_t alarm)
{
    struct alarm_limits limits = monitor_view(r->mgmt->config.monitor)->limits;
    limits.raised_by_hand &= ~alarm;
    monitor_set_limits(r->mgmt->config.monitor, &limits, answer_ok, r);
}

static const struct expression expressions[] = {
    {"rabbit_nodes:reached_target_cluster_size()", tell_if_size_is_reached, 0},
    {"rabbit_alarm:set_alarm({{resource_limit,memory,node()},[]})", set_alarm, ALARM_MEMORY},
    {"rabbit_alarm:set_alarm({{resource_limit,disk,node()},[]})", set_alarm, ALARM_DISK},
    {"rabbit_alarm:clear_alarm({resource_limit,memory,node()})", clear_alarm, ALARM_MEMORY},
    {"rabbit_alarm:clear_alarm({resource_limit,disk,node()})", clear_alarm, ALARM_DISK},
};
enum { EXPRESSIONS = sizeof(expressions) / sizeof(expressions[0]) };

static const char *skip_space(const char *text)
{
    return text + strspn(text, " \t\r\n");
}

static bool is_in_name(char c)
{
    return isalnum((unsigned char)c) || c == '_';
}

// White space may stand anywhere but within a name.
static bool matches(const char *given, const char *known)
{
    for (const char *p = known; *p != '\0'; p++, given++) {
        if (p == known || !is_in_name(p[-1]) || !is_in_name(*p)) {
            given = skip_space(given);
        }
        if (*given != *p) {
            return false;
        }
    }
    given = skip_space(given);
    return *skip_space(given + (*given == '.')) == '\0';
}

static void verb_eval(struct mgmt_request *r)
{
    for (size_t i = 0; i < EXPRESSIONS; i++) {
        if (matches(request_arg(r, 0), expressions[i].text)) {
            expressions[i].run(r, expressions[i].alarm);
            return;
        }
    }
    struct buf known = {0};
    for (size_t i = 0; i < EXPRESSIONS; i++) {
        buf_printf(&known, "\n  %s.", expressions[i].text);
    }
    mgmt_error(r, EXIT_UNAVAILABLE, "Warren cannot run Erlang code. It knows only these expressions:%.*s",
               (int)known.len, (const char *)known.ptr);
    buf_deinit(&known);
}

// The argument is called VALUE to keep it out of the audit log, since Erlang code may hold a password.
static const struct mgmt_op ops[] = {
    {.name = "eval",
     .run = verb_eval,
     .usage = "VALUE",
     .help = "Answers the few Erlang expressions that probes and test suites use. They are "
             "rabbit_nodes:reached_target_cluster_size(), and rabbit_alarm:set_alarm and clear_alarm for the "
             "memory or the disk of node(). Any other fails with 69.",
     .flags = MGMT_BEFORE_READY | MGMT_CHANGES},
};
MGMT_SUBJECT(mgmt_eval_ops, "Erlang expressions", ops);
