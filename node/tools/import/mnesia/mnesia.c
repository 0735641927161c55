// SPDX-License-Identifier: Apache-2.0
// Recovers Mnesia's disk tables (mnesia.h).
//
// TABLE.DCD has a table's records, and TABLE.DCL the changes since. PREVIOUS.LOG and LATEST.LOG have the
// transactions that may not be in those yet, also after a clean stop. Applying one twice does no harm.
#include "node/tools/import/mnesia/mnesia.h"
#include "node/base/escape.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/tools/import/mnesia/disk_log.h"
#include <stdlib.h>

static const char *const table_names[IMPORT_RECORD_KINDS] = {
    [IMPORT_VHOST] = "rabbit_vhost",
    [IMPORT_USER] = "rabbit_user",
    [IMPORT_PERMISSION] = "rabbit_user_permission",
    [IMPORT_TOPIC_PERMISSION] = "rabbit_topic_permission",
    [IMPORT_PARAMETER] = "rabbit_runtime_parameters",
    [IMPORT_EXCHANGE] = "rabbit_durable_exchange",
    [IMPORT_QUEUE] = "rabbit_durable_queue",
    [IMPORT_BINDING] = "rabbit_durable_route",
};

enum { COMMIT_DECISION_AT = 2, COMMIT_DISK_AT = 4, COMMIT_DISK_ONLY_AT, COMMIT_SCHEMA_AT = 7, COMMIT_FIELDS };
enum { DECISION_ID_AT = 1, DECISION_OUTCOME_AT, DECISION_FIELDS = 5 };

// What a table has under one key.
struct row {
    // A plugin's table may be large and may have several records for a key, so only their hashes are kept.
    struct map hashes;
    struct import_place place;
    size_t len;
    uint8_t record[];  // Encoded. It is empty in a plugin's table.
};

struct table {
    bool is_of_plugin;
    struct map rows;  // By their encoded keys.
};

struct mnesia {
    struct import_dir *dir;
    const char *node;
    struct map tables;        // By name.
    struct table *loading;    // The table whose .DCD file is being read.
    struct map committed;     // The encoded ids of the transactions whose last decision is to commit.
    struct term_arena paths;  // Of the rows' places.
    struct buf key, value;
};

static struct span encoded(const struct term *t, struct buf *out)
{
    out->len = 0;
    term_encode(t, out);
    return buf_span(out);
}

static struct table *table_named(struct mnesia *m, struct span name)
{
    struct table *table = map_get_bytes(&m->tables, name);
    if (!table) {
        table = mem_alloc(sizeof(*table));
        table->is_of_plugin = true;
        map_init_bytes(&table->rows);
        map_put_bytes(&m->tables, name, table);
    }
    return table;
}

static void free_row(struct row *row)
{
    if (row) {
        map_deinit(&row->hashes);
        free(row);
    }
}

static void clear_table(struct table *table)
{
    struct row *row;
    for (uint32_t pos = 0; (row = map_next(&table->rows, &pos, NULL, NULL));) {
        free_row(row);
    }
    map_deinit(&table->rows);
    map_init_bytes(&table->rows);
}

static enum rc not_understood(struct mnesia *m, struct import_place place, const char *what)
{
    return import_damage(m->dir, place.path, place.offset, "this is no %s that Mnesia writes for RabbitMQ",
                         what);
}

static enum rc write_record(struct mnesia *m, struct table *table, const struct term *record,
                            struct import_place place)
{
    if (!term_is(record, TERM_TUPLE) || record->count < 2) {
        return not_understood(m, place, "record");
    }
    const struct span key = encoded(term_at(record, 1), &m->key), value = encoded(record, &m->value);
    struct row *row = map_get_bytes(&table->rows, key);
    if (!row || !table->is_of_plugin) {
        const size_t len = table->is_of_plugin ? 0 : value.len;
        free_row(row);
        row = mem_alloc(sizeof(*row) + len);
        *row = (struct row){.place = place, .len = len};
        memcpy(row->record, value.ptr, len);
        map_init_u64(&row->hashes);
        map_put_bytes(&table->rows, key, row);
    }
    if (table->is_of_plugin) {
        map_put(&row->hashes, hash_bytes(value), row);
    }
    return RC_OK;
}

