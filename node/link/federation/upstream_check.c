// SPDX-License-Identifier: Apache-2.0
// Checks the values of the parameters federation-upstream and federation-upstream-set.
#include "node/base/escape.h"
#include "node/base/minmax.h"
#include "node/config/config.h"
#include "node/link/end.h"
#include "node/link/federation/upstream.h"
#include "node/session/session.h"

enum {
    UPSTREAMS_MAX = 1000,  // Each new exchange or queue may have to look at all those of its vhost.
    TEXT_BYTES_MAX = 255,
    DELAY_S_MAX = 86400,
};
#define TEN_YEARS_MS 315360000000

enum value_kind { VALUE_TEXT, VALUE_INTEGER, VALUE_SECONDS, VALUE_FLAG, VALUE_CHOICE, VALUE_QUEUE_TYPE };

// The keys that an upstream has besides "uri", and that a set may override.
static const struct key {
    const char *name;
    enum value_kind kind;
    int64_t min, max;
    const char *choices[4];
} keys[] = {
    {"exchange", .kind = VALUE_TEXT},
    {"queue", .kind = VALUE_TEXT},
    {"consumer-tag", .kind = VALUE_TEXT},
    {"prefetch-count", VALUE_INTEGER, .min = 0, .max = UINT16_MAX},
    {"reconnect-delay", .kind = VALUE_SECONDS},
    {"max-hops", VALUE_INTEGER, .min = 1, .max = INT16_MAX},
    {"expires", VALUE_INTEGER, .min = 1, .max = TEN_YEARS_MS},
    {"message-ttl", VALUE_INTEGER, .min = 0, .max = TEN_YEARS_MS},
    {"trust-user-id", .kind = VALUE_FLAG},
    {"ack-mode", VALUE_CHOICE, .choices = {"on-confirm", "on-publish", "no-ack"}},
    {"resource-cleanup-mode", VALUE_CHOICE, .choices = {"default", "never"}},
    {"queue-type", .kind = VALUE_QUEUE_TYPE},
    {"bind-nowait", .kind = VALUE_FLAG},
    {"channel-use-mode", VALUE_CHOICE, .choices = {"multiple", "single"}},
};

static struct span text_of(const json_t *value)
{
    return span_of(json_string_value(value), json_string_length(value));
}

static bool is_name(const json_t *value)
{
    return json_is_string(value) && json_string_length(value) <= TEXT_BYTES_MAX &&
           strlen(json_string_value(value)) == json_string_length(value);
}

static bool check_choice(const struct key *k, const json_t *value, struct buf *expected)
{
    bool is_valid = false;
    for (const char *const *choice = k->choices; *choice; choice++) {
        buf_printf(expected, "%s%s", choice == k->choices ? "one of " : ", ", *choice);
        is_valid |= span_equal(text_of(value), span_str(*choice));
    }
    return is_valid;
}

// A buffer queue must hand each message out once, which a log does not.
static bool check_queue_type(const json_t *value, struct buf *expected)
{
    bool is_valid = false;
    for (unsigned type = 0; type < queue_type_count(); type++) {
        if (!queue_type_traits(type)->is_log) {
            buf_printf(expected, "%s%s", expected->len == 0 ? "one of " : ", ", queue_type_name(type));
            is_valid |= span_equal(text_of(value), span_str(queue_type_name(type)));
        }
    }
    return is_valid;
}

// Appends what the key takes to `expected`.
static bool is_valid_value(const struct key *k, const json_t *value, struct buf *expected)
{
    switch (k->kind) {
    case VALUE_TEXT:
        buf_printf(expected, "a string of at most %d bytes", TEXT_BYTES_MAX);
        return is_name(value);
    case VALUE_INTEGER:
        buf_printf(expected, "an integer from %lld to %lld", (long long)k->min, (long long)k->max);
        return json_is_integer(value) && json_integer_value(value) >= k->min &&
               json_integer_value(value) <= k->max;
    case VALUE_SECONDS:
        buf_printf(expected, "a number of seconds from 0 to %d", DELAY_S_MAX);
        return json_is_number(value) && json_number_value(value) >= 0 &&
               json_number_value(value) <= DELAY_S_MAX;
    case VALUE_FLAG:
        buf_printf(expected, "true or false");
        return json_is_boolean(value);
    case VALUE_CHOICE:
        return check_choice(k, value, expected);
    case VALUE_QUEUE_TYPE:
        return check_queue_type(value, expected);
    }
    return false;
}

