// SPDX-License-Identifier: Apache-2.0
// The keys of rules.h: limits of the whole cluster, password rules, and the defaults for new vhosts.
#include "node/config/loader.h"

#define CONFIG_OWNER struct config_rules

const struct config_key config_rule_keys[] = {
    {"vhost_max", KEY_LIMIT(vhosts_max, 0), "infinity", "The most virtual hosts."},
    {"cluster_queue_limit", KEY_LIMIT(queues_max, 1), "infinity",
     "The most queues and streams in all virtual hosts together."},
    {"cluster_exchange_limit", KEY_LIMIT(exchanges_max, 0), "infinity",
     "The most exchanges in all virtual hosts together. The seven that each one starts with count."},
    {"policies.max_name_length", KEY_LIMIT(policy_name_max, 1), NULL,
     "The most bytes in a policy's name. This key and the next three can only lower Warren's own limits."},
    {"policies.max_definition_size", KEY_LIMIT(policy_definition_max, 1), NULL,
     "The most bytes in its definition, as compact JSON."},
    {"runtime_parameters.global.max_name_length", KEY_LIMIT(parameter_name_max, 1), NULL,
     "The most bytes in a global parameter's name."},
    {"runtime_parameters.global.max_value_size", KEY_LIMIT(parameter_value_max, 1), NULL,
     "The most bytes in its value, as compact JSON."},
    {"credential_validator.validation_backend",
     KEY_INDEX(validator, "rabbit_credential_validator_accept_everything|"
                          "rabbit_credential_validator_min_password_length|"
                          "rabbit_credential_validator_password_regexp"),
     "rabbit_credential_validator_accept_everything", "The rule that new passwords must meet."},
    {"credential_validator.min_length", KEY_U32(password_min_bytes, 0, UINT16_MAX), "5",
     "The length in bytes that the second rule asks for."},
    {"credential_validator.regexp", KEY_PATTERN(password_pattern), NULL, "What the third rule matches."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_default_user

const struct config_key config_default_user_keys[] = {
    {"*.vhost_pattern", KEY_PATTERN(vhost_pattern), NULL,
     "The new virtual hosts in which the user NAME gets permissions. All patterns in this table are `.*` "
     "unless they are set."},
    {"*.password", KEY_SECRET(password), NULL,
     "The password with which the user is created, if it is missing."},
    {"*.tags", KEY_WORDS(tags), NULL, "The tags with which it is created."},
    {"*.configure", KEY_PATTERN(configure), NULL, "What it may declare and delete."},
    {"*.write", KEY_PATTERN(write), NULL, "What it may write to."},
    {"*.read", KEY_PATTERN(read), NULL, "What it may read from."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_default_policy

const struct config_key config_default_policy_keys[] = {
    {"*.vhost_pattern", KEY_PATTERN(vhost_pattern), NULL,
     "The new virtual hosts that get the operator policy NAME."},
    {"*.queue_pattern", KEY_PATTERN(queue_pattern), NULL, "The policy's pattern."},
    {"*.apply_to", KEY_CHOICE(apply_to, "all|queues|classic_queues|quorum_queues|streams"), NULL,
     "The queues that it is for. It is `all` unless it is set."},
    {"*.expires", KEY_DURATION(expires_ms), NULL, "Its `expires`."},
    {"*.message_ttl", KEY_DURATION(message_ttl_ms), NULL, "Its `message-ttl`."},
    {"*.max_length", KEY_INTEGER(max_length), NULL, "Its `max-length`."},
    {"*.max_length_bytes", KEY_BYTES(max_length_bytes), NULL, "Its `max-length-bytes`."},
    {"*.max_in_memory_length", KEY_INTEGER(max_in_memory_length), NULL, "Its `max-in-memory-length`."},
    {"*.max_in_memory_bytes", KEY_BYTES(max_in_memory_bytes), NULL, "Its `max-in-memory-bytes`."},
    {"*.delivery_limit", KEY_INTEGER(delivery_limit), NULL, "Its `delivery-limit`."},
    {"*.classic_queues.queue_version", KEY_INTEGER(queue_version), NULL, "Its `queue-version`."},
    {"*.classic_queues.ha_mode", KEY_CHOICE(ha_mode, "all|exactly|nodes"), NULL,
     "Its [`ha-mode`](mirroring.md)."},
    {"*.classic_queues.ha_params", KEY_WORDS(ha_params), NULL,
     "Its `ha-params`: a number, or names of nodes."},
    {"*.classic_queues.ha_sync_mode", KEY_CHOICE(ha_sync_mode, "manual|automatic"), NULL,
     "Its `ha-sync-mode`."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_default_limits

const struct config_key config_default_limits_keys[] = {
    {"*.pattern", KEY_PATTERN(pattern), NULL,
     "The new virtual hosts that get these limits. If several match, the first NAME in byte order counts."},
    {"*.max_connections", KEY_INTEGER(max_connections), NULL,
     "Their `max-connections`. A negative number means no limit."},
    {"*.max_queues", KEY_INTEGER(max_queues), NULL, "Their `max-queues`. A negative number means no limit."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_default_quota

const struct config_key config_default_quota_keys[] = {
    {"*.vhost_pattern", KEY_PATTERN(vhost_pattern), NULL,
     "The new virtual hosts that get this [quota](quotas.md). If several match, the first NAME in byte order "
     "counts."},
    {"*.max_bytes", KEY_BYTES(max_bytes), NULL, "Its `max-bytes`."},
    {"*.max_messages", KEY_INTEGER(max_messages), NULL, "Its `max-messages`."},
    {"*.overflow", KEY_CHOICE(overflow, "block|reject-publish"), NULL, "Its `overflow`."},
    {"*.publish_rate_per_node", KEY_INTEGER(publish_rate), NULL, "Its `publish-rate-per-node`."},
    {"*.publish_bytes_rate_per_node", KEY_BYTES(publish_bytes_rate), NULL,
     "Its `publish-bytes-rate-per-node`."},
    KEY_END,
};

static void warn_if_unused(struct loader *l, const char *key, enum config_validator user, const char *backend)
{
    const char *origin = node_config_origin(l->config, key);
    if (origin && strcmp(origin, "default") != 0 && l->config->rules.validator != (int)user) {
        loader_warn(l, origin,
                    "'%s' has no effect, because credential_validator.validation_backend is not %s", key,
                    backend);
    }
}

enum rc derive_rules(struct loader *l)
{
    warn_if_unused(l, "credential_validator.min_length", VALIDATOR_MIN_LENGTH,
                   "rabbit_credential_validator_min_password_length");
    warn_if_unused(l, "credential_validator.regexp", VALIDATOR_REGEXP,
                   "rabbit_credential_validator_password_regexp");
    if (l->config->rules.validator == VALIDATOR_REGEXP && !l->config->rules.password_pattern) {
        return loader_fail(l, node_config_origin(l->config, "credential_validator.validation_backend"),
                           "this validator needs a pattern: set credential_validator.regexp");
    }
    return RC_OK;
}
