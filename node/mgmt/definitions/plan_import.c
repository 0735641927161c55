// SPDX-License-Identifier: Apache-2.0
// plan_import: says what importing the definitions in the request's body would do, and changes nothing.
//
// The answer's object has "document", which is what is left to import, "warnings" from definitions_prepare,
// and "findings". A finding has a "section", an "entry" and either "unsupported" (the reason) or "differs" (a
// field) with "is_replaced". Only with --overwrite does the document keep entries that differ.
#include "node/config/config.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/mgmt/operation.h"

struct planning {
    json_t *findings;
    bool overwrites;
};

static void on_unsupported(void *ctx, enum definitions_section s, json_t *entry, struct span why)
{
    struct planning *p = ctx;
    json_array_append_new(p->findings, json_pack("{s:s, s:O, s:o}", "section", definitions_sections[s].key,
                                                 "entry", entry, "unsupported", json_span(why)));
}

static bool on_differs(void *ctx, enum definitions_section s, json_t *entry, const char *field)
{
    struct planning *p = ctx;
    // Replacing a queue or an exchange would delete its messages or bindings.
    const bool is_replaced = p->overwrites && s != SECTION_QUEUES && s != SECTION_EXCHANGES;
    json_array_append_new(p->findings,
                          json_pack("{s:s, s:O, s:s, s:b}", "section", definitions_sections[s].key, "entry",
                                    entry, "differs", field, "is_replaced", is_replaced));
    return is_replaced;
}

static void remove_transient_queues(json_t *queues, struct planning *p)
{
    static const char why[] = "transient queues need deprecated_features.permit.transient_nonexcl_queues";
    for (size_t i = 0; i < json_array_size(queues); i++) {
        if (json_is_false(json_object_get(json_array_get(queues, i), "durable"))) {
            on_unsupported(p, SECTION_QUEUES, json_array_get(queues, i), span_str(why));
            json_array_set_new(queues, i, json_null());
        }
    }
}

static void plan_import(struct mgmt_request *r)
{
    struct buf why = {0};
    json_t *document = request_document(r, &why), *warnings = json_array();
    if (document && definitions_prepare(document, NULL, warnings, &why)) {
        struct planning p = {.findings = json_array(), .overwrites = request_flag(r, "overwrite")};
        json_t *existing = definitions_export(r->mgmt->broker, NULL);
        definitions_diff(document, existing, on_differs, &p);
        json_decref(existing);
        if (!config_list_has(&r->mgmt->config.settings->permitted_features,
                             span_str("transient_nonexcl_queues"))) {
            remove_transient_queues(json_object_get(document, "queues"), &p);
        }
        definitions_remove_refused(r->mgmt->broker, document, false, on_unsupported, &p);
        definitions_compact(document);
        mgmt_object(r, json_pack("{s:O, s:O, s:o}", "document", document, "warnings", warnings, "findings",
                                 p.findings));
    } else {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the definitions cannot be read: %.*s", (int)why.len,
                  (const char *)why.ptr);
    }
    json_decref(document);
    json_decref(warnings);
    buf_deinit(&why);
}

static const struct mgmt_op ops[] = {
    {.name = "plan_import",
     .run = plan_import,
     .usage = "[--overwrite]",
     .flags = MGMT_INTERNAL | MGMT_NEEDS_MAJORITY | MGMT_READS_DEFINITIONS},
};
MGMT_SUBJECT(mgmt_import_plan_ops, NULL, ops);
