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

static uint32_t later_versions(uint32_t number)
{
    uint32_t count = 0;
    while (types[number]->version_labels && types[number]->version_labels[count + 1]) {
        count++;
    }
    return count;
}

// The first version has the protocol's own number, and the others have the free ones behind the last
// protocol.
enum metrics_protocol protocol_version_metrics(enum metrics_protocol number, uint32_t version)
{
    uint32_t first_free = COUNT;
    for (uint32_t i = 0; i < number; i++) {
        first_free += later_versions(i);
    }
    assert(version <= later_versions(number) && first_free + version <= METRICS_HTTP);
    return version == 0 ? number : first_free + version - 1;
}

const char *protocol_unversioned_label(const char *label)
{
    for (uint32_t i = 0; i < COUNT; i++) {
        for (const char *const *version = types[i]->version_labels; version && *version; version++) {
            if (strcmp(*version, label) == 0) {
                return types[i]->metrics_label;
            }
        }
    }
    return label;
}

const char *protocol_metrics_label(enum metrics_protocol number)
{
    for (uint32_t i = 0; i < COUNT; i++) {
        for (uint32_t version = 0; version <= later_versions(i); version++) {
            if (protocol_version_metrics(i, version) == number) {
                return types[i]->version_labels ? types[i]->version_labels[version] : types[i]->metrics_label;
            }
        }
    }
    return number == METRICS_HTTP ? "http" : NULL;
}
