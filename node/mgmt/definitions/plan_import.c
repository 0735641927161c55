// SPDX-License-Identifier: Apache-2.0
// plan_import: says what importing the definitions in the request's body would do, and changes nothing.
//
// The answer's object has "document", which is what is left to import, "warnings" from definitions_prepare,
// "findings", and the "changes", "cuts", "risks" and "queues" of policy_effects.h. A finding has a "section",
// an "entry" and one of "unsupported" (the reason), "skipped" (likewise) and "differs" (a field) with
// "is_replaced". Only with --overwrite does the document keep entries that differ. With --backup, the rules
// of a restore apply. If the request has "is_compared", its sender has already removed what exists.
#include "node/base/slice.h"
#include "node/config/config.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/mgmt/definitions/policy_effects.h"
#include "node/mgmt/json.h"
#include "node/mgmt/walk.h"
#include <stdlib.h>
#include <uv.h>

struct planning {
    struct mgmt_request *request;
    struct definitions_input input;
    json_t *existing, *findings;
    json_t *queues;  // All of the document, also those that exist.
    struct policy_effects effects;
    const struct node_config *config;
    bool overwrites;
    bool is_slow;    // Comparing passwords may take a slow hash for each user.
    uv_work_t work;  // For such a comparison.
};

static void on_unsupported(void *ctx, enum definitions_section s, json_t *entry, struct span why)
{
    struct planning *p = ctx;
    json_array_append_new(p->findings, json_pack("{s:s, s:O, s:o}", "section", definitions_sections[s].key,
                                                 "entry", entry, "unsupported", json_span(why)));
}

static void on_skipped(void *ctx, enum definitions_section s, json_t *entry, struct span why)
{
    struct planning *p = ctx;
    json_array_append_new(p->findings, json_pack("{s:s, s:O, s:o}", "section", definitions_sections[s].key,
                                                 "entry", entry, "skipped", json_span(why)));
}

static bool on_differs(void *ctx, enum definitions_section s, json_t *entry, const char *field)
{
    struct planning *p = ctx;
    // Replacing a queue or an exchange would delete its messages or bindings.
    const bool is_replaced = p->overwrites && s != SECTION_QUEUES && s != SECTION_EXCHANGES;
    json_array_append_new(p->findings,
                          json_pack("{s:s, s:O, s:s, s:b}", "section", definitions_sections[s].key, "entry",
                                    entry, "differs", field, "is_replaced", is_replaced));
    json_object_set_new(entry, DEFINITIONS_REPLACES, json_boolean(is_replaced));
    return is_replaced;
}

static void end_planning(void *ctx)
{
    struct planning *p = ctx;
    struct definitions_input *in = &p->input;
    struct mgmt *c = p->request->mgmt;
    if (in->document) {
        mgmt_object(p->request,
                    json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "document", in->document, "warnings",
                              in->warnings, "findings", p->findings, "changes", p->effects.changes, "cuts",
                              p->effects.cuts, "risks", p->effects.risks, "queues", p->effects.queues));
        in->document = in->warnings = NULL;  // They have left with the answer.
        p->effects.changes = p->effects.cuts = p->effects.risks = p->effects.queues = json_null();
    } else {
        mgmt_fail(p->request, RC_INVALID, EXIT_DATAERR, "the definitions cannot be read: %.*s",
                  SPAN_TEXT(buf_span(&in->why)));
    }
    policy_effects_deinit(&p->effects, c);
    definitions_input_deinit(c, in);
    free(p);
}

// Runs on the management thread.
static void compact(void *ctx)
{
    struct planning *p = ctx;
    definitions_compact(p->input.document);
    for (size_t i = 0; i < json_array_size(p->findings); i++) {
        entry_forget_bytes(json_object_get(json_array_get(p->findings, i), "entry"));
    }
    json_decref(p->queues);
}

static void on_effects(void *ctx)
{
    struct planning *p = ctx;
    mgmt_offload(p->request->mgmt, "plan_import", compact, end_planning, p);
}

static void on_checked(void *ctx)
{
    struct planning *p = ctx;
    const struct policy_effects_query query = {
        .document = p->input.document, .wants_changes = true, .planned_queues = p->queues};
    policy_effects_find(&p->effects, p->request, &query, on_effects, p);
}

static void on_compared(void *ctx)
{
    struct planning *p = ctx;
    definitions_check(&(struct definitions_check){.links = entry_link_context(p->request->mgmt),
                                                  .broker = p->request->mgmt->broker,
                                                  .document = p->input.document,
                                                  .is_backup = p->input.is_backup,
                                                  .refused = on_unsupported,
                                                  .skipped = on_skipped,
                                                  .done = on_checked,
                                                  .ctx = p});
}

