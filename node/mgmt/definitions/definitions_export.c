// SPDX-License-Identifier: Apache-2.0
// What exists, as a definitions document (definitions.h).
#include "node/base/escape.h"
#include "node/base/log.h"
#include "node/base/version.h"
#include "node/broker/parameters.h"
#include "node/mgmt/definitions/definitions.h"

struct export
{
    json_t *sections[SECTIONS];
    struct broker_vhost *vhost;  // The one that is being visited.
    const char *vhost_name;
    bool is_backup;
};

// JSON cannot hold a name that is not UTF-8, and RabbitMQ would take its base64 for the name.
static bool can_export(const struct export *e, const char *what, struct span name)
{
    if (e->is_backup) {
        return true;
    }
    json_t *text = json_stringn(name.len > 0 ? (const char *)name.ptr : "", name.len);
    json_decref(text);
    if (!text) {
        log_warning("the exported definitions leave out what has the %s '%s' in vhost '%s': it is not UTF-8",
                    what, escape_name(name).text, e->vhost_name);
    }
    return text != NULL;
}

static void add_user(void *ctx, const struct broker_user_info *u)
{
    json_array_append_new(ctx, entry_of_user(u));
}

static void add_permission(void *ctx, const struct broker_permission *p)
{
    json_array_append_new(ctx, entry_of_permission(p));
}

static void add_policy(void *ctx, const struct broker_policy *p)
{
    struct export *e = ctx;
    json_array_append_new(e->sections[SECTION_POLICIES], entry_of_policy(e->vhost_name, p));
}

static void add_exchange(void *ctx, const struct broker_exchange *x)
{
    struct export *e = ctx;
    if (x->name.len > 0 && !span_starts_with(x->name, "amq.") && can_export(e, "name", x->name)) {
        json_array_append_new(e->sections[SECTION_EXCHANGES],
                              entry_of_exchange(e->vhost_name, x, e->is_backup));
    }
}

// An exclusive queue needs its connection, and only a restore can declare a server-named one.
static bool is_declarable(const struct export *e, const struct broker_queue *q)
{
    return q && !q->is_exclusive && (e->is_backup || !span_starts_with(q->name, "amq."));
}

static void add_queue(void *ctx, const struct broker_queue *q)
{
    struct export *e = ctx;
    if (is_declarable(e, q) && can_export(e, "name", q->name)) {
        json_array_append_new(e->sections[SECTION_QUEUES], entry_of_queue(e->vhost_name, q, e->is_backup));
    }
}

static void add_binding(void *ctx, const struct broker_binding *b)
{
    struct export *e = ctx;
    if (b->source.len > 0 &&
        (!b->to_queue || is_declarable(e, broker_queue_find(e->vhost, b->destination))) &&
        can_export(e, "source", b->source) && can_export(e, "destination", b->destination) &&
        can_export(e, "binding key", b->key)) {
        json_array_append_new(e->sections[SECTION_BINDINGS], entry_of_binding(e->vhost_name, b));
    }
}

static void add_vhost(void *ctx, struct broker_vhost *v, struct span name)
{
    (void)name;
    struct export *e = ctx;
    e->vhost = v;
    e->vhost_name = broker_vhost_info(v)->name;
    json_array_append_new(e->sections[SECTION_VHOSTS], entry_of_vhost(v));
    broker_permission_each(v, false, add_permission, e->sections[SECTION_PERMISSIONS]);
    broker_permission_each(v, true, add_permission, e->sections[SECTION_TOPIC_PERMISSIONS]);
    broker_policy_each(v, false, add_policy, e);
    entry_add_parameters(e->sections[SECTION_PARAMETERS], v);
    broker_exchange_each(v, add_exchange, e);
    broker_queue_each(v, add_queue, e);
    broker_binding_each(v, add_binding, e);
}

static void add_global_parameters(struct broker *b, json_t *section)
{
    json_t *all = entry_global_parameters(b);
    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *entry = json_array_get(all, i);
        if (strcmp(json_string_value(json_object_get(entry, "name")), DEFINITIONS_DIGEST) != 0) {
            json_array_append(section, entry);
        }
    }
    json_decref(all);
}

// The keys that say what a document is and where it comes from.
static json_t *heading(struct broker *b, json_t *only_vhost)
{
    json_t *document =
        json_pack("{s:s, s:s, s:s, s:s, s:s}", "rabbit_version", RABBITMQ_VERSION, "rabbitmq_version",
                  RABBITMQ_VERSION, "product_name", "Warren", "product_version", WARREN_VERSION,
                  "rabbitmq_definition_format", only_vhost ? "single_virtual_host" : "cluster");
    if (only_vhost) {
        json_t *metadata = json_object_get(only_vhost, "metadata");
        json_object_set(document, "original_vhost_name", json_object_get(only_vhost, "name"));
        json_object_set(document, "description", json_object_get(metadata, "description"));
        json_object_set(document, "metadata", metadata);
        json_object_set(document, "limits", json_object_get(only_vhost, "limits"));
    } else {
        json_object_set_new(document, "original_cluster_name", json_span(broker_cluster_name(b)));
    }
    return document;
}

static json_t *export_all(struct broker *b, struct broker_vhost *only, bool is_backup)
{
    struct export e = {.is_backup = is_backup};
    for (int s = 0; s < SECTIONS; s++) {
        e.sections[s] = json_array();
    }
    if (only) {
        add_vhost(&e, only, span_str(""));
    } else {
        broker_user_each(b, add_user, e.sections[SECTION_USERS]);
        broker_vhost_each(b, add_vhost, &e);
        add_global_parameters(b, e.sections[SECTION_GLOBAL_PARAMETERS]);
    }
    json_t *document = heading(b, only ? json_array_get(e.sections[SECTION_VHOSTS], 0) : NULL);
    for (int s = 0; s < SECTIONS; s++) {
        for (size_t i = 0; only && i < json_array_size(e.sections[s]); i++) {
            json_object_del(json_array_get(e.sections[s], i), "vhost");
        }
        if (!only || definitions_sections[s].is_in_vhost_file) {
            json_object_set(document, definitions_sections[s].key, e.sections[s]);
        }
        json_decref(e.sections[s]);
    }
    return document;
}

json_t *definitions_export(struct broker *b, struct broker_vhost *only)
{
    return export_all(b, only, false);
}

json_t *definitions_export_backup(struct broker *b)
{
    return export_all(b, NULL, true);
}
