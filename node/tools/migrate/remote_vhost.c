// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/remote_vhost.h"
#include "node/base/retry.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/tools/migrate/http.h"
#include "node/tools/migrate/remote_clients.h"
#include "node/tools/migrate/source.h"
#include <stdlib.h>

#define RECORD_PREFIX "warren-cutover-"
#define RECORD_PATH "/api/global-parameters/" RECORD_PREFIX "%s"
#define LIMIT_PATH "/api/vhost-limits/%s/max-connections"

enum { SPREAD_MS = 2000 };  // The node that we connect to may learn of a change a little later.

// ---- the record ----

// The value is JSON in a string, because RabbitMQ does not give back every structure as it was put.
static json_t *record_of(json_t *parameter)
{
    return json_loads(text_at(parameter, "value"), 0, NULL);
}

static json_t *save_record(struct remote_vhost *v)
{
    char *text = json_dumps(v->record, JSON_COMPACT);
    json_t *error = http_put(v->address, json_pack("{s:s}", "value", text), RECORD_PATH, v->name);
    free(text);
    return error;
}

static json_t *read_settings(struct remote_vhost *v)
{
    json_decref(v->permissions);
    json_decref(v->limits);
    json_t *limits = NULL,
           *error = http_find(v->address, &v->permissions, "/api/vhosts/%s/permissions", v->name);
    v->exists = v->permissions != NULL;
    if (v->exists) {
        error = http_find(v->address, &limits, "/api/vhost-limits/%s", v->name);
    }
    json_t *value = json_object_get(entry_with(limits, "vhost", v->name), "value");
    v->limits = json_object_size(value) > 0 ? json_incref(value) : NULL;
    v->is_limited = json_object_get(value, "max-connections") && number_at(value, "max-connections") == 0;
    json_decref(limits);
    return error;
}

json_t *remote_vhost_read(struct remote_vhost *v)
{
    json_t *parameter, *error = http_find(v->address, &parameter, RECORD_PATH, v->name);
    json_decref(v->record);
    v->record = record_of(parameter);
    if (parameter && !json_is_array(json_object_get(v->record, "permissions"))) {
        error =
            cli_error(EXIT_DATAERR, "RabbitMQ's global parameter '" RECORD_PREFIX "%s' is damaged", v->name);
    }
    json_decref(parameter);
    return error ? error : read_settings(v);
}

void remote_vhost_deinit(struct remote_vhost *v)
{
    json_decref(v->record);
    json_decref(v->permissions);
    json_decref(v->limits);
    json_decref(v->closed_clients);
}

// Takes `value`.
static json_t *limits_entry(const struct remote_vhost *v, json_t *value)
{
    return json_pack("{s:s, s:s, s:s, s:o}", "vhost", v->name, "component", "vhost-limits", "name", "limits",
                     "value", value);
}

json_t *remote_vhost_record(struct remote_vhost *v)
{
    json_t *error = v->record ? NULL : read_settings(v);
    if (!error && !v->record) {
        v->record =
            json_pack("{s:o, s:[o*]}", "permissions", v->exists ? json_copy(v->permissions) : json_array(),
                      "parameters", v->limits ? limits_entry(v, json_incref(v->limits)) : NULL);
    }
    return error ? error : save_record(v);
}

static bool is_limits(json_t *entry)
{
    return strcmp(text_at(entry, "component"), "vhost-limits") == 0;
}

static bool has_same_user(void *other, json_t *entry)
{
    return strcmp(text_at(entry, "user"), text_at(other, "user")) == 0;
}

bool remote_vhost_amend(struct remote_vhost *v, enum definitions_section s, json_t *entry, bool is_deleted)
{
    if (s != SECTION_PERMISSIONS && !is_limits(entry)) {
        return false;
    }
    section_remove(v->record, definitions_sections[s].key, has_same_user, entry);
    if (!is_deleted) {
        json_array_append(json_object_get(v->record, definitions_sections[s].key), entry);
    }
    return true;
}

static bool lacks_user(void *users, json_t *permission)
{
    return !entry_with(users, "name", text_at(permission, "user"));
}

static bool is_recorded_kind(void *vhost, json_t *entry)
{
    return json_equal(json_object_get(entry, "vhost"), json_object_get(vhost, "name")) &&
           (json_object_get(entry, "user") || is_limits(entry));
}

