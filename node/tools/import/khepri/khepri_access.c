// SPDX-License-Identifier: Apache-2.0
// The transactions on users, permissions and parameters (khepri_function.h).
#include "node/tools/import/khepri/khepri_function.h"

enum { USER_LIMITS_MAX = 64 };  // RabbitMQ knows two.

// ---- users ----

static void change_user(struct khepri_call *c)
{
    const struct term *path =
        khepri_path_of(c->tree, IMPORT_USER, (struct khepri_names){.user = c->values[0]});
    khepri_call(c->tree, KHEPRI_USER_CHANGE, c->values[1], khepri_get(c->tree, path));
}

static void set_user_field(struct khepri_call *c, uint32_t at, struct term value)
{
    struct term *user = khepri_edit(c);
    user[at] = value;
    khepri_save(c, user);
}

// Returns false where RabbitMQ's transaction fails, which is for anything but a map.
static bool merge_limits(struct khepri_tree *tree, struct term *limits, const struct term *added)
{
    if (!term_is(limits, TERM_MAP) || !term_is(added, TERM_MAP)) {
        return false;
    }
    if (limits->count + added->count > 2 * USER_LIMITS_MAX) {
        return khepri_unknown(tree, "limits of a user", NULL);
    }
    const struct term *pair;
    for (uint32_t pos = 0; (pair = term_next_pair(added, &pos));) {
        *limits = khepri_map_with(tree, limits, &pair[0], &pair[1]);
    }
    return true;
}

// Tags and limits may come with the password.
static void set_password(struct khepri_call *c)
{
    const struct term *tags = c->values[2], *limits = c->values[3];
    struct term *user = khepri_edit(c);
    user[USER_HASH_AT] = *c->values[0];
    user[USER_HASHING_AT] = *c->values[1];
    if (tags) {
        user[USER_TAGS_AT] = *tags;
    }
    if (!limits || term_is_atom(limits, "undefined") ||
        merge_limits(c->tree, &user[USER_LIMITS_AT], limits)) {
        khepri_save(c, user);
    }
}

static void set_tags(struct khepri_call *c)
{
    set_user_field(c, USER_TAGS_AT, *c->values[0]);
}

static void add_limits(struct khepri_call *c)
{
    struct term *user = khepri_edit(c);
    if (merge_limits(c->tree, &user[USER_LIMITS_AT], c->values[0])) {
        khepri_save(c, user);
    }
}

static void clear_limit(struct khepri_call *c)
{
    const struct term *limits = term_at(c->subject->data, USER_LIMITS_AT);
    if (term_is(limits, TERM_MAP)) {
        set_user_field(c, USER_LIMITS_AT, khepri_map_with(c->tree, limits, c->values[0], NULL));
    }
}

static void clear_limits(struct khepri_call *c)
{
    set_user_field(c, USER_LIMITS_AT, term_of(TERM_MAP, 0, NULL));
}

// ---- permissions and parameters ----

static void if_user_exists(struct khepri_call *c)
{
    if (khepri_find(c->tree,
                    khepri_path_of(c->tree, IMPORT_USER, (struct khepri_names){.user = c->values[0]}))) {
        khepri_call(c->tree, KHEPRI_TRANSACTION, c->values[1], NULL);
    }
}

static void if_vhost_exists(struct khepri_call *c)
{
    if (khepri_find(c->tree,
                    khepri_path_of(c->tree, IMPORT_VHOST, (struct khepri_names){.vhost = c->values[0]}))) {
        khepri_call(c->tree, KHEPRI_TRANSACTION, c->values[1], NULL);
    }
}

