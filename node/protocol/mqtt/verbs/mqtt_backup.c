// SPDX-License-Identifier: Apache-2.0
// Saving and restoring the retained messages and lasting sessions of one vhost (docs/backup.md).
//
// The node keeps nothing between two requests of a backup. The records of each kind are divided into parts by
// a hash of their keys, and the cursor names the kind, the next part and the number of parts.
#include "node/base/slice.h"
#include "node/mgmt/backup/backup.h"
#include "node/protocol/mqtt/client.h"
#include <inttypes.h>

enum { PART_BYTES = 512 << 10, COMMAND_RECORDS_MAX = 256, COMMAND_BYTES = 256 << 10 };

// ---- backup_mqtt ----

struct saving {
    struct position {
        uint64_t kind, part, parts;  // No parts: they have not been counted yet.
    } at;
    struct mgmt_request *request;
    struct map_cursor records;
    struct buf batch;
    uint64_t count;
};

static bool save_record(void *ctx)
{
    struct saving *s = ctx;
    const struct mqtt_record *record = map_cursor_next(&s->records);
    if (record && hash_u64(mqtt_key_number(&record->key)) % s->at.parts == s->at.part &&
        !(record->kind == MQTT_SESSIONS && mqtt_session_is_only_owner(record->payload))) {
        buf_str32(&s->batch, record->payload);
        s->count++;
    }
    return record != NULL;
}

// Retained messages come first, so that a restored will can replace one.
static json_t *next_cursor(const struct position *at)
{
    if (at->part + 1 < at->parts) {
        return json_sprintf("%" PRIu64 ":%" PRIu64 ":%" PRIu64, at->kind, at->part + 1, at->parts);
    }
    return at->kind == MQTT_RETAINED ? json_sprintf("%d:0:0", MQTT_SESSIONS) : NULL;
}

static void answer_saved(void *ctx)
{
    struct saving *s = ctx;
    mgmt_answer(s->request, backup_batch_answer(s->count > 0 ? buf_span(&s->batch) : span_str(""), s->count,
                                                next_cursor(&s->at)));
    buf_deinit(&s->batch);
    free(s);
}

static bool read_cursor(const char *text, struct position *at)
{
    char *end;
    at->kind = strtoull(text, &end, 10);
    at->part = *end == ':' ? strtoull(end + 1, &end, 10) : UINT64_MAX;
    at->parts = *end == ':' ? strtoull(end + 1, &end, 10) : 0;
    return *end == '\0' && at->kind <= MQTT_RETAINED && (at->part == 0 || at->part < at->parts);
}

static void backup_mqtt(struct mgmt_request *r)
{
    struct position at = {.kind = MQTT_RETAINED};
    if (request_arg(r, 0) && !read_cursor(request_arg(r, 0), &at)) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the cursor is malformed");
        return;
    }
    const struct mqtt_service *service = request_protocol(r, "mqtt");
    const struct mqtt_batch head = {.vhost = span_str(broker_vhost_info(request_vhost(r))->name),
                                    .kind = (enum mqtt_record_kind)at.kind,
                                    .saved_at_ms = mqtt_wall_ms(service)};
    if (at.parts == 0) {
        at.parts = mqtt_store_usage(service, head.vhost, head.kind).bytes / PART_BYTES + 1;
    }
    struct saving *s = mem_alloc(sizeof(*s));
    *s = (struct saving){.at = at, .request = r};
    mqtt_batch_put_head(&s->batch, &head);
    mqtt_store_open(service, head.vhost, head.kind, &s->records);
    slice_start("saving MQTT records", save_record, answer_saved, s);
}

// ---- restore_mqtt ----

struct restoring {
    struct mgmt_request *request;  // It holds the bytes of the batch.
    struct mqtt_service *service;
    struct mqtt_batch batch;
    struct reader rest;
    uint64_t written, writing, kept;
};

static void restore_some(void *ctx);

static void on_restored(void *ctx, const struct meta_result *result)
{
    struct restoring *s = ctx;
    if (result->rc == RC_OK) {
        s->written += s->writing;
        restore_some(s);
    } else {
        mgmt_fail(s->request, result->rc, EXIT_TEMPFAIL, "the metadata store has not taken them: %s",
                  rc_text(result->rc));
        free(s);
    }
}

static void restore_some(void *ctx)
{
    struct restoring *s = ctx;
    if (reader_left(&s->rest) == 0) {
        mgmt_answer(s->request, json_pack("{s:i, s:I, s:I}", "exit", EXIT_OK, "written",
                                          (json_int_t)s->written, "kept", (json_int_t)s->kept));
        free(s);
        return;
    }
    const bool overwrites = request_flag(s->request, "overwrite");
    struct meta_command command;
    meta_command_init(&command);
    struct buf payload = {0};
    s->writing = 0;
    for (int i = 0; i < COMMAND_RECORDS_MAX && command.bytes.len < COMMAND_BYTES && reader_left(&s->rest) > 0;
         i++) {
        payload.len = 0;
        const struct span name =
            mqtt_batch_restore(&s->batch, reader_str32(&s->rest), mqtt_wall_ms(s->service), &payload);
        const struct mqtt_key key = mqtt_key_for(s->batch.vhost, name);
        if (!overwrites && mqtt_store_find(s->service, s->batch.vhost, s->batch.kind, &key)) {
            s->kept++;
        } else {
            mqtt_store_put(&command, s->batch.kind, &key, buf_span(&payload));
            s->writing++;
        }
    }
    buf_deinit(&payload);
    if (s->writing > 0) {
        mqtt_store_submit(s->service, &command, on_restored, s);
    } else {
        meta_command_deinit(&command);
        slice_defer("restoring MQTT records", restore_some, s);
    }
}

// The limits on retained messages and sessions apply only to what arrives afterwards.
static void restore_mqtt(struct mgmt_request *r)
{
    struct mqtt_service *service = request_protocol(r, "mqtt");
    struct mqtt_batch batch;
    if (!mqtt_batch_read(json_attachment(r->request), &batch) ||
        !span_equal(batch.vhost, span_str(broker_vhost_info(request_vhost(r))->name))) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the batch is malformed, or is for another vhost");
    } else if (!session_service_has_level(service->sessions, CLUSTER_LEVEL_FOURTH)) {
        mgmt_fail(r, RC_CONFLICT, EXIT_UNAVAILABLE,
                  "they cannot be restored until every node of the cluster runs this version of Warren");
    } else {
        struct restoring *s = mem_alloc(sizeof(*s));
        *s = (struct restoring){
            .request = r, .service = service, .batch = batch, .rest = reader_of(batch.records)};
        restore_some(s);
    }
}

static const struct mgmt_op ops[] = {
    {.name = "backup_mqtt", .run = backup_mqtt, .usage = "[CURSOR]", .flags = MGMT_INTERNAL | MGMT_IN_VHOST},
    {.name = "restore_mqtt",
     .run = restore_mqtt,
     .usage = "[--overwrite]",
     .flags = MGMT_INTERNAL | MGMT_IN_VHOST | MGMT_WRITES_METADATA},
};
MGMT_SUBJECT(mgmt_mqtt_backup_ops, NULL, ops);
