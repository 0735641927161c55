// SPDX-License-Identifier: Apache-2.0
// The definitions: read from the source, judged by the Warren node (plan_import) and imported.
#include "node/base/escape.h"
#include "node/mgmt/definitions/definitions.h"
#include "node/tools/ctl/backup.h"
#include "node/tools/migrate/differences.h"
#include "node/tools/migrate/http_get.h"
#include "node/tools/migrate/migration.h"
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

// What was read from the source.
struct survey {
    json_t *overview, *document, *exchanges, *queues;
};

static bool has_flag(const struct migration *m, const char *name)
{
    const char *value = command_option(m->command, name);
    return value && strcmp(value, "true") == 0;
}

static bool is_in(json_t *entries, json_t *entry)
{
    for (size_t i = 0; i < json_array_size(entries); i++) {
        json_t *other = json_array_get(entries, i);
        if (strcmp(text_at(other, "name"), text_at(entry, "name")) == 0 &&
            strcmp(text_at(other, "vhost"), text_at(entry, "vhost")) == 0) {
            return true;
        }
    }
    return false;
}

// ---- reading ----

static json_t *read_source(struct migration *m, struct survey *s)
{
    const struct address *a = &m->address;
    json_t *error = http_get(a, "/api/overview", &s->overview);
    error = error ? error : http_get(a, "/api/definitions", &s->document);
    error = error ? error : http_get(a, "/api/exchanges?disable_stats=true", &s->exchanges);
    error = error ? error
                  : http_get(a,
                             "/api/queues?columns=name,vhost,exclusive,messages_ready,message_bytes_ready,"
                             "policy,operator_policy",
                             &s->queues);
    if (!error && !json_is_array(json_object_get(s->document, "vhosts"))) {
        error = cli_error(EXIT_DATAERR, "%s/api/definitions is not an export of a whole cluster", a->http);
    }
    return error;
}

// Names prove nothing, since a new cluster is often given those of the old one. So this writes a parameter to
// Warren and looks for it at the source.
static json_t *check_is_another_cluster(struct migration *m)
{
    char name[64], path[128];
    snprintf(name, sizeof(name), "warren-migrate-%ld-%llu", (long)getpid(),
             (unsigned long long)client_now_ms());
    snprintf(path, sizeof(path), "/api/global-parameters/%s", name);
    json_t *answer =
        migration_ask(m, "set_global_parameter", json_pack("[s, s]", name, "1"), json_object(), NULL);
    if (!answer_is_ok(answer)) {
        return answer;
    }
    json_decref(answer);
    json_t *found;
    json_decref(http_get(&m->address, path, &found));
    json_decref(migration_ask(m, "clear_global_parameter", json_pack("[s]", name), json_object(), NULL));
    json_t *error = found ? cli_error(EXIT_DATAERR, "--from names the cluster that is migrated into") : NULL;
    json_decref(found);
    return error;
}

// RabbitMQ exports the bindings of internal exchanges, but not the exchanges.
static void add_internal_exchanges(struct survey *s)
{
    json_t *exported = json_object_get(s->document, "exchanges");
    for (size_t i = 0; i < json_array_size(s->exchanges); i++) {
        json_t *x = json_array_get(s->exchanges, i);
        if (json_is_true(json_object_get(x, "internal")) && strncmp(text_at(x, "name"), "amq.", 4) != 0 &&
            !is_in(exported, x)) {
            json_array_append(exported, x);
        }
    }
}

// Keeps what is in the vhost, and the users who have permissions there.
static json_t *keep_only(json_t *document, const char *vhost)
{
    json_t *users = json_object();
    for (int s = SECTIONS - 1; s >= 0; s--) {
        json_t *section = json_object_get(document, definitions_sections[s].key), *kept = json_array();
        for (size_t i = 0; i < json_array_size(section); i++) {
            json_t *entry = json_array_get(section, i);
            if (s == SECTION_USERS
                    ? json_object_get(users, text_at(entry, "name")) != NULL
                    : strcmp(text_at(entry, s == SECTION_VHOSTS ? "name" : "vhost"), vhost) == 0) {
                json_array_append(kept, entry);
                json_object_set(users, text_at(entry, "user"), json_true());
            }
        }
        json_object_set_new(document, definitions_sections[s].key, kept);
    }
    json_decref(users);
    return json_array_size(json_object_get(document, "vhosts")) > 0
               ? NULL
               : cli_error(EXIT_DATAERR, "the source has no vhost '%s'", escape_name(span_str(vhost)).text);
}

