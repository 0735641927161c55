// SPDX-License-Identifier: Apache-2.0
// Applies Khepri's commands and snapshots to the tree (khepri_machine.h).
//
// The log also has the commands that failed, and those that were sent twice. They must have no effect here
// either.
#include "node/tools/import/khepri/khepri_machine.h"
#include "node/base/mem.h"
#include "node/tools/import/khepri/khepri_function.h"
#include <inttypes.h>
#include <stdlib.h>

enum { MACHINE_VERSION_MAX = 3 };  // That of Khepri 0.18, in RabbitMQ 4.3.
enum { STATE_TREE_AT = 2, STATE_TRIGGERS_AT, STATE_APPLIED_AT = 7 };

enum rc khepri_machine_end_step(struct khepri_machine *m)
{
    const struct khepri_tree *tree = &m->tree;
    khepri_end_command(&m->tree);
    if (tree->unknown.len == 0) {
        return RC_OK;
    }
    return import_error(m->dir, tree->place.path,
                        "the import does not know %.*s, which Khepri has at offset %" PRIu64
                        ". Skipping it could bring back what was deleted or revoked",
                        (int)tree->unknown.len, tree->unknown.ptr, tree->place.offset);
}

static void set_version(struct khepri_tree *tree, const struct term *number)
{
    uint64_t version = 0;
    if (!term_u64(number, &version)) {
        khepri_unknown(tree, "machine version", number);
    } else if (version > MACHINE_VERSION_MAX) {
        buf_printf(&tree->unknown, "the machine version %" PRIu64, version);
    } else if (version > tree->machine_version) {
        tree->machine_version = version;
    }
}

static void set_members(struct khepri_machine *m, const struct term *members)
{
    if (term_is(members, TERM_MAP) || term_is(members, TERM_LIST)) {
        m->members = term_store(&m->members_memory, members);
    } else {
        khepri_unknown(&m->tree, "list of members", members);
    }
}

// ---- repeated commands ----

static struct span key_of(struct khepri_machine *m, const struct term *reference)
{
    m->reference.len = 0;
    term_encode(reference, &m->reference);
    return buf_span(&m->reference);
}

static void forget(struct khepri_machine *m, const struct term *reference)
{
    free(map_remove_bytes(&m->applied, key_of(m, reference)));
}

// Returns whether the command is new. From machine version 2, only a command makes Khepri forget one.
static bool remember(struct khepri_machine *m, const struct term *reference, const struct term *expiry)
{
    const struct span key = key_of(m, reference);
    int64_t *expiry_ms = map_get_bytes(&m->applied, key);
    if (expiry_ms && (m->tree.machine_version >= 2 || *expiry_ms >= m->time_ms)) {
        return false;
    }
    if (!expiry_ms) {
        expiry_ms = mem_zalloc(sizeof(*expiry_ms));
        map_put_bytes(&m->applied, key, expiry_ms);
    }
    return term_i64(expiry, expiry_ms) || khepri_unknown(&m->tree, "expiry", expiry);
}

// ---- commands ----

// This branch has the running processes of shovels and federation. Nothing else depends on it.
static bool is_of_supervisors(const struct term *path)
{
    return term_is_atom(term_at(path, 0), "rabbit_db_msup") ||
           term_is_atom(term_at(path, 1), "mirrored_supervisors");
}

static void check_options(struct khepri_tree *tree, const struct term *options)
{
    static const char *const known[] = {"keep_while", "expect_specific_node", "props_to_return",
                                        "include_root_props", "return_indirect_deletes"};
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(options, &pos));) {
        bool is_known = false;
        for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++) {
            is_known = is_known || term_is_atom(&pair[0], known[i]);
        }
        if (!is_known) {
            khepri_unknown(tree, "option", &pair[0]);
        }
    }
}

static void apply_put(struct khepri_tree *tree, const struct term *path, const struct term *payload,
                      const struct term *options)
{
    check_options(tree, options);
    if (!term_is_record(payload, "p_data", 2)) {
        khepri_unknown(tree, "payload", payload);
    } else if (!is_of_supervisors(path)) {
        khepri_put(tree, path, term_at(payload, 1), term_get(options, "keep_while"));
    }
}

static void apply_delete(struct khepri_tree *tree, const struct term *path, const struct term *options)
{
    check_options(tree, options);
    const bool is_refused =
        term_is_atom(term_get(options, "expect_specific_node"), "true") && khepri_may_match_several(path);
    if (!is_refused && !is_of_supervisors(path)) {
        khepri_delete(tree, path);
    }
}