// The value is never shown, because a URI may have been put under the wrong key.
static bool check_key(const char *name, const json_t *value, struct buf *why)
{
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        if (strcmp(name, keys[i].name) == 0) {
            struct buf expected = {0};
            const bool is_valid = is_valid_value(&keys[i], value, &expected);
            if (!is_valid) {
                buf_printf(why, "'%s' must be ", name);
                buf_span_bytes(why, buf_span(&expected));
            }
            buf_deinit(&expected);
            return is_valid;
        }
    }
    buf_printf(why, "'%s' is not a key of an upstream",
               strchr(name, ':') ? "(a URI)" : escape_name(span_str(name)).text);
    return false;
}

// Checks all keys but the mandatory one.
static bool check_keys(const json_t *object, const char *mandatory, struct buf *why)
{
    if (!json_is_object(object) || !json_object_get(object, mandatory)) {
        buf_printf(why, "an upstream must be an object with the key '%s'", mandatory);
        return false;
    }
    const char *name;
    json_t *value;
    json_object_foreach((json_t *)(uintptr_t)object, name, value)
    {
        if (strcmp(name, mandatory) != 0 && !check_key(name, value, why)) {
            return false;
        }
    }
    return true;
}

static bool check_uris(const struct link_context *c, const json_t *uris, struct broker_caller user,
                       struct buf *why)
{
    const size_t count = json_is_array(uris) ? json_array_size(uris) : 1;
    for (size_t i = 0; i == 0 || i < count; i++) {
        const json_t *uri = json_is_array(uris) ? json_array_get(uris, i) : uris;
        if (!json_is_string(uri) || count > UPSTREAM_URIS_MAX) {
            buf_printf(why, "'uri' must be a URI or a list of 1 to %d URIs", UPSTREAM_URIS_MAX);
            return false;
        }
        const size_t before = why->len;
        buf_printf(why, "'uri': ");
        const struct span text = text_of(uri);
        if (!link_end_check_uri(c->broker, LINK_AMQP09, text, user, why)) {
            return false;
        }
        why->len = before;
    }
    return true;
}

static bool check_upstream(const struct link_context *c, const char *vhost, const json_t *value,
                           struct broker_caller user, struct buf *why)
{
    (void)vhost;
    if (user.grants) {
        buf_printf(why,
                   "a federation link publishes with the permissions of the user who defined its upstream, "
                   "so a user of an external back end needs the administrator tag to define one");
        return false;
    }
    return check_keys(value, "uri", why) && check_uris(c, json_object_get(value, "uri"), user, why);
}

static bool check_set(const struct link_context *c, const char *vhost, const json_t *value,
                      struct broker_caller user, struct buf *why)
{
    (void)c;
    (void)vhost;
    (void)user;
    if (!json_is_array(value)) {
        buf_printf(why, "a set of upstreams must be a list of objects");
        return false;
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        const json_t *member = json_array_get(value, i);
        if (!check_keys(member, "upstream", why)) {
            return false;
        }
        if (!is_name(json_object_get(member, "upstream"))) {
            buf_printf(why, "'upstream' must be the name of an upstream");
            return false;
        }
    }
    return true;
}

static int64_t upstreams_limit(const struct node_config *settings)
{
    return min_u32(settings->shovels.upstreams_max, UPSTREAMS_MAX);
}

static int64_t sets_limit(const struct node_config *settings)
{
    return min_u32(settings->shovels.upstream_sets_max, UPSTREAMS_MAX);
}

static void each_key(link_key_fn *each, void *ctx)
{
    for (const struct key *k = keys; k < keys + sizeof(keys) / sizeof(keys[0]); k++) {
        const bool is_number = k->kind == VALUE_INTEGER || k->kind == VALUE_SECONDS;
        each(ctx, k->name, is_number ? "number" : k->kind == VALUE_FLAG ? "boolean" : "string");
    }
}

const struct link_component federation_upstream_component = {.name = "federation-upstream",
                                                             .plugin = "rabbitmq_federation_common",
                                                             .check = check_upstream,
                                                             .limit = upstreams_limit,
                                                             .each_key = each_key};
const struct link_component federation_upstream_set_component = {.name = "federation-upstream-set",
                                                                 .plugin = "rabbitmq_federation_common",
                                                                 .check = check_set,
                                                                 .limit = sets_limit,
                                                                 .each_key = each_key};
