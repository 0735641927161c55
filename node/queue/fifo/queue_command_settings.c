// SPDX-License-Identifier: Apache-2.0
// The settings of a queue in its log and its snapshots (queue_command.h).
//
// Only the fields that the state machine or its leader uses are stored. Placement and stream settings are
// not.
#include "node/base/mem.h"
#include "node/queue/fifo/queue_command.h"
#include <stdlib.h>

enum {
    HAS_MESSAGE_TTL = 1,
    HAS_CONSUMER_TIMEOUT = 2,
    HAS_DISCONNECTED_TIMEOUT = 4,
    HAS_DEAD_LETTER_KEY = 8,
    IS_SINGLE_ACTIVE = 16,
    IS_AUTO_DELETE = 32,
    IS_CLASSIC = 64,
    HAS_DEDUPLICATION = 128,  // Its window and its limit follow the flags.
};

bool queue_settings_have_newer_feature(const struct queue_settings *s)
{
    return s->has_message_ttl || s->has_consumer_timeout || s->has_disconnected_timeout ||
           s->is_auto_delete || s->dead_lettering != QUEUE_DEAD_LETTER_NONE ||
           s->retry != QUEUE_RETRY_DISABLED || s->expires_ms != 0 || s->max_priority != 0 ||
           s->deduplication_window_ms != 0;
}

bool queue_settings_need_third_level(const struct queue_settings *s)
{
    return s->is_classic || queue_settings_have_newer_feature(s);
}

// Durations are cut to a range in which adding one to a time cannot overflow. The limit is over 30 years.
static uint64_t duration_of(int64_t ms)
{
    const int64_t max = 1ll << 40;
    return (uint64_t)(ms < 0 ? 0 : ms > max ? max : ms);
}

static int64_t read_duration(struct reader *r)
{
    return (int64_t)duration_of((int64_t)reader_u64(r));
}

void queue_settings_write(struct buf *to, const struct queue_settings *s)
{
    buf_u64(to, s->metadata_version);
    buf_u64(to, (uint64_t)s->max_length);
    buf_u64(to, (uint64_t)s->max_length_bytes);
    buf_u64(to, (uint64_t)s->delivery_limit);
    buf_u64(to, duration_of(s->message_ttl_ms));
    buf_u64(to, duration_of(s->expires_ms));
    buf_u64(to, duration_of(s->consumer_timeout_ms));
    buf_u64(to, duration_of(s->disconnected_timeout_ms));
    buf_u64(to, duration_of(s->retry_min_ms));
    buf_u64(to, duration_of(s->retry_max_ms));
    buf_str32(to, s->dead_letter_exchange);
    buf_str32(to, s->dead_letter_key);
    buf_u8(to, s->overflow);
    buf_u8(to, s->dead_lettering);
    buf_u8(to, s->retry);
    buf_u8(to, s->max_priority);
    buf_u8(to, (uint8_t)((s->has_message_ttl ? HAS_MESSAGE_TTL : 0) |
                         (s->has_consumer_timeout ? HAS_CONSUMER_TIMEOUT : 0) |
                         (s->has_disconnected_timeout ? HAS_DISCONNECTED_TIMEOUT : 0) |
                         (s->has_dead_letter_key ? HAS_DEAD_LETTER_KEY : 0) |
                         (s->is_single_active ? IS_SINGLE_ACTIVE : 0) |
                         (s->is_auto_delete ? IS_AUTO_DELETE : 0) | (s->is_classic ? IS_CLASSIC : 0) |
                         (s->deduplication_window_ms > 0 ? HAS_DEDUPLICATION : 0)));
    if (s->deduplication_window_ms > 0) {
        buf_u64(to, duration_of(s->deduplication_window_ms));
        buf_u32(to, s->deduplication_max_ids);
    }
}

enum rc queue_settings_read(struct reader *r, struct queue_settings *out)
{
    *out = (struct queue_settings){.metadata_version = reader_u64(r)};
    out->max_length = (int64_t)reader_u64(r);
    out->max_length_bytes = (int64_t)reader_u64(r);
    out->delivery_limit = (int64_t)reader_u64(r);
    out->message_ttl_ms = read_duration(r);
    out->expires_ms = read_duration(r);
    out->consumer_timeout_ms = read_duration(r);
    out->disconnected_timeout_ms = read_duration(r);
    out->retry_min_ms = read_duration(r);
    out->retry_max_ms = read_duration(r);
    out->dead_letter_exchange = reader_str32(r);
    out->dead_letter_key = reader_str32(r);
    out->overflow = reader_u8(r);
    out->dead_lettering = reader_u8(r);
    out->retry = reader_u8(r);
    out->max_priority = reader_u8(r);
    const uint8_t flags = reader_u8(r);
    out->has_message_ttl = (flags & HAS_MESSAGE_TTL) != 0;
    out->has_consumer_timeout = (flags & HAS_CONSUMER_TIMEOUT) != 0;
    out->has_disconnected_timeout = (flags & HAS_DISCONNECTED_TIMEOUT) != 0;
    out->has_dead_letter_key = (flags & HAS_DEAD_LETTER_KEY) != 0;
    out->is_single_active = (flags & IS_SINGLE_ACTIVE) != 0;
    out->is_auto_delete = (flags & IS_AUTO_DELETE) != 0;
    out->is_classic = (flags & IS_CLASSIC) != 0;
    if (flags & HAS_DEDUPLICATION) {
        out->deduplication_window_ms = read_duration(r);
        out->deduplication_max_ids = reader_u32(r);
    }
    const bool is_known = out->deduplication_max_ids <= QUEUE_DEDUPLICATION_IDS_MAX &&
                          out->overflow <= QUEUE_OVERFLOW_REJECT_PUBLISH_DLX &&
                          out->dead_lettering <= QUEUE_DEAD_LETTER_AT_LEAST_ONCE &&
                          out->retry <= QUEUE_RETRY_ALL;
    return r->is_bad || !is_known ? RC_MALFORMED : RC_OK;
}

static struct span span_copy(struct span s)
{
    return s.len > 0 ? span_of(mem_strndup(s.ptr, s.len), s.len) : (struct span){0};
}

void queue_settings_copy(struct queue_settings *to, const struct queue_settings *from)
{
    *to = *from;
    to->dead_letter_exchange = span_copy(from->dead_letter_exchange);
    to->dead_letter_key = span_copy(from->dead_letter_key);
}

void queue_settings_release(struct queue_settings *s)
{
    free((void *)s->dead_letter_exchange.ptr);
    free((void *)s->dead_letter_key.ptr);
    s->dead_letter_exchange = s->dead_letter_key = (struct span){0};
}
