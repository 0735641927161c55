// SPDX-License-Identifier: Apache-2.0
// The table of client protocols (registry.h).
#include "node/protocol/registry.h"
#include "node/protocol/protocol_list.h"

#define DECLARE(name) extern const struct protocol_type name##_protocol_type;
PROTOCOL_LIST(DECLARE, DECLARE)
#define ADDRESS(name) &name##_protocol_type,
static const struct protocol_type *const types[] = {PROTOCOL_LIST(ADDRESS, ADDRESS)};

enum { COUNT = sizeof(types) / sizeof(types[0]) };
static_assert((int)COUNT <= (int)PROTOCOLS_MAX, "every protocol has room for its settings");
static_assert((int)PROTOCOLS_MAX <= (int)METRICS_HTTP, "every protocol has its own counters");

const struct protocol_type *protocol_at(uint32_t number)
{
    return number < COUNT ? types[number] : NULL;
}

const struct config_protocol *protocol_config_at(uint32_t number)
{
    return number < COUNT ? &types[number]->config : NULL;
}

uint32_t protocol_number(const char *name)
{
    uint32_t number = 0;
    while (number < COUNT && strcmp(types[number]->name, name) != 0) {
        number++;
    }
    assert(number < COUNT);
    return number;
}

const struct config_listeners *protocol_listeners(const struct node_config *c, uint32_t number)
{
    const char *prefix = types[number]->config.prefix;
    return !prefix ? NULL : prefix[0] == '\0' ? &c->amqp : &c->protocols[number].listeners;
}

const char *protocol_metrics_label(enum metrics_protocol number)
{
    return number == METRICS_HTTP ? "http" : (int)number < (int)COUNT ? types[number]->metrics_label : NULL;
}