// ---- reporting ----

static void report_warnings(struct migration *m, json_t *warnings)
{
    for (size_t i = 0; i < json_array_size(warnings); i++) {
        migration_report(m, "definitions", NULL, "warning", -1,
                         json_string_value(json_array_get(warnings, i)));
    }
}

static void report_exclusive_queues(struct migration *m, json_t *queues, const char *vhost)
{
    for (size_t i = 0; i < json_array_size(queues); i++) {
        json_t *q = json_array_get(queues, i);
        if (json_is_true(json_object_get(q, "exclusive")) &&
            (!vhost || strcmp(text_at(q, "vhost"), vhost) == 0)) {
            migration_report(m, "queues", q, "skip", -1, "an exclusive queue belongs to its connection");
        }
    }
}

// RabbitMQ has no way to list retained messages, so every vhost of a source with MQTT may have some.
static void report_retained_messages(struct migration *m, const struct survey *s)
{
    json_t *listeners = json_object_get(s->overview, "listeners"),
           *vhosts = json_object_get(s->document, "vhosts");
    bool has_mqtt = false;
    for (size_t i = 0; i < json_array_size(listeners); i++) {
        has_mqtt |= strstr(text_at(json_array_get(listeners, i), "protocol"), "mqtt") != NULL;
    }
    for (size_t i = 0; has_mqtt && i < json_array_size(vhosts); i++) {
        const char *name = text_at(json_array_get(vhosts, i), "name");
        json_t *entry = json_pack("{s:s, s:s}", "vhost", name, "name", name);
        migration_report(m, "retained", entry, "warning", -1,
                         "any retained MQTT messages stay at the source; publish them again to Warren");
        json_decref(entry);
    }
}

// Returns the reason why the migration may not go on, or NULL. Appends unsupported queues to `left_out`.
static json_t *report_findings(struct migration *m, json_t *findings, json_t *left_out)
{
    const bool is_decided = has_flag(m, "overwrite") || has_flag(m, "keep-existing");
    bool lacks_decision = false, lacks_skip = false;
    for (size_t i = 0; i < json_array_size(findings); i++) {
        json_t *f = json_array_get(findings, i), *entry = json_object_get(f, "entry");
        const char *section = text_at(f, "section");
        const bool is_skipped = json_object_get(f, "skipped") != NULL;
        if (is_skipped && strcmp(section, "queues") != 0) {
            continue;
        }
        if (is_skipped || json_object_get(f, "unsupported")) {
            migration_report(m, section, entry, "unsupported", -1,
                             text_at(f, is_skipped ? "skipped" : "unsupported"));
            lacks_skip = !has_flag(m, "skip-unsupported");
            if (strcmp(section, "queues") == 0) {
                json_array_append(left_out, entry);
            }
            continue;
        }
        char detail[128];
        snprintf(detail, sizeof(detail), "Warren has it with another value of %s", text_at(f, "differs"));
        const bool is_replaced = json_is_true(json_object_get(f, "is_replaced"));
        migration_report(m, section, entry,
                         is_replaced  ? "overwrite"
                         : is_decided ? "keep"
                                      : "differs",
                         -1, detail);
        lacks_decision = !is_decided;
    }
    for (size_t i = 0; i < json_array_size(m->plan.withheld); i++) {
        json_t *w = json_array_get(m->plan.withheld, i);
        migration_report(m, text_at(w, "section"), json_object_get(w, "entry"),
                         is_decided ? "keep" : "differs", -1, text_at(w, "why"));
        lacks_decision = !is_decided;
    }
    if (!lacks_decision && !lacks_skip) {
        return NULL;
    }
    return json_sprintf(
        "%s%s", lacks_decision ? " Some objects differ; give --overwrite or --keep-existing." : "",
        lacks_skip ? " Some objects are unsupported; give --skip-unsupported to leave them out." : "");
}

// Every new cluster has guest as an administrator, and an import deletes nothing.
static json_t *report_guest(struct migration *m, json_t *users)
{
    json_t *guest = json_pack("{s:s}", "name", "guest"), *answer = NULL;
    if (!is_in(users, guest)) {
        answer = migration_ask(m, "list_users", json_array(), json_object(), NULL);
    }
    json_t *rows = json_object_get(answer, "rows");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        m->leaves_guest |=
            json_equal(json_array_get(json_array_get(rows, i), 0), json_object_get(guest, "name"));
    }
    if (m->leaves_guest) {
        migration_report(m, "users", guest, "warning", -1, GUEST_WARNING);
    }
    json_t *error = answer && !answer_is_ok(answer) ? json_incref(answer) : NULL;
    json_decref(guest);
    json_decref(answer);
    return error;
}

