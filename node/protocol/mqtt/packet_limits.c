// SPDX-License-Identifier: Apache-2.0
// The configured limits on the topic filters and user properties of one packet.
#include "node/protocol/mqtt/service.h"

static uint32_t count_user_properties(struct span list)
{
    uint32_t count = 0;
    struct mqtt_property property;
    for (struct reader r = reader_of(list); mqtt_property_next(&r, &property);) {
        count += property.id == MQTT_USER_PROPERTY;
    }
    return count;
}

static uint32_t count_filters(const struct mqtt_packet *p)
{
    uint32_t count = 0;
    struct reader r = reader_of(p->filters);
    struct span filter;
    uint8_t options;
    while (mqtt_filter_next(&r, &filter, p->type == MQTT_SUBSCRIBE ? &options : NULL)) {
        count++;
    }
    return count;
}

bool mqtt_has_too_many_parts(const struct mqtt_settings *s, const struct mqtt_packet *p)
{
    if (s->packet_filters_max > 0 && count_filters(p) > s->packet_filters_max) {
        return true;
    }
    return s->user_properties_max > 0 &&
           count_user_properties(p->properties) + count_user_properties(p->publish.properties) >
               s->user_properties_max;
}
