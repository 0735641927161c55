// SPDX-License-Identifier: Apache-2.0
// amqp_frame_begin and amqp_frame_end for a writer. Together they take AMQP_FRAME_EMPTY_BYTES.
#pragma once
#include "node/base/writer.h"
#include "proto/amqp09/frame.h"

// Returns where the payload begins.
static inline uint8_t *amqp_frame_write_head(struct writer *w, uint8_t type, uint16_t channel)
{
    writer_u8(w, type);
    writer_u16be(w, channel);
    w->at += sizeof(uint32_t);
    return w->at;
}

static inline void amqp_frame_write_end(struct writer *w, uint8_t *payload)
{
    writer_u32be(&(struct writer){.at = payload - sizeof(uint32_t)}, (uint32_t)(w->at - payload));
    writer_u8(w, AMQP_FRAME_END);
}
