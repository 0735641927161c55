// SPDX-License-Identifier: Apache-2.0
// Conversions between spans and the `bytes` fields of protobuf-c. Both borrow.
#pragma once
#include "node/base/span.h"
#include <protobuf-c/protobuf-c.h>

static inline struct span pb_span(ProtobufCBinaryData field)
{
    return span_of(field.data, field.len);
}

static inline ProtobufCBinaryData pb_of_span(struct span bytes)
{
    return (ProtobufCBinaryData){.len = bytes.len, .data = (uint8_t *)bytes.ptr};
}
