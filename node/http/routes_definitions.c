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

const struct http_route http_definition_routes[] = {
    {"GET", "definitions", export_definitions, .verb = "export_definitions"},
    {"POST", "definitions", import_definitions, "import_definitions", .reads_definitions = true},
    {"GET", "definitions/:vhost", export_definitions, .verb = "export_definitions"},
    {"POST", "definitions/:vhost", import_definitions, "import_definitions", .reads_definitions = true},
    {"GET", "all-configuration", export_definitions, .verb = "export_definitions"},
    {"POST", "all-configuration", import_definitions, "import_definitions", .reads_definitions = true},
    {0},
};
