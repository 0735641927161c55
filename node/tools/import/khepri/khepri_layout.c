// SPDX-License-Identifier: Apache-2.0
// The paths of RabbitMQ's records (khepri_layout.h).
#include "node/tools/import/khepri/khepri_layout.h"

enum { COMPONENTS_MAX = 9 };

// A capital letter stands for a field of struct khepri_names.
static const struct layout {
    const char *current, *old;
} layouts[IMPORT_RECORD_KINDS] = {
    [IMPORT_VHOST] = {"rabbitmq/vhosts/V", "rabbit_db_vhost/V"},
    [IMPORT_USER] = {"rabbitmq/users/U", "rabbit_db_user/users/U"},
    [IMPORT_PERMISSION] = {"rabbitmq/vhosts/V/user_permissions/U",
                           "rabbit_db_user/users/U/user_permissions/V"},
    [IMPORT_TOPIC_PERMISSION] = {"rabbitmq/vhosts/V/exchanges/E/user_permissions/U",
                                 "rabbit_db_user/users/U/topic_permissions/V/E"},
    [IMPORT_PARAMETER] = {"rabbitmq/vhosts/V/runtime_params/K/N", "rabbit_db_rtparams/per_vhost/V/K/N"},
    [IMPORT_EXCHANGE] = {"rabbitmq/vhosts/V/exchanges/E", "rabbit_db_exchange/exchanges/V/E"},
    [IMPORT_QUEUE] = {"rabbitmq/vhosts/V/queues/N", "rabbit_db_queue/queues/V/N"},
    [IMPORT_BINDING] = {"rabbitmq/vhosts/V/exchanges/E/bindings/K/N/*", "rabbit_db_binding/routes/V/E/K/N/*"},
};

bool khepri_has_old_layout(struct khepri_tree *tree)
{
    const struct term top = term_atom("rabbitmq");
    return !khepri_child(tree, tree->root, &top);
}

static struct term component_of(struct khepri_tree *tree, struct span word, struct khepri_names names)
{
    static const char letters[] = "VUEKN*";
    const struct term *const values[] = {names.vhost, names.user, names.exchange,
                                         names.kind,  names.name, NULL};
    const char *letter = strchr(letters, word.ptr[0]);
    if (!letter) {
        return (struct term){.type = TERM_ATOM, .count = (uint32_t)word.len, .bytes = word.ptr};
    }
    if (values[letter - letters]) {
        return *values[letter - letters];
    }
    const struct term fields[] = {term_atom("if_name_matches"), term_atom("any"), term_atom("undefined")};
    const struct term wildcard = term_of(TERM_TUPLE, 3, fields);
    return *term_copy(&tree->scratch, &wildcard);
}

static const struct term *fill_in(struct khepri_tree *tree, const struct layout *layout,
                                  struct khepri_names names)
{
    struct term *path = term_arena_alloc(&tree->scratch, sizeof(*path));
    struct term *components = term_arena_alloc(&tree->scratch, COMPONENTS_MAX * sizeof(*components));
    *path = term_of(TERM_LIST, 0, components);
    for (const char *rest = khepri_has_old_layout(tree) ? layout->old : layout->current; *rest;) {
        const size_t len = strcspn(rest, "/");
        assert(path->count < COMPONENTS_MAX);
        components[path->count++] = component_of(tree, span_of(rest, len), names);
        rest += len + (rest[len] == '/');
    }
    return path;
}

const struct term *khepri_path_of(struct khepri_tree *tree, enum import_record_kind kind,
                                  struct khepri_names names)
{
    return fill_in(tree, &layouts[kind], names);
}

const struct term *khepri_global_parameters_path(struct khepri_tree *tree)
{
    static const struct layout layout = {"rabbitmq/runtime_params/*", "rabbit_db_rtparams/global/*"};
    return fill_in(tree, &layout, (struct khepri_names){0});
}

const struct term *khepri_resource_path(struct khepri_tree *tree, const struct term *resource)
{
    const struct term *kind = term_at(resource, RESOURCE_KIND_AT),
                      *name = term_at(resource, RESOURCE_NAME_AT);
    const bool is_queue = term_is_atom(kind, "queue");
    if (!term_is_record(resource, "resource", RESOURCE_FIELDS) ||
        !(is_queue || term_is_atom(kind, "exchange"))) {
        return NULL;
    }
    const struct khepri_names names = {
        .vhost = term_at(resource, RESOURCE_VHOST_AT), .exchange = name, .name = name};
    return khepri_path_of(tree, is_queue ? IMPORT_QUEUE : IMPORT_EXCHANGE, names);
}
