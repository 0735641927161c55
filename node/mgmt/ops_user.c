// SPDX-License-Identifier: Apache-2.0
// Verbs about users and permissions (operator-plane §1.3).
#include "node/broker/vhosts.h"
#include "node/mgmt/listing.h"

static void on_result(void *ctx, const struct broker_result *result)
{
    if (result->rc == RC_NOT_FOUND) {
        mgmt_fail(ctx, RC_NOT_FOUND, EXIT_NOUSER, "%s", result->text);
    } else {
        mgmt_broker_done(ctx, result);
    }
}

static void verb_add_user(struct mgmt_request *r)
{
    broker_user_put(r->mgmt->broker, span_str(request_arg(r, 0)), span_str(request_arg(r, 1)), false, true,
                    on_result, r);
}

static void verb_change_password(struct mgmt_request *r)
{
    broker_user_put(r->mgmt->broker, span_str(request_arg(r, 0)), span_str(request_arg(r, 1)), true, false,
                    on_result, r);
}

static void verb_delete_user(struct mgmt_request *r)
{
    broker_user_delete(r->mgmt->broker, span_str(request_arg(r, 0)), on_result, r);
}

static void verb_set_permissions(struct mgmt_request *r)
{
    broker_permissions_put(r->mgmt->broker, span_str(request_arg(r, 0)),
                           span_str(request_option(r, "vhost", "/")), span_str(request_arg(r, 1)),
                           span_str(request_arg(r, 2)), span_str(request_arg(r, 3)), on_result, r);
}

static void verb_authenticate_user(struct mgmt_request *r)
{
    struct broker_user user;
    if (broker_authenticate(r->mgmt->broker, span_str(request_arg(r, 0)), span_str(request_arg(r, 1)), &user)) {
        mgmt_ok(r, "Success");
    } else {
        mgmt_error(r, EXIT_DATAERR, "Error: failed to authenticate user \"%s\"", request_arg(r, 0));
    }
}

// ---- listings ------------------------------------------------------------------------------------------------------

static void add_user(void *ctx, struct span name, bool is_administrator)
{
    mgmt_rows_add(ctx, json_pack("{s:o, s:o}", "user", json_span(name), "tags",
                                 is_administrator ? json_pack("[s]", "administrator") : json_array()));
}

static void user_rows(struct mgmt_rows *out)
{
    broker_user_each(out->request->mgmt->broker, add_user, out);
}

static void vhost_rows(struct mgmt_rows *out, struct broker_vhost *v, struct span name)
{
    (void)v;
    mgmt_rows_add(out, json_pack("{s:o, s:s, s:[], s:b, s:b}", "name", json_span(name), "description",
                                 span_equal(name, span_str("/")) ? "Default virtual host" : "", "tags",
                                 "protected_from_deletion", 0, "tracing", 0));
}

struct permission_rows {
    struct mgmt_rows *out;
    struct span vhost;
};

static void add_permission(void *ctx, struct span user, const char *const patterns[3])
{
    struct permission_rows *p = ctx;
    const char *only_user = request_arg(p->out->request, 0);
    if (!only_user || span_equal(user, span_str(only_user))) {
        mgmt_rows_add(p->out, json_pack("{s:o, s:o, s:s, s:s, s:s}", "user", json_span(user), "vhost", json_span(p->vhost),
                                        "configure", patterns[0], "write", patterns[1], "read", patterns[2]));
    }
}

static void permission_rows(struct mgmt_rows *out, struct broker_vhost *v, struct span name)
{
    broker_permission_each(v, add_permission, &(struct permission_rows){out, name});
}

static void verb_list_user_permissions(struct mgmt_request *r)
{
    if (broker_user_exists(r->mgmt->broker, span_str(request_arg(r, 0)))) {
        mgmt_listing_run(r);
    } else {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_NOUSER, "User '%s' does not exist", request_arg(r, 0));
    }
}

static const struct mgmt_listing users = {.columns = "user tags", .rows = user_rows};
static const struct mgmt_listing vhosts = {
    .columns = "name description tags protected_from_deletion tracing", .defaults = "name", .vhost_rows = vhost_rows};
static const struct mgmt_listing permissions = {
    .columns = "user vhost configure write read", .defaults = "user configure write read", .vhost_rows = permission_rows};
static const struct mgmt_listing user_permissions = {.columns = "vhost configure write read", .vhost_rows = permission_rows};

static const struct mgmt_op ops[] = {
    {.name = "add_user",
     .run = verb_add_user,
     .usage = "USER PASSWORD",
     .help = "Creates a user, who has no permissions yet.",
     .flags = MGMT_WRITES_METADATA},
    {.name = "change_password",
     .run = verb_change_password,
     .usage = "USER PASSWORD",
     .help = "Sets a user's password.",
     .flags = MGMT_WRITES_METADATA},
    {.name = "authenticate_user",
     .run = verb_authenticate_user,
     .usage = "USER PASSWORD",
     .help = "Checks a user's password."},
    {.name = "delete_user",
     .run = verb_delete_user,
     .usage = "USER",
     .help = "Deletes a user.",
     .flags = MGMT_WRITES_METADATA},
    {.name = "set_permissions",
     .run = verb_set_permissions,
     .usage = "USER CONFIGURE WRITE READ",
     .help = "Sets which names a user may configure, write and read in a vhost, as three regular "
             "expressions.",
     .flags = MGMT_IN_VHOST | MGMT_WRITES_METADATA},
    {.name = "list_users",
     .listing = &users,
     .help = "Lists the users and their tags.",
     .banner = "Listing users ..."},
    {.name = "list_vhosts",
     .listing = &vhosts,
     .usage = "[COLUMN...]",
     .help = "Lists the virtual hosts.",
     .banner = "Listing vhosts ...",
     .access = MGMT_MANAGEMENT},
    {.name = "list_permissions",
     .listing = &permissions,
     .help = "Lists the permissions of all users in a vhost.",
     .banner = "Listing permissions for vhost {vhost} ...",
     .flags = MGMT_IN_VHOST},
    {.name = "list_user_permissions",
     .run = verb_list_user_permissions,
     .listing = &user_permissions,
     .usage = "USER",
     .help = "Lists a user's permissions in all vhosts.",
     .banner = "Listing permissions for user \"{0}\" ..."},
};
MGMT_SUBJECT(mgmt_user_ops, "Users and permissions", ops);
