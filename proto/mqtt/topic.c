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

bool mqtt_filters_overlap(struct span a, struct span b)
{
    const struct span any = span_str("+"), rest = span_str("#");
    struct mqtt_levels a_levels = {.rest = a}, b_levels = {.rest = b};
    for (struct span x, y;;) {
        const bool has_x = mqtt_levels_next(&a_levels, &x), has_y = mqtt_levels_next(&b_levels, &y);
        if ((has_x && span_equal(x, rest)) || (has_y && span_equal(y, rest))) {
            return true;
        }
        if (!has_x || !has_y) {
            return has_x == has_y;
        }
        if (!span_equal(x, y) && !span_equal(x, any) && !span_equal(y, any)) {
            return false;
        }
    }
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

// ---- Sparkplug and long topics ----

static size_t skip_digits(struct span text, size_t at)
{
    while (at < text.len && text.ptr[at] >= '0' && text.ptr[at] <= '9') {
        at++;
    }
    return at;
}

// Replaces `from` in a first level that is "spAv" or "spBv", digits, `from` and digits.
static struct span replace_in_version(struct span text, const char *from, const char *by, uint8_t *to)
{
    if (!span_starts_with(text, "spAv") && !span_starts_with(text, "spBv")) {
        return text;
    }
    const size_t major = strlen("spBv"), at = skip_digits(text, major), minor = at + strlen(from);
    if (at == major || !span_starts_with(span_of(text.ptr + at, text.len - at), from)) {
        return text;
    }
    const size_t end = skip_digits(text, minor), by_len = strlen(by);
    if (end == minor || end == text.len || text.ptr[end] != '/') {
        return text;
    }
    memmove(to + at + by_len, text.ptr + minor, text.len - minor);
    memmove(to, text.ptr, at);
    memmove(to + at, by, by_len);
    return span_of(to, at + by_len + text.len - minor);
}

struct span mqtt_sparkplug_escape(struct span topic_or_filter, uint8_t *to)
{
    return replace_in_version(topic_or_filter, ".", "___", to);
}

struct span mqtt_sparkplug_unescape(struct span topic_or_filter, uint8_t *to)
{
    return replace_in_version(topic_or_filter, "___", ".", to);
}

struct span mqtt_key_cut(struct span routing_key)
{
    size_t len = routing_key.len < MQTT_KEY_BYTES_MAX ? routing_key.len : MQTT_KEY_BYTES_MAX;
    while (len > 0 && len < routing_key.len && (routing_key.ptr[len] & 0xC0) == 0x80) {
        len--;  // Do not cut a UTF-8 sequence.
    }
    return span_of(routing_key.ptr, len);
}

bool mqtt_topic_has_key(struct span topic, struct span routing_key, uint8_t *scratch)
{
    return span_equal(mqtt_key_cut(mqtt_key_of(topic, MQTT_KEY_PLAIN, scratch)), routing_key) ||
           span_equal(
               mqtt_key_cut(mqtt_key_of(mqtt_sparkplug_escape(topic, scratch), MQTT_KEY_PLAIN, scratch)),
               routing_key);
}
