// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/definitions/old_vhosts.h"
#include "node/base/escape.h"
#include "node/broker/policies/compatibility.h"

static bool is_of_version_3(json_t *document)
{
    const char *key = json_object_get(document, "rabbit_version") ? "rabbit_version" : "rabbitmq_version";
    return span_starts_with(span_str(entry_text_at(document, key)), "3.");
}

static void add_name(json_t *names, const char *name)
{
    if (name && name[0] != '\0') {
        json_object_set(names, name, json_true());
    }
}

bool old_vhosts_list(json_t *document, const char *only_vhost)
{
    if (!is_of_version_3(document) || json_object_get(document, DEFINITIONS_OLD_VHOSTS)) {
        return false;
    }
    json_t *names = json_object(), *queues = json_object_get(document, "queues");
    json_t *vhosts = json_object_get(document, "vhosts");
    add_name(names, only_vhost);
    for (size_t i = 0; i < json_array_size(queues); i++) {
        add_name(names, entry_text_at(json_array_get(queues, i), "vhost"));
    }
    for (size_t i = 0; i < json_array_size(vhosts); i++) {
        json_t *entry = json_array_get(vhosts, i);
        if (entry_compatibility(entry) == ENTRY_NO_COMPATIBILITY) {
            add_name(names, entry_text_at(entry, "name"));
        } else {
            json_object_del(names, entry_text_at(entry, "name"));
        }
    }
    json_object_set_new(document, DEFINITIONS_OLD_VHOSTS, names);
    return true;
}

// Returns NULL if it gets the setting. `v` is NULL for a new vhost.
static const char *why_unchanged(struct broker *b, const struct broker_vhost *v)
{
    if (broker_compatibility(b, COMPATIBILITY_OLD) != COMPATIBILITY_OLD) {
        return "the cluster's level does not allow 3 yet";
    }
    if (v && broker_vhost_info(v)->compatibility != COMPATIBILITY_DEFAULT) {
        return "it was given that setting";
    }
    return v && broker_vhost_queue_count(v) > 0 ? "it has queues already" : NULL;
}

static void explain(json_t *warnings, const char *name, const char *why)
{
    if (why) {
        json_array_append_new(
            warnings,
            json_sprintf("vhost '%s' keeps compatibility 4 although the definitions are of RabbitMQ 3, "
                         "because %s; see update_vhost_metadata --compatibility",
                         name, why));
    } else {
        json_array_append_new(
            warnings, json_sprintf("vhost '%s' gets compatibility 3, because the definitions are of RabbitMQ "
                                   "3. Its default queue type becomes classic, unless it has one",
                                   name));
    }
}

void old_vhosts_choose(struct broker *b, json_t *document, json_t *warnings)
{
    json_t *names = json_object_get(document, DEFINITIONS_OLD_VHOSTS), *unused;
    const char *name;
    void *next;
    json_object_foreach_safe(names, next, name, unused)
    {
        const struct broker_vhost *v = broker_vhost_find(b, span_str(name));
        const char *why = why_unchanged(b, v);
        const bool stays_old = why && v && broker_vhost_compatibility(v) == COMPATIBILITY_OLD;
        if (warnings && !stays_old) {
            explain(warnings, escape_name(span_str(name)).text, why);
        }
        if (why) {
            json_object_del(names, name);
        }
    }
}

static void set_fields(struct broker *b, json_t *entry)
{
    static const char key[] = "default_queue_type";
    const struct broker_vhost *v = broker_vhost_find(b, span_str(entry_text_at(entry, "name")));
    json_t *metadata = json_object_get(entry, "metadata"),
           *owner = entry_field(metadata, key) ? metadata : entry;
    const char *given = entry_text_at(owner, key);
    const bool keeps_own =
        !entry_field(owner, key) && v && broker_vhost_info(v)->default_queue_type[0] != '\0';
    if (!keeps_own && (given[0] == '\0' || strcmp(given, "undefined") == 0)) {
        json_object_set_new(owner, key, json_string(queue_type_name(queue_type_fallback())));
    }
    json_object_set_new(entry, "compatibility", json_integer(COMPATIBILITY_OLD));
}

void old_vhosts_apply(struct broker *b, json_t *document)
{
    json_t *names = json_object_get(document, DEFINITIONS_OLD_VHOSTS), *unused;
    if (json_object_size(names) == 0) {
        return;
    }
    if (!entry_field(document, "vhosts")) {
        definitions_set_section(document, SECTION_VHOSTS, json_array());
    }
    json_t *vhosts = json_object_get(document, "vhosts");
    for (size_t i = 0; i < json_array_size(vhosts); i++) {
        json_t *entry = json_array_get(vhosts, i);
        if (json_object_del(names, entry_text_at(entry, "name")) == 0) {
            set_fields(b, entry);
        }
    }
    const char *name;
    json_object_foreach(names, name, unused)
    {
        if (broker_vhost_find(b, span_str(name))) {
            json_t *entry = json_pack("{s:s}", "name", name);
            set_fields(b, entry);
            json_array_append_new(vhosts, entry);
        }
    }
}
