// SPDX-License-Identifier: Apache-2.0
// The findings about one node's event exchange and traces.
#include "node/mgmt/health/doctor.h"

enum { RECENT_S = 3600, TRACES_NAMED_MAX = 10 };

static bool has_recent_error(json_t *row)
{
    json_t *age = json_object_get(row, "last_error_age_s");
    return age && json_integer_value(age) < RECENT_S;
}

static void check_trace(struct doctor *d, const char *node, json_t *trace)
{
    const bool is_stopped = strcmp(text_at(trace, "state"), "stopped") == 0;
    if (is_stopped || has_recent_error(trace)) {
        doctor_report(d,
                      (struct finding){.severity = SEVERITY_WARNING,
                                       .check = CHECK_TRACE_INCOMPLETE,
                                       .node = node,
                                       .advice = "narrow its filter, or stop it",
                                       .inspect = json_string("warrenctl list_traces")},
                      "A trace of vhost '%s' on %s %s: %s.", text_at(trace, "vhost"), node,
                      is_stopped ? "has stopped" : "has dropped messages", text_at(trace, "last_error"));
    } else if (!json_object_get(trace, "expires_at")) {
        doctor_report(
            d,
            (struct finding){.severity = SEVERITY_NOTE,
                             .check = CHECK_TRACING,
                             .node = node,
                             .advice = "when it has done its job, end it with trace_off or stop_trace",
                             .inspect = json_string("warrenctl list_traces")},
            "%s traces the messages of vhost '%s' without an expiry.", node, text_at(trace, "vhost"));
    }
}

void doctor_check_events(struct doctor *d, const char *node, json_t *facts)
{
    json_t *events = json_object_get(facts, "events"), *traces = json_object_get(facts, "traces");
    if (json_is_true(json_object_get(events, "lacks_vhost"))) {
        doctor_report(d,
                      (struct finding){.severity = SEVERITY_WARNING,
                                       .check = CHECK_EVENT_VHOST_MISSING,
                                       .node = node,
                                       .advice = "add that vhost, or change event_exchange.vhost"},
                      "%s publishes no events, because the vhost '%s' does not exist.", node,
                      text_at(events, "exchange_vhost"));
    } else if (has_recent_error(events)) {
        doctor_report(d,
                      (struct finding){.severity = SEVERITY_WARNING,
                                       .check = CHECK_EVENTS_DROPPED,
                                       .node = node,
                                       .advice = "check the queues that are bound to amq.rabbitmq.event",
                                       .inspect = json_string("warrenctl event_status")},
                      "%s has dropped events within the last hour: %s.", node, text_at(events, "last_error"));
    }
    for (size_t i = 0; i < json_array_size(traces) && i < TRACES_NAMED_MAX; i++) {
        check_trace(d, node, json_array_get(traces, i));
    }
}
