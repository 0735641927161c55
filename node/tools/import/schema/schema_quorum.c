// SPDX-License-Identifier: Apache-2.0
// Gives the log of each quorum queue to a quorum_bound (schema.h). The shared WAL is read once for all.
//
// A queue can have several Ra servers: if RabbitMQ is killed soon after a declaration, it forgets the server
// and starts another. Either may be the current one, so the highest bound counts.
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/tools/import/ra/ra_replay.h"
#include "node/tools/import/schema/quorum_bound.h"
#include "node/tools/import/schema/schema.h"
#include <stdlib.h>

enum {
    // Up to this machine version, that of RabbitMQ 4.2, a snapshot lies before the first message that is
    // left.
    LAST_VERSION_WITH_EMPTY_SNAPSHOTS = 7,
    STATE_BYTES_MAX = 16 << 20,  // A larger state has a deep backlog, and is not worth the memory.
};

struct queue_use {
    bool is_found;
    uint64_t messages_max;
};

struct server_log {
    struct queue_use *queue;
    struct quorum_bound bound;
    bool has_only_arrivals;  // No message is left from before `state_index`.
    uint64_t state_index, last_index;
    uint64_t needed_index;                     // Of the newest saved state, which may be torn.
    uint64_t last_raft_term, raft_term_index;  // Of the last entry, and where that term has begun.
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

// After a crash an entry can be in a segment and in the WAL. One that replaces another has a later Raft term.
static bool is_repeat(const struct server_log *log, const struct ra_entry *entry)
{
    if (entry->index >= log->raft_term_index) {
        return entry->raft_term == log->last_raft_term;
    }
    return entry->raft_term < log->last_raft_term;
}

static enum rc visit_entry(void *ctx, struct import_file *file, struct span uid, const struct ra_entry *entry)
{
    struct search *s = ctx;
    struct server_log *log = uid.len > 0 ? map_get_bytes(&s->by_uid, uid) : s->current;
    if (!log || !log->bound.is_known || entry->index <= log->state_index) {
        return RC_OK;
    }
    if (entry->index != log->last_index + 1) {
        log->bound.is_known = entry->index <= log->last_index && is_repeat(log, entry);
        return RC_OK;
    }
    TRY(ra_entry_decode(file, entry, &s->decoded));
    quorum_bound_apply(&log->bound, entry->index, s->decoded.term);
    log->last_index = entry->index;
    if (entry->raft_term != log->last_raft_term) {
        log->last_raft_term = entry->raft_term;
        log->raft_term_index = entry->index;
    }
    return RC_OK;
}

// Starts from the newest state of this kind, if that is whole and newer than the present one.
static enum rc read_state(struct search *s, const char *folder, const char *kind, struct server_log *log)
{
    struct import_names names;
    enum rc rc = import_dir_list(s->dir, import_path(folder, "%s", kind).text, "", &names);
    const char *name = names.count > 0 ? names.items[names.count - 1] : NULL;
    struct span bytes = {0};
    if (name) {
        const char *separator = strchr(name, '_');
        log->needed_index =
            max_u64(log->needed_index, separator ? strtoull(separator + 1, NULL, 16) : UINT64_MAX);
        rc = ra_snapshot_meta(s->dir, import_path(folder, "%s/%s/snapshot.dat", kind, name).text, &s->decoded,
                              &bytes);
    }
    uint64_t index, version;
    if (name && rc == RC_OK && term_u64(term_get(s->decoded.term, "index"), &index) &&
        index > log->state_index && term_u64(term_get(s->decoded.term, "machine_version"), &version)) {
        const struct term *state = NULL;
        const bool is_read =
            bytes.len <= STATE_BYTES_MAX && term_decode(&s->decoded.arena, bytes, &state) == RC_OK;
        quorum_bound_deinit(&log->bound);
        quorum_bound_init(&log->bound, NULL);
        quorum_bound_restore(&log->bound, version, is_read ? state : NULL);
        log->state_index = log->last_index = index;
        log->has_only_arrivals =
            strcmp(kind, "snapshots") == 0 && version <= LAST_VERSION_WITH_EMPTY_SNAPSHOTS;
    }
    import_names_deinit(&names);
    return rc == RC_NO_FILE || rc == RC_MALFORMED ? RC_OK : rc;
}

// A segment that cannot be read need not be damaged. A crash tears one, and a compaction leaves links.
static void read_segments(struct search *s, const char *folder, struct server_log *log)
{
    struct import_dir quiet = import_dir_quiet(s->dir);
    s->current = log;
    if (ra_each_segment_entry(&quiet, folder, visit_entry, s) != RC_OK) {
        log->bound.is_known = false;
    }
    import_dir_close(&quiet);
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
        log->bound.is_known = false;
        queue->messages_max = SCHEMA_UNKNOWN_COUNT;
        return RC_OK;
    }
    log = mem_alloc(sizeof(*log));
    *log = (struct server_log){.queue = queue, .has_only_arrivals = true};
    quorum_bound_init(&log->bound, server->config);
    map_put_bytes(&s->by_uid, span_str(server->uid), log);
    const struct import_path folder = import_path(server->system, "%s", server->uid);
    TRY(read_state(s, folder.text, "snapshots", log));
    TRY(read_state(s, folder.text, "checkpoints", log));
    TRY(read_state(s, folder.text, "recovery_checkpoint", log));
    read_segments(s, folder.text, log);
    map_put_bytes(&s->systems, span_of(server->system, strlen(server->system) + 1), s);
    return RC_OK;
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

static uint64_t bound_of(const struct server_log *log)
{
    const struct quorum_bound *b = &log->bound;
    if (!b->is_known || log->last_index < log->needed_index) {
        return SCHEMA_UNKNOWN_COUNT;
    }
    return min_u64(b->has_count ? b->count : SCHEMA_UNKNOWN_COUNT,
                   log->has_only_arrivals ? b->arrivals : SCHEMA_UNKNOWN_COUNT);
}

void schema_bound_quorum_queues(struct import_dir *dir, const char *node, struct schema *schema)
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
    const bool is_read = map_count(&s.by_name) == 0 || read_logs(&s, node) == RC_OK;
    struct server_log *log;
    for (uint32_t pos = 0; (log = map_next(&s.by_uid, &pos, NULL, NULL));) {
        log->queue->messages_max = max_u64(log->queue->messages_max, bound_of(log));
        quorum_bound_deinit(&log->bound);
        free(log);
    }
    for (size_t i = 0; i < schema->queues_count; i++) {
        if (schema->queues[i].type == SCHEMA_QUORUM) {
            schema->queues[i].messages_max = is_read && uses[i].is_found
                                                 ? max_u64(uses[i].messages_max, s.unknown.messages_max)
                                                 : SCHEMA_UNKNOWN_COUNT;
        }
    }
    map_deinit(&s.by_name);
    map_deinit(&s.by_uid);
    map_deinit(&s.systems);
    ra_decoded_deinit(&s.decoded);
    free(uses);
}
