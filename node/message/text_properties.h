// SPDX-License-Identifier: Apache-2.0
// The properties that hold text, under the names that they have as STOMP headers. Pure; any thread.
#pragma once
#include "node/message/message.h"

struct text_property {
    const char *header;
    uint16_t flag;
    size_t offset;  // In struct content_properties.
};
enum { TEXT_PROPERTIES = 9 };
extern const struct text_property text_properties[TEXT_PROPERTIES];

const struct text_property *text_property_find(struct span name);  // NULL if there is none.

static inline struct span *text_property_field(struct content_properties *p, const struct text_property *t)
{
    return (struct span *)((char *)p + t->offset);
}
