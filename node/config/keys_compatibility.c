// SPDX-License-Identifier: Apache-2.0
// The default of a vhost's compatibility, and the keys that only RabbitMQ 3 has.
#include "node/base/decimal.h"
#include "node/base/units.h"
#include "node/config/key.h"

#define CONFIG_OWNER struct node_config

static bool set_subscription_ttl(struct node_config *c, const char *rest, const char *value)
{
    (void)rest;
    uint64_t ms = (uint64_t)CONFIG_UNLIMITED * MS_PER_S;
    const bool is_endless = strcmp(value, "undefined") == 0 || strcmp(value, "infinity") == 0;
    if (!is_endless && !decimal_parse_capped(span_str(value), ms, &ms)) {
        return false;
    }
    c->old.session_expiry_s = (uint32_t)((ms + MS_PER_S - 1) / MS_PER_S);
    return true;
}

const struct config_key config_compatibility_keys[] = {
    {"warren.compatibility", KEY_INDEX(compatibility, "4|4.2|3"), "4",
     "The version of RabbitMQ that a virtual host behaves like, unless it has its own setting. It should be "
     "the same on all nodes."},
    {"amqp1_0.default_user", KEY_TEXT(old.amqp10_user), NULL,
     "The user of AMQP 1.0 clients that are anonymous or skip SASL. No password is checked. `none` refuses "
     "them, "
     "and so does `anonymous_login_user = none`."},
    {"amqp1_0.default_vhost", KEY_TEXT(old.amqp10_vhost), NULL,
     "Takes the place of `default_vhost` for AMQP 1.0."},
    {"mqtt.subscription_ttl", KEY_CALL(set_subscription_ttl, "a time in ms, `infinity` or `undefined`"), NULL,
     "The older form of `mqtt.max_session_expiry_interval_seconds`, which wins if both are set."},
    KEY_END,
};
