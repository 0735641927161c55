// SPDX-License-Identifier: Apache-2.0
// Chooses a node's metadata store, and names the folders of its vhosts and queues (schema.h).
#include "node/tools/import/schema/schema.h"
#include "node/tools/import/khepri/khepri.h"
#include "node/tools/import/mnesia/mnesia.h"
#include "node/tools/import/schema/schema_records.h"
#include <openssl/evp.h>
#include <stdlib.h>

enum { MD5_BYTES = 16, MD5_BASE36_DIGITS = 25 };

// RabbitMQ deletes Mnesia's files some time after it has moved to Khepri, so this is only a guess.
static bool looks_like_khepri(struct import_dir *dir, const char *node)
{
    return import_dir_kind(dir, import_path(node, "rabbit_vhost.DCD").text) == IMPORT_ABSENT &&
           import_dir_kind(dir, import_path(node, "coordination").text) != IMPORT_ABSENT;
}

enum rc schema_read(struct import_dir *dir, const char *node, enum schema_store store, struct schema *out)
{
    struct schema_records records;
    const struct import_record_sink sink = schema_records_init(&records, dir, out);
    out->is_khepri = store == SCHEMA_STORE_UNKNOWN ? looks_like_khepri(dir, node) : store == SCHEMA_IN_KHEPRI;
    enum rc rc = out->is_khepri ? khepri_read(dir, node, &sink) : mnesia_read(dir, node, &sink);
    if (rc == RC_OK && out->is_khepri) {
        rc = mnesia_read_plugins(dir, node, &sink);
    }
    schema_records_deinit(&records);
    return rc;
}

void schema_deinit(struct schema *schema)
{
    json_decref(schema->definitions);
    json_decref(schema->members);
    json_decref(schema->other_tables);
    free(schema->queues);
    term_arena_deinit(&schema->arena);
    *schema = (struct schema){0};
}

// The folder is named by the MD5 of `name`, as one number in base 36.
static struct import_path hashed_folder(const char *parent, const char *middle, struct span name)
{
    uint8_t number[MD5_BYTES];
    const int is_hashed = EVP_Digest(name.ptr, name.len, number, NULL, EVP_md5(), NULL);
    assert(is_hashed);
    char digits[MD5_BASE36_DIGITS + 1] = "";
    for (int at = MD5_BASE36_DIGITS - 1; at >= 0; at--) {
        unsigned rest = 0;
        for (size_t i = 0; i < MD5_BYTES; i++) {
            rest = rest << 8 | number[i];
            number[i] = (uint8_t)(rest / 36);
            rest %= 36;
        }
        digits[at] = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"[rest];
    }
    return import_path(parent, "%s/%s", middle, &digits[strspn(digits, "0")]);
}

struct import_path schema_vhost_folder(const char *node, const char *vhost)
{
    return hashed_folder(node, "msg_stores/vhosts", span_str(vhost));
}

struct import_path schema_queue_folder(const char *node, const struct schema_queue *queue, int priority)
{
    assert(queue->type != SCHEMA_QUORUM);
    if (queue->type == SCHEMA_STREAM) {
        return import_path(node, "stream/%.*s", (int)queue->state_name.len, queue->state_name.ptr);
    }
    struct buf name = {0};
    buf_printf(&name, "queue%s", queue->vhost);
    buf_span_bytes(&name, queue->name);
    if (priority != SCHEMA_NO_PRIORITY) {
        buf_u16be(&name, (uint8_t)priority);
    }
    const struct import_path folder =
        hashed_folder(schema_vhost_folder(node, queue->vhost).text, "queues", buf_span(&name));
    buf_deinit(&name);
    return folder;
}
