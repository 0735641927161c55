// SPDX-License-Identifier: Apache-2.0
// The keys for internal events and message tracing.
#include "node/config/key.h"

#define CONFIG_OWNER struct config_events

const struct config_key config_event_keys[] = {
    {"event_exchange.vhost", KEY_TEXT(vhost), "/",
     "The vhost of the exchange `amq.rabbitmq.event`. It is created when the plugin starts."},
    {"event_exchange.protocol", KEY_SWITCH(are_annotations, "amqp_0_9_1|amqp_1_0"), "amqp_0_9_1",
     "Whether the fields of an event are headers, or message annotations that start with `x-opt-`."},
    {"event_exchange.runtime_parameters.include_value", KEY_BOOL(has_parameter_values), "true",
     "Whether the event `parameter.set` has the value. Its secrets are always hidden."},
    {"tracing.dir", KEY_TEXT(trace_directory), NULL,
     "The directory of trace files. The default is `traces` in the data directory.", KEY_PER_NODE},
    {"warren.tracing.max_file_bytes", KEY_U64(trace_file_bytes_max, 1024, 256 << 20), "33554432",
     "The size of a file at which its trace stops."},
    KEY_END,
};
