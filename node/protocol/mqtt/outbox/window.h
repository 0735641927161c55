// SPDX-License-Identifier: Apache-2.0
// How many deliveries a client may have unacknowledged, and how many it has. Owner thread: the worker's.
#pragma once
#include <stdint.h>

struct mqtt_client;

struct mqtt_window {
    uint32_t used;  // The deliveries that count against it. They may exceed `size`.
    uint32_t size;
    uint32_t size_max;    // What it may grow to.
    uint32_t owed;        // The acknowledgements that are still to come of the last full window,
    uint64_t full_at_ns;  // and when it was full.
};

void mqtt_window_init(struct mqtt_client *c, uint32_t receive_max);  // With the Receive Maximum of a CONNECT.
void mqtt_window_note_sent(struct mqtt_client *c);                   // A PUBLISH takes one place.
void mqtt_window_note_acknowledged(struct mqtt_client *c);  // It may resize the window, and frees no place.

// For deliveries that an earlier connection has sent.
static inline void mqtt_window_take(struct mqtt_window *w, uint32_t places)
{
    w->used += places;
}

static inline void mqtt_window_release(struct mqtt_window *w, uint32_t places)
{
    w->used -= places;
}

static inline bool mqtt_window_is_full(const struct mqtt_window *w)
{
    return w->used >= w->size;
}

static inline uint32_t mqtt_window_size(const struct mqtt_window *w)
{
    return w->size;
}

static inline uint32_t mqtt_window_used(const struct mqtt_window *w)
{
    return w->used;
}