static void delete_object(struct mnesia *m, struct table *table, struct span key, const struct term *record)
{
    struct row *row = map_get_bytes(&table->rows, key);
    if (!row) {
        return;
    }
    const struct span value = encoded(record, &m->value);
    map_remove(&row->hashes, hash_bytes(value));
    if (table->is_of_plugin ? map_count(&row->hashes) == 0
                            : span_equal(value, span_of(row->record, row->len))) {
        free_row(map_remove_bytes(&table->rows, key));
    }
}

// {{Table, Key}, Value, Operation}. A list of values stands for one operation on each.
static enum rc apply_operation(void *ctx, const struct term *item, struct import_place place)
{
    struct mnesia *m = ctx;
    const struct term *target = term_at(item, 0), *values = term_at(item, 1), *operation = term_at(item, 2);
    if (!term_is_tuple(item, 3) || !term_is_tuple(target, 2) || !term_is(term_at(target, 0), TERM_ATOM)) {
        return not_understood(m, place, "operation");
    }
    struct table *table = table_named(m, term_bytes(term_at(target, 0)));
    const bool is_list = term_is(values, TERM_LIST);
    for (uint32_t i = 0; i < (is_list ? values->count : 1); i++) {
        const struct term *value = is_list ? term_at(values, i) : values;
        if (term_is_atom(operation, "write") ||
            (table->is_of_plugin && term_is_atom(operation, "update_counter"))) {
            TRY(write_record(m, table, value, place));
        } else if (term_is_atom(operation, "delete")) {
            free_row(map_remove_bytes(&table->rows, encoded(term_at(target, 1), &m->key)));
        } else if (term_is_atom(operation, "delete_object")) {
            delete_object(m, table, encoded(term_at(target, 1), &m->key), value);
        } else if (term_is_atom(operation, "clear_table")) {
            clear_table(table);
        } else {
            return import_damage(m->dir, place.path, place.offset, "the operation '%s' is unknown",
                                 escape_name(term_bytes(operation)).text);
        }
    }
    return RC_OK;
}

// {op, Name, ...}. A transformation of a table is followed by its new records. The operations that are not
// named here change no record.
static enum rc apply_schema_operation(void *ctx, const struct term *item, struct import_place place)
{
    struct mnesia *m = ctx;
    const struct term *name = term_at(item, 1);
    if (!term_is_atom(term_at(item, 0), "op")) {
        return not_understood(m, place, "change of the schema");
    }
    if (term_is_atom(name, "rec") && term_is_atom(term_at(item, 2), "disc_copies")) {
        return apply_operation(m, term_at(item, 3), place);
    }
    if (term_is_atom(name, "delete_table") || term_is_atom(name, "clear_table") ||
        term_is_atom(name, "restore_recreate")) {
        clear_table(table_named(m, term_bytes(term_get(term_at(item, 2), "name"))));
    }
    return RC_OK;
}

static enum rc apply_each(struct mnesia *m, const struct term *list, disk_log_fn *apply,
                          struct import_place place)
{
    if (!term_is(list, TERM_LIST)) {
        return not_understood(m, place, "list");
    }
    for (uint32_t i = 0; i < list->count; i++) {
        TRY(apply(m, term_at(list, i), place));
    }
    return RC_OK;
}

static enum rc note_decision(void *ctx, const struct term *item, struct import_place place)
{
    static const char *const other_tags[] = {"trans_tid", "mnesia_up", "mnesia_down", "master_nodes"};
    struct mnesia *m = ctx;
    if (term_is_record(item, "decision_list", 2)) {
        return apply_each(m, term_at(item, 1), note_decision, place);
    }
    if (term_is_record(item, "decision", DECISION_FIELDS)) {
        const struct span id = encoded(term_at(item, DECISION_ID_AT), &m->key);
        const struct term *outcome = term_at(item, DECISION_OUTCOME_AT);
        if (term_is_atom(outcome, "committed")) {
            map_put_bytes(&m->committed, id, m);
        } else if (term_is_atom(outcome, "aborted")) {
            map_remove_bytes(&m->committed, id);
        } else if (!term_is_atom(outcome, "presume_abort") && !term_is_atom(outcome, "unclear") &&
                   !term_is_atom(outcome, "pre_commit")) {
            return not_understood(m, place, "decision");
        }
        return RC_OK;
    }
    for (size_t i = 0; i < sizeof(other_tags) / sizeof(other_tags[0]); i++) {
        if (term_is_atom(term_at(item, 0), other_tags[i])) {
            return RC_OK;
        }
    }
    return term_is_record(item, "commit", COMMIT_FIELDS) ? RC_OK : not_understood(m, place, "log entry");
}

