// SPDX-License-Identifier: Apache-2.0
// The names of records and queues. What is too long for a name is replaced by its hash.
#include "node/protocol/mqtt/misrouted_queues.h"
#include "node/protocol/mqtt/service.h"
#include <openssl/sha.h>
#include <stdio.h>

enum { NAME_PART_BYTES = 230, KEPT_BYTES = 190 };

struct mqtt_key mqtt_key_for(struct span vhost, struct span name)
{
    struct buf both = {0};
    buf_str32(&both, vhost);
    buf_span_bytes(&both, name);
    uint8_t hash[SHA256_DIGEST_LENGTH];
    SHA256(both.ptr, both.len, hash);
    buf_deinit(&both);
    struct mqtt_key key;
    for (size_t i = 0; i < sizeof(key.digits); i++) {
        key.digits[i] = "0123456789abcdef"[i % 2 ? hash[i / 2] & 15 : hash[i / 2] >> 4];
    }
    return key;
}

uint64_t mqtt_key_number(const struct mqtt_key *key)
{
    return hash_bytes(mqtt_key_span(key)) | 1;
}

// The broker removes line breaks from names, so a part that has one is hashed too.
static struct mqtt_name name_of(const char *prefix, struct span part, const char *suffix)
{
    size_t plain = 0;
    while (plain < part.len && part.ptr[plain] != '\r' && part.ptr[plain] != '\n') {
        plain++;
    }
    struct mqtt_name name;
    if (plain == part.len && plain <= NAME_PART_BYTES) {
        snprintf(name.text, sizeof(name.text), "%s%.*s%s", prefix, SPAN_TEXT(part), suffix);
        return name;
    }
    plain = plain < KEPT_BYTES ? plain : KEPT_BYTES;
    while (plain > 0 && (part.ptr[plain] & 0xC0) == 0x80) {  // Do not cut a UTF-8 sequence.
        plain--;
    }
    const struct mqtt_key key = mqtt_key_for(span_str(""), part);
    snprintf(name.text, sizeof(name.text), "%s%.*s-%.32s%s", prefix, (int)plain, part.ptr, key.digits,
             suffix);
    return name;
}

struct mqtt_name mqtt_session_queue_name(struct span client_id, uint8_t qos)
{
    return name_of(MQTT_SESSION_QUEUE_PREFIX, client_id, qos == 0 ? "qos0" : "qos1");
}

struct mqtt_name mqtt_shared_queue_name(struct span shared_filter)
{
    const size_t skipped = strlen("$share/");
    return name_of("mqtt-shared-", span_of(shared_filter.ptr + skipped, shared_filter.len - skipped), "");
}

bool mqtt_filter_of_shared_queue(struct span queue, struct mqtt_name *out)
{
    const size_t skipped = strlen("mqtt-shared-");
    if (!span_starts_with(queue, "mqtt-shared-")) {
        return false;
    }
    snprintf(out->text, sizeof(out->text), "$share/%.*s", (int)(queue.len - skipped), queue.ptr + skipped);
    return true;
}

struct mqtt_name mqtt_queue_name_of(struct span client_id, const struct mqtt_terms *t)
{
    return mqtt_filter_is_shared(t->filter) ? mqtt_shared_queue_name(t->filter)
                                            : mqtt_session_queue_name(client_id, mqtt_queue_qos(t));
}
