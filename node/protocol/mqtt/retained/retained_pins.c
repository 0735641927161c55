// SPDX-License-Identifier: Apache-2.0
// Keeping a large retained message for the sessions that have not acknowledged it.
//
// Their records hold only its head, which names parts in the metadata store. That pins the parts:
// retained_expiry.c does not delete them, whatever becomes of the topic. A message that has no parts is first
// copied into some, once for all sessions.
//
// A session stores the head, then writes the record above the parts again, and only then sends the message.
// So a deletion that was decided before the pin either fails, or makes that write fail.
#include "node/base/mem.h"
#include "node/protocol/mqtt/retained/retained_index.h"
#include <stdlib.h>

struct pin {
    uint32_t count;  // Of the entries that name the parts.
    uint32_t bytes;
};

bool mqtt_owed_pins(const struct mqtt_owed *owed, struct mqtt_retained_head *head)
{
    return owed->record.len > 0 && mqtt_retained_head_read(owed->record, head) && head->parts_key.len > 0;
}

struct mqtt_key retained_copy_key(struct span vhost, struct span topic, uint64_t version,
                                  int64_t published_at_ms)
{
    struct buf name = {0};
    buf_u64(&name, version);
    buf_u64(&name, (uint64_t)published_at_ms);  // A restored session may know that version from elsewhere.
    buf_span_bytes(&name, topic);
    const struct mqtt_key key = mqtt_key_for(vhost, buf_span(&name));
    buf_deinit(&name);
    return key;
}

static void add_pin(struct mqtt_service *s, struct mqtt_vhost_records *v,
                    const struct mqtt_retained_head *head)
{
    struct pin *pin = map_get_bytes(&v->pins, head->parts_key);
    if (!pin) {
        pin = mem_alloc(sizeof(*pin));
        *pin = (struct pin){.bytes = head->record_bytes};
        map_put_bytes(&v->pins, head->parts_key, pin);
        s->store.usage[MQTT_SESSIONS].memory += pin->bytes;
        v->usage[MQTT_SESSIONS].memory += pin->bytes;
    }
    pin->count++;
}

static void remove_pin(struct mqtt_service *s, struct mqtt_vhost_records *v, struct span key)
{
    struct pin *pin = map_get_bytes(&v->pins, key);
    assert(pin && pin->count > 0);
    if (--pin->count > 0) {
        return;
    }
    s->store.usage[MQTT_SESSIONS].memory -= pin->bytes;
    v->usage[MQTT_SESSIONS].memory -= pin->bytes;
    free(map_remove_bytes(&v->pins, key));
    if (s->shared->cluster.worker == 0) {
        struct retained_index *index = retained_lock(s);
        index->have_parts_changed = true;
        retained_unlock(index);
        s->retained.due_ns = 0;
    }
}

void mqtt_pins_count(struct mqtt_service *s, struct mqtt_vhost_records *v, struct span outbox, int sign)
{
    struct reader r = reader_of(outbox);
    for (struct mqtt_owed owed; mqtt_owed_next(&r, &owed);) {
        struct mqtt_retained_head head;
        if (!mqtt_owed_pins(&owed, &head)) {
            continue;
        }
        if (sign > 0) {
            add_pin(s, v, &head);
        } else {
            remove_pin(s, v, head.parts_key);
        }
    }
}

uint32_t retained_pinned_bytes(const struct mqtt_service *s, struct span vhost, struct span key)
{
    const struct mqtt_vhost_records *v = map_get_bytes(&s->store.vhosts, vhost);
    const struct pin *pin = v ? map_get_bytes(&v->pins, key) : NULL;
    return pin ? pin->bytes : 0;
}

bool retained_is_pinned(const struct mqtt_service *s, struct span vhost, const struct mqtt_key *key)
{
    return retained_pinned_bytes(s, vhost, mqtt_key_span(key)) > 0;
}

bool mqtt_pins_next(const struct mqtt_service *s, struct span vhost, const struct mqtt_key *after,
                    struct mqtt_retained_head *out)
{
    const struct mqtt_vhost_records *v = map_get_bytes(&s->store.vhosts, vhost);
    *out = (struct mqtt_retained_head){0};
    uint32_t pos = 0;
    struct span key;
    for (const struct pin *pin; v && (pin = map_next(&v->pins, &pos, NULL, &key));) {
        const bool is_lowest = !out->parts_key.ptr || memcmp(key.ptr, out->parts_key.ptr, key.len) < 0;
        if (is_lowest && memcmp(key.ptr, after->digits, key.len) > 0) {
            out->parts_key = key;
            out->record_bytes = pin->bytes;
        }
    }
    return out->parts_key.len > 0;
}

bool mqtt_may_pin(const struct mqtt_service *s, struct span record, const struct mqtt_key *key)
{
    const struct span vhost = mqtt_record_vhost(record);
    return retained_is_pinned(s, vhost, key) || !mqtt_sessions_are_overfull(s, vhost, record.len);
}
