// SPDX-License-Identifier: Apache-2.0
// Routes about passwords. A login keeps no session: its token is the user's Basic credentials, as in RabbitMQ
// without a secret to encrypt them.
#include "node/http/route.h"
#include "node/mgmt/json.h"
#include <microhttpd.h>
#include <openssl/crypto.h>

struct login_form {
    struct buf name, password;
};

static enum MHD_Result add_field(void *ctx, enum MHD_ValueKind kind, const char *key, const char *file_name,
                                 const char *type, const char *encoding, const char *bytes, uint64_t offset,
                                 size_t len)
{
    (void)kind, (void)file_name, (void)type, (void)encoding, (void)offset;
    struct login_form *form = ctx;
    if (key && len > 0 && (strcmp(key, "username") == 0 || strcmp(key, "password") == 0)) {
        buf_bytes(key[0] == 'u' ? &form->name : &form->password, bytes, len);
    }
    return MHD_YES;
}

static void on_user(struct http_request *r, json_t *answer)
{
    if (!http_fail_with(r, answer)) {
        http_respond_json(r, 200,
                          json_pack("{s:O, s:{s:s, s:O}}", "user", json_object_get(answer, "object"), "token",
                                    "type", "basic", "value", r->kept));
    }
}

static void describe_user(struct http_request *r)
{
    route_ask(r, on_user);
}

static void log_in(struct http_request *r)
{
    struct login_form form = {0};
    struct MHD_PostProcessor *reader = MHD_create_post_processor(r->connection, 1024, add_field, &form);
    if (reader) {
        MHD_post_process(reader, (const char *)r->body.ptr, r->body.len);
        MHD_destroy_post_processor(reader);
    }
    buf_u8(&form.name, ':');
    buf_span_bytes(&form.name, buf_span(&form.password));
    OPENSSL_cleanse(form.password.ptr, form.password.len);
    OPENSSL_cleanse(r->body.ptr, r->body.len);
    buf_deinit(&form.password);
    r->kept = json_base64(buf_span(&form.name));
    http_login_as(r, &form.name, describe_user);
}

static void log_out(struct http_request *r)
{
    http_respond(r, 204, NULL, NULL);
}

const struct http_route http_login_routes[] = {
    {"POST", "login", log_in, "whoami", .is_public = true, .reads_login = true},
    {"DELETE", "login", log_out, .is_public = true},
    {"GET", "auth/hash_password/:password", route_object, "hash_new_password", .inputs = "password"},
    {"POST", "auth/hash_password", route_object, "hash_new_password", .inputs = "password"},
    {0},
};
