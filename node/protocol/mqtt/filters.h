// SPDX-License-Identifier: Apache-2.0
// The filters of one worker's direct subscriptions, in a form that every other worker can keep a copy of.
// With it, any worker can tell whether a message has a subscriber. Owner thread: the worker's.
//
// A filter is a hash for each of its levels, which covers the levels before it, and one more for its end. The
// hashes start from a random seed, so a client cannot make one stand for somebody else's filter.
#pragma once
#include "node/base/buf.h"
#include "node/base/map.h"

enum { MQTT_FILTER_CHANGE_BYTES = 9 };  // A hash (u64), and whether it comes or goes (u8).

struct mqtt_filters {
    struct map hashes;  // Hash -> how many filters have it, as a number in the pointer. In a copy that is 1.
    uint64_t seed;
    uint64_t version;  // Counts the changes.
};

void mqtt_filters_init(struct mqtt_filters *f, uint64_t seed, uint64_t version);
void mqtt_filters_deinit(struct mqtt_filters *f);
// Adds a filter or takes it away, and appends what that changes for a copy.
void mqtt_filters_count(struct mqtt_filters *f, struct span vhost, struct span filter, bool is_added,
                        struct buf *changes);
// Appends the changes that lead from nothing to the whole set.
void mqtt_filters_put(const struct mqtt_filters *f, struct buf *changes);
// Replaces a copy by such a whole set.
void mqtt_filters_load(struct mqtt_filters *f, uint64_t seed, uint64_t version, struct span changes);
// Brings a copy up to `version`, with which the changes end. Returns false if earlier ones are missing.
MUST_USE bool mqtt_filters_apply(struct mqtt_filters *f, uint64_t version, struct span changes);
// Whether a filter matches the topic. It uses up `steps`, and says yes if they do not suffice.
bool mqtt_filters_match(const struct mqtt_filters *f, struct span vhost, struct span topic, uint64_t *steps);
