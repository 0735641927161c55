// SPDX-License-Identifier: Apache-2.0
// Finds the quorum queues that may hold messages (schema.h).
//
// A queue is unused only if every command after its snapshot is here, and is known to bring no message.
// A queue that was never used can have a snapshot too.
//
// A queue can have several Ra servers: if RabbitMQ is killed soon after a declaration, it forgets the server
// and starts another. Either may be the current one, so all of them must be unused.
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/tools/import/ra/ra_replay.h"
#include "node/tools/import/schema/schema.h"
#include <stdlib.h>

// Up to this machine version, that of RabbitMQ 4.2, a snapshot lies before the first message that is left.
enum { LAST_VERSION_WITH_EMPTY_SNAPSHOTS = 7 };

struct queue_use {
    bool is_found, is_used;
};

struct server_log {
    struct queue_use *queue;
    uint64_t snapshot_index, last_index;
};

struct search {
    struct import_dir *dir;
    struct map by_name;          // Has struct queue_use.
    struct map by_uid;           // Owns each struct server_log.
    struct map systems;          // The folders whose WAL is needed, each with its NUL.
    struct server_log *current;  // The one whose segments are being read.
    struct queue_use unknown;    // For servers that do not name their queue, which may be any.
    struct ra_decoded decoded;
};

static bool may_bring_a_message(const struct term *entry)
{
    static const char *const harmless[] = {"checkout",
                                           "credit",
                                           "down",
                                           "eval_consumer_timeouts",
                                           "garbage_collection",
                                           "machine_version",
                                           "nodedown",
                                           "nodeup",
                                           "purge",
                                           "purge_nodes",
                                           "register_enqueuer",
                                           "timeout",
                                           "update_config",
                                           "dlx"};
    if (!term_is_atom(term_at(entry, 0), "$usr")) {
        return false;
    }
    const struct term *tag = term_at(term_at(entry, 2), 0);
    for (size_t i = 0; i < sizeof(harmless) / sizeof(harmless[0]); i++) {
        if (term_is_atom(tag, harmless[i])) {
            return false;
        }
    }
    return true;
}

static enum rc visit_entry(void *ctx, struct import_file *file, struct span uid, const struct ra_entry *entry)
{
    struct search *s = ctx;
    struct server_log *log = uid.len > 0 ? map_get_bytes(&s->by_uid, uid) : s->current;
    if (log && !log->queue->is_used && entry->index > log->snapshot_index) {
        TRY(ra_entry_decode(file, entry, &s->decoded));
        log->queue->is_used = entry->index > log->last_index + 1 || may_bring_a_message(s->decoded.term);
        log->last_index = entry->index;
    }
    return RC_OK;
}

static enum rc read_snapshot(struct search *s, const char *folder, struct server_log *log)
{
    struct import_names names;
    enum rc rc = import_dir_list(s->dir, folder, "", &names);
    if (names.count > 0) {
        uint64_t version = 0;
        rc = ra_snapshot_meta(
            s->dir, import_path(folder, "%s/snapshot.dat", names.items[names.count - 1]).text, &s->decoded);
        const struct term *meta = rc == RC_OK ? s->decoded.term : NULL;
        if (!term_u64(term_get(meta, "index"), &log->snapshot_index) ||
            !term_u64(term_get(meta, "machine_version"), &version) ||
            version > LAST_VERSION_WITH_EMPTY_SNAPSHOTS) {
            log->queue->is_used = true;
        }
        log->last_index = log->snapshot_index;
    }
    import_names_deinit(&names);
    return rc == RC_NO_FILE || rc == RC_MALFORMED ? RC_OK : rc;
}

static enum rc visit_server(void *ctx, const struct ra_server *server)
{
    struct search *s = ctx;
    struct queue_use *queue = server->config ? map_get_bytes(&s->by_name, server->name) : &s->unknown;
    if (!queue) {
        return RC_OK;
    }
    queue->is_found = true;
    // A copied folder repeats a uid, and the WAL's entries could then belong to either server.
    struct server_log *log = map_get_bytes(&s->by_uid, span_str(server->uid));
    if (log) {
        log->queue->is_used = true;
        queue->is_used = true;
        return RC_OK;
    }
    log = mem_zalloc(sizeof(*log));
    log->queue = queue;
    map_put_bytes(&s->by_uid, span_str(server->uid), log);
    const struct import_path folder = import_path(server->system, "%s", server->uid);
    TRY(read_snapshot(s, import_path(folder.text, "snapshots").text, log));
    if (queue->is_used) {
        return RC_OK;
    }
    s->current = log;
    map_put_bytes(&s->systems, span_of(server->system, strlen(server->system) + 1), s);
    return ra_each_segment_entry(s->dir, folder.text, visit_entry, s);
}

static enum rc read_logs(struct search *s, const char *node)
{
    TRY(ra_each_server(s->dir, import_path(node, "quorum").text, visit_server, s));
    struct span folder;
    for (uint32_t pos = 0; map_next(&s->systems, &pos, NULL, &folder);) {
        TRY(ra_each_wal_entry(s->dir, (const char *)folder.ptr, visit_entry, s));
    }
    return RC_OK;
}

enum rc schema_find_used_quorum_queues(struct import_dir *dir, const char *node, const struct schema *schema,
                                       bool *is_used)
{
    struct search s = {.dir = dir};
    struct queue_use *uses = mem_zalloc((schema->queues_count + 1) * sizeof(*uses));
    map_init_bytes(&s.by_name);
    map_init_bytes(&s.by_uid);
    map_init_bytes(&s.systems);
    for (size_t i = 0; i < schema->queues_count; i++) {
        if (schema->queues[i].type == SCHEMA_QUORUM) {
            map_put_bytes(&s.by_name, schema->queues[i].state_name, &uses[i]);
        }
    }
    const enum rc rc = map_count(&s.by_name) > 0 ? read_logs(&s, node) : RC_OK;
    for (size_t i = 0; i < schema->queues_count; i++) {
        const bool may_be_used = uses[i].is_used || !uses[i].is_found || s.unknown.is_used;
        is_used[i] = schema->queues[i].type == SCHEMA_QUORUM && may_be_used;
    }
    struct server_log *log;
    for (uint32_t pos = 0; (log = map_next(&s.by_uid, &pos, NULL, NULL));) {
        free(log);
    }
    map_deinit(&s.by_name);
    map_deinit(&s.by_uid);
    map_deinit(&s.systems);
    ra_decoded_deinit(&s.decoded);
    free(uses);
    return rc;
}