static enum rc apply_commit(void *ctx, const struct term *item, struct import_place place)
{
    struct mnesia *m = ctx;
    if (!term_is_record(item, "commit", COMMIT_FIELDS)) {
        return RC_OK;  // note_decision has checked it.
    }
    const struct term *decision = term_at(item, COMMIT_DECISION_AT);
    if (term_is_record(decision, "decision", DECISION_FIELDS)) {
        if (!map_get_bytes(&m->committed, encoded(term_at(decision, DECISION_ID_AT), &m->key))) {
            return RC_OK;
        }
    } else if (!term_is_atom(decision, "presume_commit")) {
        return not_understood(m, place, "decision");
    }
    TRY(apply_each(m, term_at(item, COMMIT_SCHEMA_AT), apply_schema_operation, place));
    TRY(apply_each(m, term_at(item, COMMIT_DISK_AT), apply_operation, place));
    return apply_each(m, term_at(item, COMMIT_DISK_ONLY_AT), apply_operation, place);
}

static enum rc load_record(void *ctx, const struct term *item, struct import_place place)
{
    struct mnesia *m = ctx;
    return write_record(m, m->loading, item, place);
}

static enum rc read_if_present(struct mnesia *m, const char *name, enum disk_log_tail tail,
                               disk_log_fn *visit)
{
    struct import_path *path = term_arena_alloc(&m->paths, sizeof(*path));
    *path = import_path(m->node, "%s", name);
    const enum rc rc = disk_log_read(m->dir, path->text, tail, visit, m);
    return rc == RC_NO_FILE ? RC_OK : rc;
}

static enum rc load_table(struct mnesia *m, const char *file)
{
    const size_t len = strlen(file) - strlen(".DCD");
    m->loading = table_named(m, span_of(file, len));
    TRY(read_if_present(m, file, DISK_LOG_WHOLE, load_record));
    return read_if_present(m, import_path("", "%.*s.DCL", (int)len, file).text, DISK_LOG_TORN_NOTED,
                           apply_operation);
}

static enum rc check_files(struct mnesia *m)
{
    for (int kind = 0; kind < IMPORT_RECORD_KINDS; kind++) {
        const struct import_path path = import_path(m->node, "%s.DCD", table_names[kind]);
        if (import_dir_kind(m->dir, path.text) == IMPORT_ABSENT) {
            return import_error(m->dir, path.text, "this table of Mnesia is missing");
        }
    }
    const struct import_path log = import_path(m->node, "LATEST.LOG");
    if (import_dir_kind(m->dir, log.text) == IMPORT_ABSENT &&
        import_dir_kind(m->dir, import_path(m->node, "PREVIOUS.LOG").text) == IMPORT_ABSENT) {
        return import_error(m->dir, log.text,
                            "it is missing, so new queues could be lost and deleted users could come back; "
                            "to go on without it, put an empty file there");
    }
    const struct import_path fallback = import_path(m->node, "FALLBACK.BUP");
    if (import_dir_kind(m->dir, fallback.text) != IMPORT_ABSENT) {
        return import_error(
            m->dir, fallback.text,
            "Mnesia would replace its tables with this backup; start and stop RabbitMQ first");
    }
    return RC_OK;
}

static enum rc recover(struct mnesia *m)
{
    struct import_names files;
    enum rc rc = import_dir_list(m->dir, m->node, ".DCD", &files);
    for (size_t i = 0; rc == RC_OK && i < files.count; i++) {
        rc = load_table(m, files.items[i]);
    }
    import_names_deinit(&files);
    TRY(rc);
    // A decision comes after its transaction, and may be in a later file.
    TRY(read_if_present(m, "DECISION_TAB.LOG", DISK_LOG_TORN_NOTED, note_decision));
    TRY(read_if_present(m, "PREVIOUS.LOG", DISK_LOG_TORN_NOTED, note_decision));
    TRY(read_if_present(m, "LATEST.LOG", DISK_LOG_TORN_NOTED, note_decision));
    TRY(read_if_present(m, "PREVIOUS.LOG", DISK_LOG_TORN_SILENT, apply_commit));
    return read_if_present(m, "LATEST.LOG", DISK_LOG_TORN_SILENT, apply_commit);
}

