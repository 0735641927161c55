// SPDX-License-Identifier: Apache-2.0
// Finds what a restore would overwrite: objects that exist with other properties, and queues with content.
#include "node/ctl/backup.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/mgmt/json.h"
#include <stdlib.h>

// Bindings are not here: all their fields identify them, so they cannot differ.
static const struct section {
    enum definitions_section section;
    const char *noun;
    bool must_delete;  // An import does not replace it.
} sections[] = {
    {SECTION_USERS, "user", false},
    {SECTION_VHOSTS, "vhost", false},
    {SECTION_PERMISSIONS, "permissions of", false},
    {SECTION_TOPIC_PERMISSIONS, "topic permissions of", false},
    {SECTION_GLOBAL_PARAMETERS, "global parameter", false},
    {SECTION_QUOTAS, "quota of", false},
    {SECTION_POLICIES, "policy", false},
    {SECTION_PARAMETERS, "parameter", false},
    {SECTION_EXCHANGES, "exchange", true},
    {SECTION_QUEUES, "queue", true},
};

char *restore_key(json_t *entry)
{
    json_t *fields = json_pack("[O?, O?, O?, O?, O?, O?]", json_object_get(entry, "vhost"),
                               json_object_get(entry, "name_is_base64"), json_object_get(entry, "name"),
                               json_object_get(entry, "user"), json_object_get(entry, "component"),
                               json_object_get(entry, "exchange"));
    char *key = json_dumps(fields, JSON_COMPACT);
    json_decref(fields);
    return key;
}

static void add_difference(struct restore_plan *p, const struct section *s, json_t *entry, const char *key,
                           const char *how)
{
    json_t *difference = backup_name(entry, how);
    json_object_set_new(difference, "section", json_string(s->noun));
    json_object_set_new(difference, "section_key", json_string(definitions_sections[s->section].key));
    json_object_set(difference, "user", json_object_get(entry, "user"));
    json_array_append_new(p->differences, difference);
    if (s->must_delete) {
        json_array_append_new(p->replaced, json_pack("[s, O]", s->noun, entry));
    }
    if (s->section == SECTION_QUEUES) {
        json_object_set_new(p->blocked, key, json_true());
    }
}

static json_t *index_by_key(json_t *entries)
{
    json_t *index = json_object();
    for (size_t i = 0; i < json_array_size(entries); i++) {
        char *key = restore_key(json_array_get(entries, i));
        json_object_set(index, key, json_array_get(entries, i));
        free(key);
    }
    return index;
}

static json_t *check_empty(struct restore_plan *p, struct target *t, const struct section *s, json_t *queue,
                           const char *key)
{
    json_t *answer = backup_ask(t, backup_request(t, "restore_probe", queue));
    if (!backup_is_ok(answer) && !backup_is_about_queue(answer)) {
        return backup_queue_error("nothing was restored", queue, answer);
    }
    if (!backup_is_ok(answer) && !backup_is_not_found(answer)) {
        add_difference(p, s, queue, key, "it is down, and may not be empty");
    } else if (json_is_false(json_object_get(answer, "is_empty"))) {
        add_difference(p, s, queue, key, "not empty");
    }
    json_decref(answer);
    return NULL;
}

// Only the node can tell that two hashes are both of a password in its configuration. Gives the users that
// differ in its view, by restore_key, or NULL if it does not say.
static json_t *ask_differing_users(struct target *t, json_t *users)
{
    json_t *document = json_pack("{s:O}", "users", users), *request = backup_request(t, "plan_import", NULL);
    char *text = json_dumps(document, JSON_COMPACT);
    json_object_set_new(request, "body", json_string(text));
    json_t *answer = backup_ask(t, request);
    json_t *findings = json_object_get(json_object_get(answer, "object"), "findings");
    json_t *differing = backup_is_ok(answer) && findings ? json_object() : NULL;
    for (size_t i = 0; differing && i < json_array_size(findings); i++) {
        char *key = restore_key(json_object_get(json_array_get(findings, i), "entry"));
        json_object_set_new(differing, key, json_true());
        free(key);
    }
    json_decref(answer);
    json_decref(document);
    free(text);
    return differing;
}

// Named queues need their vhost and exchanges, but do not replace them.
static bool is_only_needed(const struct target *t, const struct section *s)
{
    return restore_names_queues(t) && s->section != SECTION_QUEUES;
}

static json_t *compare_section(struct restore_plan *p, struct target *t, const struct section *s,
                               json_t *saved, json_t *present, json_t *filled)
{
    json_t *index = index_by_key(present), *kept = json_array(), *error = NULL, *differing = NULL;
    bool may_ask = s->section == SECTION_USERS;
    for (size_t i = 0; i < json_array_size(saved) && !error; i++) {
        json_t *entry = json_array_get(saved, i);
        char *key = restore_key(entry);
        json_t *existing = json_object_get(index, key);
        if (!existing) {
            json_array_append(kept, entry);
        } else if (is_only_needed(t, s)) {
            // It stays as it is.
        } else if (definitions_difference(s->section, entry, existing)) {
            differing = may_ask ? ask_differing_users(t, saved) : differing;
            may_ask = false;
            if (!differing || json_object_get(differing, key)) {
                add_difference(p, s, entry, key, "not as in the backup");
            }
        } else if (s->section == SECTION_QUEUES && json_object_get(filled, key)) {
            error = check_empty(p, t, s, entry, key);
        }
        free(key);
    }
    definitions_set_section(p->kept, s->section, kept);
    json_decref(index);
    json_decref(differing);
    return error;
}

json_t *restore_plan_make(struct restore_plan *p, struct target *t, json_t *definitions, json_t *filled)
{
    *p = (struct restore_plan){json_array(), json_array(), json_copy(definitions), json_object()};
    json_t *answer = backup_ask(t, backup_request(t, "backup_definitions", NULL)), *error = NULL;
    if (!backup_is_ok(answer)) {
        return answer;
    }
    for (size_t i = 0; i < sizeof(sections) / sizeof(sections[0]) && !error; i++) {
        const char *key = definitions_sections[sections[i].section].key;
        error = compare_section(p, t, &sections[i], json_object_get(definitions, key),
                                json_object_get(json_object_get(answer, "object"), key), filled);
        if (is_only_needed(t, &sections[i])) {
            json_t *kept = json_object_get(p->kept, key);
            definitions_set_section(definitions, sections[i].section,
                                    kept ? json_incref(kept) : json_array());
        }
    }
    json_decref(answer);
    return error;
}

void restore_plan_deinit(struct restore_plan *p)
{
    json_decref(p->differences);
    json_decref(p->replaced);
    json_decref(p->kept);
    json_decref(p->blocked);
}