static bool is_record(void *unused, json_t *parameter)
{
    (void)unused;
    return span_starts_with(span_str(text_at(parameter, "name")), RECORD_PREFIX);
}

static void set_impersonator(json_t *user, bool has_tag)
{
    struct entry_tags old = {0};
    struct buf why = {0};
    if (user && entry_tags(user, "tags", &old, &why)) {
        struct buf tags = {0};  // Every version of RabbitMQ takes them as one text.
        for (uint32_t i = 0; i < old.count; i++) {
            if (strcmp(old.items[i], "impersonator") != 0) {
                buf_printf(&tags, "%s%s", tags.len > 0 ? "," : "", old.items[i]);
            }
        }
        buf_printf(&tags, "%s", has_tag ? ",impersonator" : "");
        json_object_set_new(user, "tags", json_span(buf_span(&tags)));
        buf_deinit(&tags);
    }
    entry_tags_deinit(&old);
    buf_deinit(&why);
}

static void show_record(json_t *document, json_t *vhost, json_t *record)
{
    static const char *const sections[] = {"permissions", "parameters"};
    json_t *users = json_object_get(document, "users");
    section_remove(record, "permissions", lacks_user, users);
    for (size_t i = 0; i < 2; i++) {
        section_remove(document, sections[i], is_recorded_kind, vhost);
        json_array_extend(json_object_get(document, sections[i]), json_object_get(record, sections[i]));
    }
    set_impersonator(entry_with(users, "name", text_at(record, "tagged_user")), false);
    json_object_del(vhost, "limits");
    json_object_set(vhost, "is_closed", json_true());
}

void remote_vhost_show_original(json_t *document, const char *only, const struct remote_vhost *v)
{
    json_t *parameters = json_object_get(document, "global_parameters");
    for (size_t i = 0; i < json_array_size(parameters); i++) {
        json_t *parameter = json_array_get(parameters, i);
        if (!is_record(NULL, parameter)) {
            continue;
        }
        const char *name = text_at(parameter, "name") + strlen(RECORD_PREFIX);
        json_t *vhost = entry_with(json_object_get(document, "vhosts"), "name", name);
        json_t *record = v ? json_deep_copy(v->record) : record_of(parameter);
        if (vhost && record && (!only || strcmp(only, name) == 0)) {
            show_record(document, vhost, record);
        }
        json_decref(record);
    }
    section_remove(document, "global_parameters", is_record, NULL);
}

// ---- our own access ----

static json_t *put_user(struct remote_vhost *v, json_t *user)
{
    return http_put(v->address, json_incref(user), "/api/users/%s", text_at(user, "name"));
}

static json_t *take_tag_back(struct remote_vhost *v)
{
    if (!json_object_get(v->record, "tagged_user")) {
        return NULL;
    }
    json_t *user, *error = http_find(v->address, &user, "/api/users/%s", text_at(v->record, "tagged_user"));
    if (user) {
        set_impersonator(user, false);
        error = put_user(v, user);
        json_decref(user);
    }
    if (error) {
        return error;
    }
    json_object_del(v->record, "tagged_user");
    return save_record(v);
}

static bool user_has_tag(json_t *user, const char *tag)
{
    struct entry_tags tags = {0};
    struct buf why = {0};
    bool has_tag = false;
    if (entry_tags(user, "tags", &tags, &why)) {
        for (uint32_t i = 0; i < tags.count; i++) {
            has_tag |= strcmp(tags.items[i], tag) == 0;
        }
    }
    entry_tags_deinit(&tags);
    buf_deinit(&why);
    return has_tag;
}

// Without the hash, a change of the tags would clear the password.
bool remote_user_can_impersonate(json_t *user)
{
    return user_has_tag(user, "impersonator") ||
           (json_object_get(user, "password_hash") && !user_has_tag(user, "protected"));
}

static json_t *lend_tag(struct remote_vhost *v, json_t *user)
{
    json_t *tagged = json_deep_copy(user), *error = NULL;
    set_impersonator(tagged, true);
    if (!user_has_tag(user, "impersonator") && remote_user_can_impersonate(user)) {
        json_object_set(v->record, "tagged_user", json_object_get(user, "name"));
        error = save_record(v);
        error = error ? error : put_user(v, tagged);
    }
    json_decref(tagged);
    return error;
}