static enum rc give_records(struct mnesia *m, enum import_record_kind kind,
                            const struct import_record_sink *sink)
{
    const struct table *table = table_named(m, span_str(table_names[kind]));
    struct term_arena arena = {0};
    const struct row *row;
    enum rc rc = RC_OK;
    for (uint32_t pos = 0; rc == RC_OK && (row = map_next(&table->rows, &pos, NULL, NULL));) {
        const struct term *record;
        term_arena_reset(&arena);
        if (term_decode(&arena, span_of(row->record, row->len), &record) != RC_OK) {
            rc = not_understood(m, row->place, "record");
        } else {
            // A binding is the key of a route.
            rc = sink->record(sink->ctx, kind, kind == IMPORT_BINDING ? term_at(record, 1) : record,
                              row->place);
        }
    }
    term_arena_deinit(&arena);
    return rc;
}

static void give_other_tables(struct mnesia *m, const struct import_record_sink *sink)
{
    const struct table *table;
    struct span name;
    for (uint32_t pos = 0; (table = map_next(&m->tables, &pos, NULL, &name));) {
        uint64_t count = 0;
        const struct row *row;
        for (uint32_t at = 0; (row = map_next(&table->rows, &at, NULL, NULL));) {
            count += map_count(&row->hashes);
        }
        if (count > 0 && !span_equal(name, span_str("schema")) &&
            !span_equal(name, span_str("rabbit_node_maintenance_states"))) {
            sink->other(sink->ctx, name, count);
        }
    }
}

// The file has {AllNodes, DiskNodes}.
static enum rc give_members(struct mnesia *m, const struct import_record_sink *sink)
{
    const struct import_path path = import_path(m->node, "cluster_nodes.config");
    const struct term *lists;
    const enum rc rc = import_dir_read_term(m->dir, path.text, &m->paths, &lists);
    if (rc == RC_NO_FILE) {
        return import_error(m->dir, path.text, "this list of the cluster's members is missing");
    }
    TRY(rc);
    const struct term *all = term_at(lists, 0);
    if (!term_is_tuple(lists, 2) || !term_is(all, TERM_LIST)) {
        return import_damage(m->dir, path.text, 0, "it does not have two lists of nodes");
    }
    for (uint32_t i = 0; i < all->count; i++) {
        sink->member(sink->ctx, term_bytes(term_at(all, i)));
    }
    return RC_OK;
}

static enum rc give_all(struct mnesia *m, const struct import_record_sink *sink)
{
    TRY(check_files(m));
    TRY(recover(m));
    for (int kind = 0; kind < IMPORT_RECORD_KINDS; kind++) {
        TRY(give_records(m, kind, sink));
    }
    give_other_tables(m, sink);
    return give_members(m, sink);
}

static void init(struct mnesia *m, struct import_dir *dir, const char *node)
{
    *m = (struct mnesia){.dir = dir, .node = node};
    map_init_bytes(&m->tables);
    map_init_bytes(&m->committed);
    for (int kind = 0; kind < IMPORT_RECORD_KINDS; kind++) {
        table_named(m, span_str(table_names[kind]))->is_of_plugin = false;
    }
}

static void deinit(struct mnesia *m)
{
    struct table *table;
    for (uint32_t pos = 0; (table = map_next(&m->tables, &pos, NULL, NULL));) {
        clear_table(table);
        free(table);
    }
    map_deinit(&m->tables);
    map_deinit(&m->committed);
    term_arena_deinit(&m->paths);
    buf_deinit(&m->key);
    buf_deinit(&m->value);
}

enum rc mnesia_read(struct import_dir *dir, const char *node, const struct import_record_sink *sink)
{
    struct mnesia m;
    init(&m, dir, node);
    const enum rc rc = give_all(&m, sink);
    deinit(&m);
    return rc;
}

enum rc mnesia_read_plugins(struct import_dir *dir, const char *node, const struct import_record_sink *sink)
{
    struct mnesia m;
    init(&m, dir, node);
    const enum rc rc = recover(&m);
    give_other_tables(&m, sink);
    deinit(&m);
    return rc;
}
