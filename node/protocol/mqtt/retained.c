// SPDX-License-Identifier: Apache-2.0
#include "node/protocol/mqtt/client.h"

// A message may always replace one that is no smaller.
static bool retained_fits(const struct mqtt_service *s, struct span vhost, const struct mqtt_key *key,
                          size_t bytes)
{
    const struct mqtt_record *old = mqtt_store_find(s, vhost, MQTT_RETAINED, key);
    const struct mqtt_usage all = s->store.usage[MQTT_RETAINED],
                            own = mqtt_store_usage(s, vhost, MQTT_RETAINED);
    const size_t freed = old ? old->payload.len : 0;
    return bytes <= freed ||
           (bytes <= META_PAYLOAD_MAX &&
            mqtt_is_within(s, all.bytes + bytes - freed, own.bytes + bytes - freed,
                           s->settings.retained_bytes_max) &&
            (old || mqtt_is_within(s, all.count + 1, own.count + 1, s->settings.retained_max)));
}

bool mqtt_retained_add(struct mqtt_service *s, struct meta_command *command, struct span vhost,
                       const struct mqtt_message *m)
{
    if (m->payload.len > META_PAYLOAD_MAX) {
        return false;
    }
    const struct mqtt_key key = mqtt_key_for(vhost, m->topic);
    if (m->payload.len == 0) {
        const struct meta_path path = mqtt_store_path(MQTT_RETAINED, &key);
        meta_delete(command, &path, META_IF_ANY, 0);
        return true;
    }
    struct buf payload = {0};
    mqtt_retained_put(&payload, vhost, m);
    const bool fits = retained_fits(s, vhost, &key, payload.len);
    if (fits) {
        mqtt_store_put(command, MQTT_RETAINED, &key, buf_span(&payload));
    }
    buf_deinit(&payload);
    return fits;
}

bool mqtt_retain(struct mqtt_service *s, struct span vhost, const struct mqtt_key *publisher,
                 const struct mqtt_message *m, meta_done_fn *done, void *ctx)
{
    struct meta_command command;
    meta_command_init(&command);
    mqtt_require_unchanged(&command, publisher, mqtt_store_find(s, vhost, MQTT_SESSIONS, publisher));
    if (!mqtt_retained_add(s, &command, vhost, m)) {
        meta_command_deinit(&command);
        return false;
    }
    mqtt_store_submit(s, &command, done, ctx);
    return true;
}
