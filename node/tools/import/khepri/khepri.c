// SPDX-License-Identifier: Apache-2.0
// Replays Khepri's log, and hands over the records in its tree (khepri.h).
#include "node/tools/import/khepri/khepri.h"
#include "node/tools/import/khepri/khepri_function.h"
#include "node/tools/import/khepri/khepri_machine.h"

struct reading {
    struct khepri_machine machine;
    struct ra_machine calls;
    const struct import_record_sink *sink;
    bool has_server;
};

static void give_members(struct reading *r, const struct term *config)
{
    const struct term *self = term_at(term_get(config, "id"), 1);
    const struct term *members =
        r->machine.members ? r->machine.members : term_get(config, "initial_members");
    r->sink->member(r->sink->ctx, term_bytes(self));
    for (uint32_t i = 0; i < term_count(members); i += term_is(members, TERM_MAP) ? 2 : 1) {
        const struct term *node = term_at(term_at(members, i), 1);
        if (!term_equal(node, self)) {
            r->sink->member(r->sink->ctx, term_bytes(node));
        }
    }
}

static enum rc visit_server(void *ctx, const struct ra_server *server)
{
    struct reading *r = ctx;
    if (!span_equal(server->name, span_str("rabbitmq_metadata"))) {
        return RC_OK;
    }
    if (r->has_server) {
        return import_error(
            r->machine.dir, import_path(server->system, "%s", server->uid).text,
            "this is a second store of Khepri, and the import cannot tell which one is in use");
    }
    r->has_server = true;
    TRY(ra_replay(r->machine.dir, server, &r->calls));
    give_members(r, server->config);
    return RC_OK;
}

// Khepri stores transient and exclusive queues too. A start deletes them, and so some auto-delete exchanges.
static enum rc delete_temporary_queues(struct khepri_machine *m)
{
    const struct khepri_nodes queues =
        khepri_match(&m->tree, khepri_path_of(&m->tree, IMPORT_QUEUE, (struct khepri_names){0}));
    for (size_t i = 0; i < queues.count; i++) {
        const struct term *record = queues.items[i]->data;
        if (term_is_atom(term_at(record, AMQQUEUE_DURABLE_AT), "false") ||
            term_is(term_at(record, AMQQUEUE_OWNER_AT), TERM_OPAQUE)) {
            khepri_delete_resource(&m->tree, queues.items[i]);
        }
    }
    return khepri_machine_end_step(m);
}

static enum rc give_records(struct reading *r, enum import_record_kind kind, const struct term *path)
{
    const struct khepri_nodes nodes = khepri_match(&r->machine.tree, path);
    for (size_t i = 0; i < nodes.count; i++) {
        struct khepri_node *node = nodes.items[i];
        node->is_imported = true;
        if (kind == IMPORT_BINDING && term_is(node->data, TERM_MAP)) {
            const struct term *pair;
            for (uint32_t pos = 0; (pair = term_next_pair(node->data, &pos));) {
                TRY(r->sink->record(r->sink->ctx, kind, &pair[0], node->place));
            }
        } else if (node->data) {
            TRY(r->sink->record(r->sink->ctx, kind, node->data, node->place));
        }
    }
    return RC_OK;
}

// These branches describe running processes, or follow from the definitions.
static bool is_derived(const struct term *name)
{
    static const char *const names[] = {
        "m2k_table_copy",
        "mirrored_supervisors",
        "node_maintenance",
        "serial",
        "consistent_hash_ring_state",
        "jms_topic",
        // The old layout.
        "rabbit_db_msup",
        "rabbit_db_maintenance",
        "exchange_serials",
        "rabbit_db_binding",
        "rabbit_db_ch_exchange",
        "rabbit_db_jms_exchange",
    };
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (term_is_atom(name, names[i])) {
            return true;
        }
    }
    return false;
}

// A plugin's data is named by the last atom in its path.
static void give_other_data(struct reading *r, const struct khepri_node *node, struct span table)
{
    if (is_derived(&node->name)) {
        return;
    }
    if (term_is(&node->name, TERM_ATOM)) {
        table = term_bytes(&node->name);
    }
    const uint32_t count = term_is(node->data, TERM_LIST) ? node->data->count : 1;
    if (node->data && !node->is_imported && count > 0) {
        r->sink->other(r->sink->ctx, table, count);
    }
    const struct khepri_node *child;
    for (uint32_t pos = 0; (child = map_next(&node->children, &pos, NULL, NULL));) {
        give_other_data(r, child, table);
    }
}

static enum rc read_store(struct reading *r, const char *folder)
{
    struct khepri_tree *tree = &r->machine.tree;
    TRY(ra_each_server(r->machine.dir, folder, visit_server, r));
    if (map_count(&tree->root->children) == 0) {
        return import_error(r->machine.dir, folder, "the store of Khepri is missing or empty");
    }
    TRY(delete_temporary_queues(&r->machine));
    for (int kind = 0; kind < IMPORT_RECORD_KINDS; kind++) {
        TRY(give_records(r, kind, khepri_path_of(tree, kind, (struct khepri_names){0})));
        if (kind == IMPORT_PARAMETER) {
            TRY(give_records(r, kind, khepri_global_parameters_path(tree)));
        }
    }
    give_other_data(r, tree->root, span_str(""));
    return RC_OK;
}

enum rc khepri_read(struct import_dir *dir, const char *node, const struct import_record_sink *sink)
{
    struct reading r = {.sink = sink};
    r.calls = khepri_machine_init(&r.machine, dir);
    const enum rc rc = read_store(&r, import_path(node, "coordination").text);
    khepri_machine_deinit(&r.machine);
    return rc;
}
