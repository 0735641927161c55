// SPDX-License-Identifier: Apache-2.0
// Export and import of definitions. An import is a JSON body, or the field "file" of a form.
#include "node/base/percent.h"
#include "node/http/route.h"
#include "node/mgmt/json.h"
#include <openssl/sha.h>
#include <stdio.h>

static void set_tag(struct http_request *r, struct span text, char tag[24])
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    uint64_t start;
    SHA256(text.ptr, text.len, digest);
    memcpy(&start, digest, sizeof(start));
    snprintf(tag, 24, "\"%016llx\"", (unsigned long long)start);
    http_set_header(r, "ETag", tag);
}

static void set_file_name(struct http_request *r, const char *name)
{
    struct buf header = {0};
    buf_printf(&header, "attachment; filename=");
    percent_encode(&header, span_str(name), PERCENT_FORM);
    buf_u8(&header, '\0');
    http_set_header(r, "Content-Disposition", (const char *)header.ptr);
    buf_deinit(&header);
}

static void on_exported(struct http_request *r, json_t *answer)
{
    if (http_fail_with(r, answer)) {
        return;
    }
    struct buf text = {0};
    char tag[24];
    json_append(&text, json_object_get(answer, "object"));
    set_tag(r, buf_span(&text), tag);
    const char *known = http_header(r, "If-None-Match");
    if (known && strstr(known, tag)) {
        buf_deinit(&text);
        http_respond(r, 304, NULL, NULL);
        return;
    }
    if (http_query(r, "download")) {
        set_file_name(r, http_query(r, "download"));
    }
    http_respond(r, 200, "application/json", &text);
}

static void export_definitions(struct http_request *r)
{
    json_t *operation = route_operation(r);
    operation_add_arg(operation, "-");
    http_ask(r, operation, on_exported);
}

static void import_definitions(struct http_request *r)
{
    json_t *operation = route_operation(r);
    json_object_set_new(operation, "document", r->json);
    r->json = NULL;
    http_ask(r, operation, route_changed);
}

// With "plans/" before its path, an import or a change of a policy answers with what it would do to queues,
// and changes nothing. A path is safer than an option, which would be ignored if it were misspelt.
static void on_planned(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        json_t *plan = json_object_get(answer, "object");
        listing_respond(r,
                        json_pack("{s:O*, s:O*, s:O*}", "changes", json_object_get(plan, "changes"), "cuts",
                                  json_object_get(plan, "cuts"), "risks", json_object_get(plan, "risks")));
    }
}

static void plan_put(struct http_request *r)
{
    json_t *operation = route_operation(r);
    if (operation) {
        route_add_body(r, operation);
        http_ask(r, operation, on_planned);
    }
}

static void plan_delete(struct http_request *r)
{
    route_ask(r, on_planned);
}

static void plan_import(struct http_request *r)
{
    json_t *operation = route_operation(r);
    operation_set(operation, "overwrite", "true");
    json_object_set_new(operation, "document", r->json);
    r->json = NULL;
    http_ask(r, operation, on_planned);
}

const struct http_route http_definition_routes[] = {
    {"GET", "definitions", export_definitions, .verb = "export_definitions"},
    {"POST", "definitions", import_definitions, "import_definitions", .reads_definitions = true},
    {"GET", "definitions/:vhost", export_definitions, .verb = "export_definitions"},
    {"POST", "definitions/:vhost", import_definitions, "import_definitions", .reads_definitions = true},
    {"GET", "all-configuration", export_definitions, .verb = "export_definitions"},
    {"POST", "all-configuration", import_definitions, "import_definitions", .reads_definitions = true},
    {"PUT", "plans/policies/:vhost/:name", plan_put, "plan_policy", .inputs = "name"},
    {"DELETE", "plans/policies/:vhost/:name", plan_delete, "plan_policy", .inputs = "name"},
    {"PUT", "plans/operator-policies/:vhost/:name", plan_put, "plan_operator_policy", .inputs = "name"},
    {"DELETE", "plans/operator-policies/:vhost/:name", plan_delete, "plan_operator_policy", .inputs = "name"},
    {"POST", "plans/definitions", plan_import, "plan_import", .reads_definitions = true},
    {"POST", "plans/definitions/:vhost", plan_import, "plan_import", .reads_definitions = true},
    {0},
};
