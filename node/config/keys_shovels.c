// SPDX-License-Identifier: Apache-2.0
// The keys of shovels.h. node/link/shovel checks the definitions of static shovels, as it does dynamic ones.
#include "node/config/key.h"

#define VERSIONS "tlsv1.3|tlsv1.2|tlsv1.1|tlsv1"
#define CONFIG_OWNER struct config_shovels

const struct config_key config_shovels_keys[] = {
    {"runtime_parameters.limits.shovel", KEY_LIMIT(dynamic_max, 0), "infinity",
     "The most dynamic shovels in the cluster."},
    {"runtime_parameters.limits.federation-upstream", KEY_LIMIT(upstreams_max, 0), "infinity",
     "The most federation upstreams in the cluster. Warren takes 1,000 at most."},
    {"runtime_parameters.limits.federation-upstream-set", KEY_LIMIT(upstream_sets_max, 0), "infinity",
     "The same for sets of upstreams."},
    {"amqp_client.ssl_options.versions.*", KEY_LIST(amqp09_tls.versions, VERSIONS), "tlsv1.3 tlsv1.2",
     "A TLS version for shovels and federation links over AMQP 0-9-1 whose URI names none."},
    {"amqp_client.ssl_options.depth", KEY_U32(amqp09_tls.depth, 0, UINT8_MAX), "10",
     "The most intermediate certificates in the server's chain, for such a link whose URI has no `depth`."},
    {"amqp10_client.ssl_options.versions.*", KEY_LIST(amqp10_tls.versions, VERSIONS), "tlsv1.3 tlsv1.2",
     "A TLS version for shovels over AMQP 1.0 whose URI names none."},
    {"amqp10_client.ssl_options.depth", KEY_U32(amqp10_tls.depth, 0, UINT8_MAX), "10",
     "The most intermediate certificates in the server's chain, for such a shovel whose URI has no `depth`."},
    {"shovel.topology.predeclared", KEY_BOOL(is_predeclared), "false",
     "The default of `src-predeclared` and `dest-predeclared`."},
    {"shovel.delete_after_duration_floor", KEY_U32(duration_floor_s, 1, INT32_MAX), "60",
     "A lower `src-delete-after-duration` is raised to this many seconds."},
    KEY_END,
};

#undef CONFIG_OWNER
#define CONFIG_OWNER struct config_shovel

const struct config_key config_shovel_keys[] = {
    {"*.src-uri", KEY_SECRET(texts[0]), NULL,
     "The source of the [static shovel](shovels.md#static-shovels) NAME. Spaces separate several URIs."},
    {"*.src-protocol", KEY_TEXT(texts[1]), NULL, "`amqp091`, `local` or `amqp10`."},
    {"*.src-queue", KEY_TEXT(texts[2]), NULL, "The queue that it empties."},
    {"*.src-queue-args", KEY_TEXT(texts[3]), NULL, "That queue's arguments, as a JSON object."},
    {"*.src-exchange", KEY_TEXT(texts[4]), NULL, "The exchange that it listens to instead."},
    {"*.src-exchange-key", KEY_ANY_TEXT(texts[5]), NULL, "The key of that binding."},
    {"*.src-predeclared", KEY_TEXT(texts[6]), NULL, "`true` waits for the queue and does not declare it."},
    {"*.src-address", KEY_TEXT(texts[7]), NULL, "The source in AMQP 1.0."},
    {"*.src-consumer-args", KEY_TEXT(texts[8]), NULL, "The consumer's arguments, as a JSON object."},
    {"*.src-consumer-name", KEY_ANY_TEXT(texts[9]), NULL, "The consumer's tag."},
    {"*.src-prefetch-count", KEY_TEXT(texts[10]), NULL, "The most unacknowledged messages."},
    {"*.dest-uri", KEY_SECRET(texts[11]), NULL, "The destination."},
    {"*.dest-protocol", KEY_TEXT(texts[12]), NULL, "`amqp091`, `local` or `amqp10`."},
    {"*.dest-queue", KEY_TEXT(texts[13]), NULL, "The queue that it fills."},
    {"*.dest-queue-args", KEY_TEXT(texts[14]), NULL, "That queue's arguments, as a JSON object."},
    {"*.dest-exchange", KEY_ANY_TEXT(texts[15]), NULL, "The exchange that it publishes to instead."},
    {"*.dest-exchange-key", KEY_ANY_TEXT(texts[16]), NULL, "The routing key that it publishes with."},
    {"*.dest-predeclared", KEY_TEXT(texts[17]), NULL, "`true` waits for the queue and does not declare it."},
    {"*.dest-publish-properties", KEY_TEXT(texts[18]), NULL, "Properties to overwrite, as a JSON object."},
    {"*.dest-address", KEY_TEXT(texts[19]), NULL, "The target in AMQP 1.0."},
    {"*.dest-properties", KEY_TEXT(texts[20]), NULL, "AMQP 1.0 properties to set, as a JSON object."},
    {"*.dest-application-properties", KEY_TEXT(texts[21]), NULL, "Likewise, application properties."},
    {"*.dest-message-annotations", KEY_TEXT(texts[22]), NULL, "Likewise, message annotations."},
    {"*.dest-add-forward-headers", KEY_TEXT(texts[23]), NULL, "`true` records the shovel in each message."},
    {"*.dest-add-timestamp-header", KEY_TEXT(texts[24]), NULL, "`true` records the time in each message."},
    {"*.dest-stamp-message-id", KEY_TEXT(texts[25]), NULL, "`offset` or `content` gives each message an id."},
    {"*.ack-mode", KEY_TEXT(texts[26]), NULL, "`on-confirm`, `on-publish` or `no-ack`."},
    {"*.reconnect-delay", KEY_TEXT(texts[27]), NULL, "The seconds to wait after a failure."},
    {"*.dest-unroutable", KEY_TEXT(texts[28]), NULL, "`keep` or `drop` messages that have no route."},
    {"*.src-declarations", KEY_TEXT(texts[29]), NULL, "What it declares at the source, as a JSON array."},
    {"*.dest-declarations", KEY_TEXT(texts[30]), NULL, "Likewise at the destination."},
    KEY_END,
};
static_assert(sizeof(config_shovel_keys) / sizeof(config_shovel_keys[0]) == CONFIG_SHOVEL_KEYS + 1,
              "every key has a text");