json_t *remote_vhost_grant(struct remote_vhost *v, bool impersonates)
{
    assert(v->record);
    json_t *user = NULL, *error = take_tag_back(v);
    error = error ? error : http_find(v->address, &user, "/api/users/%s", v->address->user);
    if (!user) {
        return error;  // Another back end decides what the user may do.
    }
    error = http_put(v->address, json_pack("{s:s, s:s, s:s}", "configure", ".*", "write", ".*", "read", ".*"),
                     "/api/permissions/%s/%s", v->name, v->address->user);
    if (!error && impersonates) {
        error = lend_tag(v, user);
    }
    json_decref(user);
    return error;
}

json_t *remote_vhost_withdraw(struct remote_vhost *v)
{
    assert(v->record);
    json_t *error = take_tag_back(v);
    return error ? error : http_delete(v->address, "/api/permissions/%s/%s", v->name, v->address->user);
}

// ---- closing and opening ----

static json_t *set_limit(struct remote_vhost *v, int connections)
{
    return http_put(v->address, json_pack("{s:i}", "value", connections), LIMIT_PATH, v->name);
}

json_t *remote_vhost_enter(struct remote_vhost *v)
{
    assert(v->record);
    json_t *error = set_limit(v, -1);
    if (error) {
        return error;
    }
    const uint64_t deadline_ms = client_now_ms() + SPREAD_MS;
    for (struct retry retry = {0};
         (error = source_hold(v->address, v->name)) && client_now_ms() < deadline_ms;) {
        json_decref(error);
        client_pause_ms(retry_pause_ms(&retry, RETRY_SOON));
    }
    if (error) {
        json_decref(set_limit(v, 0));
    }
    return error;
}

static json_t *remove_permissions(struct remote_vhost *v)
{
    json_t *error = read_settings(v);
    for (size_t i = 0; !error && i < json_array_size(v->permissions); i++) {
        json_t *permission = json_array_get(v->permissions, i);
        const char *user = text_at(permission, "user");
        if (strcmp(user, v->address->user) == 0) {
            continue;
        }
        if (!entry_with(json_object_get(v->record, "permissions"), "user", user)) {
            remote_vhost_amend(v, SECTION_PERMISSIONS, permission, false);  // It was granted meanwhile.
            error = save_record(v);
        }
        error = error ? error : http_delete(v->address, "/api/permissions/%s/%s", v->name, user);
    }
    return error;
}

// Clients are closed before they lose their permissions, since few recover from a refused operation.
json_t *remote_vhost_close(struct remote_vhost *v)
{
    assert(v->record);
    json_t *error =
        v->exists ? NULL : http_import(v->address, json_pack("{s:[{s:s}]}", "vhosts", "name", v->name));
    error = error ? error : set_limit(v, 0);
    error = error ? error : remote_clients_close(v, true);
    if (!error && v->awaits_statistics) {
        client_pause_ms(STATISTICS_MS);
        error = remote_clients_close(v, true);
    }
    error = error ? error : remove_permissions(v);
    return error ? error : remote_clients_close(v, false);
}

// The limit goes last, so no client is admitted before all permissions are back.
json_t *remote_vhost_reopen(struct remote_vhost *v)
{
    json_t *users = NULL, *error = remote_vhost_withdraw(v);
    error = error ? error : http_get(v->address, "/api/users", &users);
    if (error) {
        return error;
    }
    section_remove(v->record, "permissions", lacks_user, users);
    json_decref(users);
    json_t *limits = json_array_get(json_object_get(v->record, "parameters"), 0);
    error =
        http_import(v->address, json_pack("{s:O}", "permissions", json_object_get(v->record, "permissions")));
    if (!error && limits) {
        error = http_put(v->address, json_incref(limits), "/api/parameters/vhost-limits/%s/limits", v->name);
    } else if (!error) {
        error = http_delete(v->address, "/api/parameters/vhost-limits/%s/limits", v->name);
    }
    return error ? error : remote_vhost_drop_record(v);
}

json_t *remote_vhost_drop_record(struct remote_vhost *v)
{
    json_decref(v->record);
    v->record = NULL;
    return http_delete(v->address, RECORD_PATH, v->name);
}
