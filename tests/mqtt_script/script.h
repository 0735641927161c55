// SPDX-License-Identifier: Apache-2.0
// A random script of what a few MQTT clients do, one step after the other. A seed always gives the same one.
#pragma once
#include "proto/mqtt/packet.h"

enum {
    SCRIPT_WITNESS =
        0,  // It receives every message, and so shows when one without an acknowledgement is routed.
    SCRIPT_FIRST_DEVICE = 1,
    SCRIPT_FIRST_MEMBER = 5,  // From here on, clients have nothing but the one shared subscription.
    SCRIPT_CLIENTS = 7,
    SCRIPT_TOPICS = 7,
    SCRIPT_FILTERS = 11,
    SCRIPT_FILTER_ALL = 0,
    SCRIPT_FILTER_SHARED = SCRIPT_FILTERS - 1,
    SCRIPT_STEPS_MAX = 256,
    SCRIPT_BURST_MAX = 4,
    SCRIPT_MESSAGES_MAX = (SCRIPT_STEPS_MAX + 1) * SCRIPT_BURST_MAX,
    SCRIPT_NAME_BYTES = 80,
};

enum step_kind {
    STEP_CONNECT,  // It is a take-over if the client is connected.
    STEP_DISCONNECT,
    STEP_DROP,  // The socket is closed without a DISCONNECT.
    STEP_SUBSCRIBE,
    STEP_UNSUBSCRIBE,
    STEP_PUBLISH,
};

// A PUBLISH or a will. Its payload is its number, unless it is empty.
struct script_message {
    uint8_t client, topic, qos;
    bool is_retained, is_empty, has_properties, is_will;
};

struct step {
    enum step_kind kind;
    uint8_t client, node;
    uint32_t message, messages_count;  // The will of a CONNECT, or the messages of a PUBLISH.
    bool is_clean, is_persistent;
    uint16_t receive_max;  // 0: not given.
    bool keeps_will;       // DISCONNECT with the reason 0x04.
    uint8_t filter, options, subscription_id;
    // From this SUBSCRIBE on, the connection acknowledges no message.
    bool stops_acknowledging;
    // The socket is closed behind the PUBLISH packets. The client connects again, and repeats them.
    bool is_interrupted;
};

struct script {
    uint64_t seed;
    uint8_t versions[SCRIPT_CLIENTS];
    struct step steps[SCRIPT_STEPS_MAX];
    uint32_t steps_count;
    struct script_message messages[SCRIPT_MESSAGES_MAX];  // 0 is not used.
};

// The script ends by removing its sessions and retained messages. All its names contain the seed.
void script_generate(struct script *s, uint64_t seed);

struct script_name {
    char text[SCRIPT_NAME_BYTES];
};
struct script_name script_client_id(const struct script *s, uint32_t client);
struct script_name script_topic(const struct script *s, uint32_t topic);
struct script_name script_filter(const struct script *s, uint32_t filter);
bool script_filter_matches(uint32_t filter, uint32_t topic);
void script_put_properties(const struct script *s, uint32_t message, struct buf *to);
void script_describe(const struct script *s, const struct step *step, struct buf *to);