static json_t *find_user(json_t *document, const char *name)
{
    json_t *users = json_object_get(document, "users");
    for (size_t i = 0; i < json_array_size(users); i++) {
        if (span_equal(json_bytes(json_object_get(json_array_get(users, i), "name")), span_str(name))) {
            return json_array_get(users, i);
        }
    }
    return NULL;
}

// Two clusters with the same configuration hash its passwords with different salts. That is no difference.
static void ignore_salt(struct planning *p, const char *name, const char *password)
{
    json_t *wanted = find_user(p->input.document, name), *existing = find_user(p->existing, name);
    if (password && definitions_user_has_password(wanted, password) &&
        definitions_user_has_password(existing, password)) {
        json_object_set_new(existing, "password_hash", json_copy(json_object_get(wanted, "password_hash")));
    }
}

static void compare(struct planning *p)
{
    p->findings = json_array();
    p->queues = json_array();
    json_array_extend(p->queues, json_object_get(p->input.document, "queues"));
    ignore_salt(p, p->config->default_user, p->config->default_pass);
    for (uint32_t i = 0; i < p->config->rules.users.count; i++) {
        const struct config_default_user *d = p->config->rules.users.items[i];
        ignore_salt(p, d->name, d->password);
    }
    definitions_diff(p->input.document, p->existing, on_differs, p);
    json_decref(p->existing);
}

static void compare_in_pool(uv_work_t *work)
{
    compare(container_of(work, struct planning, work));
}

static void on_compared_in_pool(uv_work_t *work, int status)
{
    (void)status;  // The work is never cancelled.
    slice_defer("plan_import", on_compared, container_of(work, struct planning, work));
}

static bool has_slow_hashes(json_t *document)
{
    json_t *users = json_object_get(document, "users");
    for (size_t i = 0; i < json_array_size(users); i++) {
        if (definitions_user_has_slow_hash(json_array_get(users, i))) {
            return true;
        }
    }
    return false;
}

// Runs on the management thread. Other requests wait for that, so slow hashes are left to libuv's pool.
static void compare_unless_slow(void *ctx)
{
    struct planning *p = ctx;
    p->is_slow = has_slow_hashes(p->existing) || has_slow_hashes(p->input.document);
    if (!p->is_slow) {
        compare(p);
    }
}

static void finish_comparing(void *ctx)
{
    struct planning *p = ctx;
    if (p->is_slow) {
        const int rc =
            uv_queue_work(p->request->mgmt->config.loop, &p->work, compare_in_pool, on_compared_in_pool);
        assert(rc == 0);
    } else {
        on_compared(p);
    }
}

static void compare_with(struct planning *p, json_t *existing)
{
    p->existing = existing;
    mgmt_offload(p->request->mgmt, "plan_import", compare_unless_slow, finish_comparing, p);
}

static void on_exported(void *ctx, json_t *document, size_t left_out)
{
    (void)left_out;
    struct planning *p = ctx;
    if (document) {
        compare_with(p, document);
    } else {
        mgmt_release(p->request->mgmt, p->input.document);
        p->input.document = NULL;
        buf_printf(&p->input.why, "the node has too little free memory to compare the file with what exists");
        end_planning(p);
    }
}

static void on_read(void *ctx)
{
    struct planning *p = ctx;
    if (!p->input.document) {
        end_planning(p);
    } else if (json_is_true(json_object_get(p->request->request, "is_compared"))) {
        compare_with(p, NULL);
    } else {
        definitions_export(p->request->mgmt, NULL, on_exported, p);
    }
}

static void plan_import(struct mgmt_request *r)
{
    struct planning *p = mem_alloc(sizeof(*p));
    *p = (struct planning){.request = r,
                           .input.vhost = request_option(r, "vhost", NULL),
                           .input.is_backup = request_flag(r, "backup"),
                           .config = r->mgmt->config.settings,
                           .overwrites = request_flag(r, "overwrite")};
    definitions_input_read(r, &p->input, on_read, p);
}

static const struct mgmt_op ops[] = {
    {.name = "plan_import",
     .run = plan_import,
     .usage = "[--overwrite] [--backup]",
     .flags = MGMT_INTERNAL | MGMT_NEEDS_MAJORITY | MGMT_READS_DEFINITIONS | MGMT_OVER_URL},
};
MGMT_SUBJECT(mgmt_import_plan_ops, NULL, ops);