// ---- importing ----

json_t *migration_import(struct migration *m, json_t *document)
{
    char *text = json_dumps(document, JSON_COMPACT);
    json_t *answer = migration_ask(m, "import_definitions", json_array(),
                                   json_pack("{s:s}", "spread", "true"), json_string(text));
    free(text);
    migration_drop_repeated_warnings(m, json_object_get(answer, "warnings"));
    report_warnings(m, json_object_get(answer, "warnings"));
    if (!answer_is_ok(answer)) {
        return answer;
    }
    json_decref(answer);
    return NULL;
}

static void choose_queues(struct migration *m, json_t *queues, json_t *left_out)
{
    for (size_t i = 0; i < json_array_size(queues); i++) {
        json_t *q = json_array_get(queues, i);
        if (strncmp(text_at(q, "name"), "amq.", 4) == 0 || is_in(left_out, q)) {
            continue;
        }
        import_plan_compare(&m->plan, q, "at the source", m->rows);
        if (!has_flag(m, "definitions-only")) {
            json_array_append(m->queues, q);
        }
    }
}

static json_t *plan_and_import(struct migration *m, json_t *document, json_t **refusal)
{
    import_plan_init(&m->plan, document, false, m->statistics);
    json_t *error = import_plan_judge(&m->plan, &m->target, document, false);
    if (error) {
        return error;
    }
    json_t *plan = m->plan.judged, *left_out = json_array();
    plan_rows_of_effects(m->rows, plan);
    report_warnings(m, json_object_get(plan, "warnings"));
    *refusal = report_findings(m, json_object_get(plan, "findings"), left_out);
    choose_queues(m, json_object_get(document, "queues"), left_out);
    if (m->command->is_dry_run || !*refusal) {
        migration_hold_links(m, json_object_get(plan, "document"), has_flag(m, "definitions-only"));
        if (m->command->is_dry_run) {
            plan_rows_of_new_objects(m->rows, json_object_get(plan, "document"), NULL);
        }
        plan_rows_of_counts(m->rows, json_object_get(plan, "document"), NULL);
    }
    if (!m->command->is_dry_run && !*refusal) {
        error = migration_import(m, json_object_get(plan, "document"));
        error = error || !m->imports_links_first ? error : migration_import_links(m);
    }
    json_decref(left_out);
    return error;
}

json_t *migration_definitions(struct migration *m, json_t **refusal)
{
    if (has_flag(m, "overwrite") && has_flag(m, "keep-existing")) {
        return cli_error(EXIT_USAGE, "give either --overwrite or --keep-existing");
    }
    if (has_flag(m, "copy") && has_flag(m, "definitions-only")) {
        return cli_error(EXIT_USAGE, "give either --copy or --definitions-only");
    }
    const char *vhost = command_option(m->command, "vhost");
    struct survey s = {0};
    json_t *error = migration_check_links_option(m);
    error = error ? error : migration_check_ttl_option(m);
    error = error ? error : read_source(m, &s);
    if (!error && !has_flag(m, "definitions-only")) {
        error = address_find_amqp(&m->address, s.overview);
    }
    if (!error && !m->command->is_dry_run && strcmp(text_at(s.document, "product_name"), "Warren") == 0) {
        error = check_is_another_cluster(m);
    }
    error = error ? error : report_guest(m, json_object_get(s.document, "users"));
    if (!error) {
        m->statistics = restore_index(s.queues);
        add_internal_exchanges(&s);
        error = vhost ? keep_only(s.document, vhost) : NULL;
    }
    if (!error) {
        snprintf(m->reference, sizeof(m->reference), "warren-migrate %s",
                 text_at(s.overview, "cluster_name"));
        report_exclusive_queues(m, s.queues, vhost);
        report_retained_messages(m, &s);
        migration_report_cluster_name(m, s.document, text_at(s.overview, "cluster_name"));
        migration_drop_federation_buffers(m, s.document);
        error = plan_and_import(m, s.document, refusal);
    }
    json_decref(s.overview);
    json_decref(s.document);
    json_decref(s.exchanges);
    json_decref(s.queues);
    return error;
}
