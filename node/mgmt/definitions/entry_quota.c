// SPDX-License-Identifier: Apache-2.0
// The quota of a vhost or a user as an entry (entry.h).
#include "node/broker/policies/quotas.h"
#include "node/mgmt/definitions/entry.h"

json_t *entry_of_quota(const struct broker_quota *q)
{
    json_t *value = json_object();
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        if (q->has[key]) {
            json_object_set_new(value, quota_key_name(key), json_integer(q->limits[key]));
        }
    }
    if (q->overflow != QUOTA_OVERFLOW_UNSET) {
        json_object_set_new(value, "overflow", json_string(quota_overflow_name(q->overflow)));
    }
    return json_pack("{s:o, s:o}", quota_owner_name(q->owner), json_text(q->name), "value", value);
}

static bool read_owner(json_t *entry, struct broker_quota *q, struct buf *why)
{
    const bool has_user = entry_field(entry, "user") != NULL;
    if (has_user == (entry_field(entry, "vhost") != NULL)) {
        buf_printf(why, "a quota is for either a vhost or a user");
        return false;
    }
    q->owner = has_user ? QUOTA_OF_USER : QUOTA_OF_VHOST;
    return entry_text(entry, quota_owner_name(q->owner), &q->name, why);
}

static bool read_key(const char *name, json_t *value, struct broker_quota *q, struct buf *why)
{
    if (strcmp(name, "overflow") == 0) {
        const bool is_valid = json_is_string(value) &&
                              strlen(json_string_value(value)) == json_string_length(value) &&
                              quota_overflow_parse(json_string_value(value), &q->overflow);
        if (!is_valid) {
            buf_printf(why, "overflow must be block or reject-publish");
        }
        return is_valid;
    }
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        if (strcmp(name, quota_key_name(key)) == 0) {
            q->has[key] = true;
            q->limits[key] =
                json_is_integer(value) ? json_integer_value(value) : -1;  // The check refuses it.
            return true;
        }
    }
    buf_printf(why, "'%.255s' is not a key of a quota; known are ", name);
    for (enum quota_key key = 0; key < QUOTA_KEYS; key++) {
        buf_printf(why, "%s%s", quota_key_name(key), key + 1 < QUOTA_KEYS ? ", " : " and overflow");
    }
    return false;
}

bool entry_put_quota(struct entry_put *put, json_t *entry)
{
    struct broker_quota q = {0};
    if (!read_owner(entry, &q, &put->why)) {
        return false;
    }
    json_t *keys = json_object_get(entry, "value"), *value;
    if (!json_is_object(keys)) {
        buf_printf(&put->why, "a quota must be an object");
        return false;
    }
    const char *name;
    json_object_foreach(keys, name, value)
    {
        if (!read_key(name, value, &q, &put->why)) {
            return false;
        }
    }
    if (!broker_quota_check(&q, &put->why)) {
        return false;
    }
    if (put->done) {
        broker_quota_put(put->broker, &q, put->done, put->ctx);
    }
    return true;
}