// A permission lies below its vhost and depends on its user, or the other way round in the old layout. The
// names come from the record, since the two captured ones cannot be told apart.
static void put_permission(struct khepri_call *c, enum import_record_kind kind, const struct term *owner,
                           const struct term *exchange)
{
    struct khepri_tree *tree = c->tree;
    const struct khepri_names names = {
        .user = term_at(owner, 1), .vhost = term_at(owner, 2), .exchange = exchange};
    struct khepri_node *needed = khepri_find(
        tree, khepri_path_of(tree, khepri_has_old_layout(tree) ? IMPORT_VHOST : IMPORT_USER, names));
    struct khepri_node *node =
        needed ? khepri_put(tree, khepri_path_of(tree, kind, names), c->values[0], NULL) : NULL;
    if (node) {
        khepri_keep_while(node, needed, false);
    }
}

static void set_permission(struct khepri_call *c)
{
    put_permission(c, IMPORT_PERMISSION, term_at(c->values[0], 1), NULL);
}

static void set_topic_permission(struct khepri_call *c)
{
    const struct term *key = term_at(c->values[0], 1);
    put_permission(c, IMPORT_TOPIC_PERMISSION, term_at(key, 1), term_at(key, 2));
}

static void clear_permissions(struct khepri_call *c)
{
    const struct khepri_names names = {.vhost = c->values[0]};
    khepri_delete(c->tree, khepri_path_of(c->tree, IMPORT_PERMISSION, names));
    khepri_delete(c->tree, khepri_path_of(c->tree, IMPORT_TOPIC_PERMISSION, names));
}

static void set_parameter(struct khepri_call *c)
{
    const struct term *key = c->values[0];
    const struct khepri_names names = {
        .vhost = term_at(key, 0), .kind = term_at(key, 1), .name = term_at(key, 2)};
    const struct term fields[] = {term_atom("runtime_parameters"), *key, *c->values[1]};
    const struct term record = term_of(TERM_TUPLE, 3, fields);
    khepri_put(c->tree, khepri_path_of(c->tree, IMPORT_PARAMETER, names), &record, NULL);
}

// RabbitMQ 4.3 has dropped "_in_khepri" from most names.
const struct khepri_function khepri_access_functions[] = {
    {KHEPRI_TRANSACTION, "rabbit_db_user:update_in_khepri/2", "binary horus_fun", change_user},
    {KHEPRI_TRANSACTION, "rabbit_db_user:update/2", "binary horus_fun", change_user},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:change_password_hash/3", "binary any", set_password},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:update_user_with_hash/5", "binary module list any",
     set_password},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:set_tags/3", "list", set_tags},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:validate_parameters_and_update_limit/3", "any",
     add_limits},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:clear_user_limits/3", "binary", clear_limit},
    {KHEPRI_USER_CHANGE, "rabbit_auth_backend_internal:clear_user_limits/3", "", clear_limits},

    {KHEPRI_TRANSACTION, "rabbit_db_user:with_fun_in_khepri_tx/2", "binary horus_fun", if_user_exists},
    {KHEPRI_TRANSACTION, "rabbit_db_vhost:with_fun_in_khepri_tx/2", "binary horus_fun", if_vhost_exists},
    {KHEPRI_TRANSACTION, "rabbit_db_user:set_user_permissions_in_khepri/3", "user_permission binary binary",
     set_permission},
    {KHEPRI_TRANSACTION, "rabbit_db_user:set_user_permissions/1", "user_permission binary binary",
     set_permission},
    {KHEPRI_TRANSACTION, "rabbit_db_user:set_topic_permissions_in_khepri/3", "topic_permission binary binary",
     set_topic_permission},
    {KHEPRI_TRANSACTION, "rabbit_db_user:set_topic_permissions/1", "topic_permission binary binary",
     set_topic_permission},
    {KHEPRI_TRANSACTION, "rabbit_db_user:clear_all_permissions_for_vhost_in_khepri/1", "binary",
     clear_permissions},
    {KHEPRI_TRANSACTION, "rabbit_db_user:clear_all_permissions_for_vhost/1", "binary", clear_permissions},

    {KHEPRI_TRANSACTION, "rabbit_db_rtparams:set_in_khepri/3", "triple any", set_parameter},
    {KHEPRI_TRANSACTION, "rabbit_db_rtparams:set/4", "triple any", set_parameter},
    {0},
};