static void apply_command(struct khepri_machine *m, const struct term *command)
{
    const struct term *first = term_at(command, 1), *second = term_at(command, 2),
                      *third = term_at(command, 3);
    if (term_is_record(command, "put", 4)) {
        apply_put(&m->tree, first, second, third);
    } else if (term_is_record(command, "delete", 3)) {
        apply_delete(&m->tree, first, second);
    } else if (term_is_record(command, "tx", 3) && term_count(second) == 0) {
        khepri_call(&m->tree, KHEPRI_TRANSACTION, first, NULL);
    } else if (term_is_record(command, "dedup", 4)) {
        if (remember(m, first, second)) {
            apply_command(m, third);
        }
    } else if (term_is_record(command, "dedup_ack", 2)) {
        forget(m, first);
    } else if (term_is_record(command, "drop_dedups", 2)) {
        for (uint32_t i = 0; i < term_count(first); i++) {
            forget(m, term_at(first, i));
        }
    } else if (!term_is_record(command, "register_projection", 3) &&
               !term_is_record(command, "unregister_projection", 2) &&
               !term_is_record(command, "unregister_projections",
                               2)) {  // A projection is a cache of the tree.
        khepri_unknown(&m->tree, "command", command);
    }
}

static enum rc apply_entry(void *ctx, const struct term *entry, struct import_place place)
{
    struct khepri_machine *m = ctx;
    m->tree.place = place;
    if (term_is_record(entry, "$usr", 4)) {
        apply_command(m, term_at(entry, 2));
        term_i64(term_get(term_at(entry, 1), "ts"), &m->time_ms);
    } else if (term_is_record(entry, "noop", 3)) {
        set_version(&m->tree, term_at(entry, 2));
    } else if (term_is_record(entry, "$ra_cluster_change", 4)) {
        set_members(m, term_at(entry, 2));
    } else {
        khepri_unknown(&m->tree, "log entry", entry);
    }
    return khepri_machine_end_step(m);
}

// ---- snapshots ----

// {node, Properties, Payload, Children}
static void restore_node(struct khepri_tree *tree, struct khepri_node *node, const struct term *saved)
{
    const struct term *payload = term_at(saved, 2), *children = term_at(saved, 3), *pair;
    if (term_is_record(payload, "p_data", 2)) {
        khepri_set_data(tree, node, term_at(payload, 1));
    } else if (!term_is(payload, TERM_ATOM)) {
        khepri_unknown(tree, "payload", payload);
    }
    if (!term_is_record(saved, "node", 4) || !term_is(children, TERM_MAP) ||
        !term_i64(term_get(term_at(saved, 1), "payload_version"), &node->version)) {
        khepri_unknown(tree, "tree node", NULL);
    }
    for (uint32_t pos = 0; (pair = term_next_pair(children, &pos));) {
        if (khepri_is_name(&pair[0])) {
            restore_node(tree, khepri_make_child(tree, node, &pair[0]), &pair[1]);
        } else {
            khepri_unknown(tree, "name", &pair[0]);
        }
    }
}

// The tree is {tree, Root, KeepWhile, _}.
static enum rc restore(void *ctx, const struct term *meta, const struct term *state,
                       struct import_place place)
{
    struct khepri_machine *m = ctx;
    struct khepri_tree *tree = &m->tree;
    const struct term *saved = term_at(state, STATE_TREE_AT), *pair;
    tree->place = place;
    set_version(tree, term_get(meta, "machine_version"));
    set_members(m, term_get(meta, "cluster"));
    if (!term_is_atom(term_at(state, 0), "khepri_machine") || !term_is_record(saved, "tree", 4)) {
        khepri_unknown(tree, "snapshot", NULL);
    }
    if (term_count(term_at(state, STATE_TRIGGERS_AT)) > 0) {
        khepri_unknown(tree, "trigger", term_at(term_at(state, STATE_TRIGGERS_AT), 0));
    }
    restore_node(tree, tree->root, term_at(saved, 1));
    for (uint32_t pos = 0; (pair = term_next_pair(term_at(saved, 2), &pos));) {
        khepri_restore_keep_while(tree, &pair[0], &pair[1]);
    }
    for (uint32_t pos = 0; (pair = term_next_pair(term_at(state, STATE_APPLIED_AT), &pos));) {
        remember(m, &pair[0], term_at(&pair[1], 1));
    }
    return khepri_machine_end_step(m);
}

struct ra_machine khepri_machine_init(struct khepri_machine *m, struct import_dir *dir)
{
    *m = (struct khepri_machine){.dir = dir};
    khepri_tree_init(&m->tree);
    map_init_bytes(&m->applied);
    return (struct ra_machine){.restore = restore, .apply = apply_entry, .ctx = m, .paths = &m->paths};
}

void khepri_machine_deinit(struct khepri_machine *m)
{
    void *expiry;
    for (uint32_t pos = 0; (expiry = map_next(&m->applied, &pos, NULL, NULL));) {
        free(expiry);
    }
    map_deinit(&m->applied);
    khepri_tree_deinit(&m->tree);
    term_arena_deinit(&m->members_memory);
    term_arena_deinit(&m->paths);
    buf_deinit(&m->reference);
}
