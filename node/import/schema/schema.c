// SPDX-License-Identifier: Apache-2.0
// Chooses a node's metadata store, and names the folders of its vhosts and queues (schema.h).
#include "node/import/schema/schema.h"
#include "node/import/khepri/khepri.h"
#include "node/import/mnesia/mnesia.h"
#include "node/import/schema/schema_records.h"
#include <openssl/evp.h>
#include <stdlib.h>

enum { MD5_BYTES = 16, MD5_BASE36_DIGITS = 25 };

// The feature flags are beside the node's folder, and so may be out of reach. RabbitMQ deletes Mnesia's files
// when it has moved to Khepri.
static enum rc choose_store(struct import_dir *dir, const char *node, struct schema *schema)
{
    const struct term *flags = NULL;
    const enum rc rc =
        import_dir_read_term(dir, import_path("", "%s-feature_flags", node).text, &schema->arena, &flags);
    if (rc == RC_NO_FILE) {
        schema->is_khepri =
            import_dir_kind(dir, import_path(node, "rabbit_vhost.DCD").text) == IMPORT_ABSENT &&
            import_dir_kind(dir, import_path(node, "coordination").text) != IMPORT_ABSENT;
        return RC_OK;
    }
    schema->is_khepri = term_has_atom(flags, "khepri_db");
    return rc;
}

enum rc schema_read(struct import_dir *dir, const char *node, struct schema *out)
{
    struct schema_records records;
    const struct import_record_sink sink = schema_records_init(&records, dir, out);
    enum rc rc = choose_store(dir, node, out);
    if (rc == RC_OK) {
        rc = out->is_khepri ? khepri_read(dir, node, &sink) : mnesia_read(dir, node, &sink);
    }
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
