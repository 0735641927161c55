// SPDX-License-Identifier: Apache-2.0
#include "proto/mqtt/topic.h"

#define SHARE_PREFIX "$share/"

bool mqtt_levels_next(struct mqtt_levels *levels, struct span *level)
{
    if (levels->is_done) {
        return false;
    }
    const struct span rest = levels->rest;
    const uint8_t *slash = rest.len > 0 ? memchr(rest.ptr, '/', rest.len) : NULL;
    *level = slash ? span_of(rest.ptr, (size_t)(slash - rest.ptr)) : rest;
    levels->rest = slash ? span_of(slash + 1, rest.len - level->len - 1) : span_str("");
    levels->is_done = !slash;
    return true;
}

bool mqtt_topic_is_valid(struct span topic)
{
    return topic.len > 0 && !memchr(topic.ptr, '+', topic.len) && !memchr(topic.ptr, '#', topic.len);
}

static bool is_char(struct span level, uint8_t c)
{
    return level.len == 1 && level.ptr[0] == c;
}

bool mqtt_filter_is_valid(struct span filter)
{
    struct mqtt_levels levels = {.rest = filter};
    struct span level;
    if (span_starts_with(filter, SHARE_PREFIX)) {
        mqtt_levels_next(&levels, &level);
        if (!mqtt_levels_next(&levels, &level) || !mqtt_topic_is_valid(level)) {
            return false;
        }
    }
    if (levels.rest.len == 0) {
        return false;
    }
    while (mqtt_levels_next(&levels, &level)) {
        if (level.len > 0 && !mqtt_topic_is_valid(level) && !is_char(level, '+') &&
            !(is_char(level, '#') && levels.is_done)) {
            return false;
        }
    }
    return true;
}

struct span mqtt_filter_unshared(struct span filter)
{
    struct mqtt_levels levels = {.rest = filter};
    if (span_starts_with(filter, SHARE_PREFIX)) {
        struct span level;
        mqtt_levels_next(&levels, &level);
        mqtt_levels_next(&levels, &level);
    }
    return levels.rest;
}

bool mqtt_filter_matches(struct span filter, struct span topic)
{
    if (span_starts_with(topic, "$") && !span_starts_with(filter, "$")) {
        return false;
    }
    struct mqtt_levels wanted = {.rest = filter}, given = {.rest = topic};
    for (struct span pattern, level; mqtt_levels_next(&wanted, &pattern);) {
        if (is_char(pattern, '#')) {
            return true;
        }
        if (!mqtt_levels_next(&given, &level) || !(is_char(pattern, '+') || span_equal(pattern, level))) {
            return false;
        }
    }
    return given.is_done;
}

// Replaces each of the three characters of `from` with the one at the same place of `by`.
static struct span translate(struct span text, const char *from, const char *by, uint8_t *to)
{
    for (size_t i = 0; i < text.len; i++) {
        const char c = (char)text.ptr[i];
        to[i] = (uint8_t)(c == from[0] ? by[0] : c == from[1] ? by[1] : c == from[2] ? by[2] : c);
    }
    return span_of(to, text.len);
}

struct span mqtt_key_of(struct span topic_or_filter, enum mqtt_key_form form, uint8_t *to)
{
    return translate(topic_or_filter, "/+.", form == MQTT_KEY_ESCAPED ? ".*/" : ".*.", to);
}

struct span mqtt_topic_of(struct span routing_key, uint8_t *to)
{
    return translate(routing_key, "...", "///", to);
}

struct span mqtt_filter_of(struct span escaped_key, uint8_t *to)
{
    return translate(escaped_key, ".*/", "/+.", to);
}
