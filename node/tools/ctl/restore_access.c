// SPDX-License-Identifier: Apache-2.0
// A restore over --url writes messages with the user's permissions. It finds out before its first change
// whether those will do, and whether it would end the user's own login, since --overwrite deletes queues
// before it fills them again.
#include "node/base/base64.h"
#include "node/base/escape.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/operation.h"
#include "node/tools/ctl/factory_guest.h"
#include "node/tools/ctl/restore_plan.h"

// The permissions that the restore is going to write for the user in a vhost, or NULL.
static json_t *planned_permissions(const struct restore_plan *p, json_t *user, json_t *vhost)
{
    json_t *all = json_object_get(p->document, "permissions");
    for (size_t i = 0; flag_at(user, "is_internal_user") && i < json_array_size(all); i++) {
        json_t *entry = json_array_get(all, i);
        if (json_equal(json_object_get(entry, "user"), json_object_get(user, "name")) &&
            json_equal(json_object_get(entry, "vhost"), vhost)) {
            return entry;
        }
    }
    return NULL;
}

static bool matches_default_exchange(const char *text)
{
    struct mgmt_pattern *pattern = text[0] != '\0' ? mgmt_pattern_create(text, MGMT_MATCH_REGEX) : NULL;
    const bool matches = pattern && mgmt_pattern_matches(pattern, span_str("amq.default"));
    mgmt_pattern_destroy(pattern);
    return matches;
}

static json_t *refusal(json_t *queue, const char *advice)
{
    return cli_error(EXIT_UNAVAILABLE,
                     "nothing was restored, because you need the write permission on amq.default in vhost "
                     "'%s'. %s, or run the command on a node's host.",
                     escape_name(span_str(text_at(queue, "vhost"))).text, advice);
}

static json_t *check_vhost(const struct restore_plan *p, json_t *user, json_t *queue)
{
    json_t *planned = planned_permissions(p, user, json_object_get(queue, "vhost"));
    if (planned) {
        return matches_default_exchange(text_at(planned, "write"))
                   ? NULL
                   : refusal(queue, "The backup would give you less, so restore as another user");
    }
    json_t *answer = backup_ask(p->target, backup_request(p->target, "restore_may_write", queue));
    json_t *error = NULL;
    if (backup_is_not_found(answer)) {  // An external back end may have permissions for a vhost to come.
        error = flag_at(user, "is_internal_user")
                    ? refusal(queue, "Create that vhost first and give yourself permissions in it")
                    : NULL;
    } else if (strcmp(text_at(answer, "cause"), "denied") == 0) {
        error = refusal(queue, "Give it to yourself first");
    } else if (!answer_is_ok(answer)) {
        error = json_incref(answer);
    }
    json_decref(answer);
    return error;
}

// The header ends with USER:PASSWORD in base64 (RFC 7617).
static bool takes_own_password(const struct url_site *site, json_t *entry)
{
    struct buf login = {0};
    const bool is_decoded = base64_decode(span_str(strrchr(site->authorization, ' ') + 1), &login);
    buf_u8(&login, 0);
    const char *colon = is_decoded ? strchr((const char *)login.ptr, ':') : NULL;
    const bool takes = colon && definitions_user_has_password(entry, colon + 1);
    buf_deinit(&login);
    return takes;
}

// Returns what the restore would do to the login that it runs with, or NULL if that goes on working.
static const char *harm_to_login(const struct restore_plan *p, json_t *user)
{
    json_t *name = json_object_get(user, "name"), *written = json_object_get(p->document, "users");
    if (!flag_at(user, "is_internal_user")) {
        return NULL;
    }
    if (p->factory_guest && json_equal(json_object_get(p->factory_guest, "name"), name)) {
        return "delete your own user, since " FACTORY_GUEST_REASON;
    }
    for (size_t i = 0; i < json_array_size(written); i++) {
        json_t *entry = json_array_get(written, i);
        if (!json_equal(json_object_get(entry, "name"), name)) {
            continue;
        }
        if (!tags_have_administrator(json_object_get(entry, "tags"))) {
            return "take the tag administrator from your own user";
        }
        return takes_own_password(&p->target->site, entry) ? NULL : "replace your own password";
    }
    return NULL;
}

json_t *restore_check_access(const struct restore_plan *p, json_t *queues)
{
    json_t *whoami = backup_ask(p->target, backup_request(p->target, "whoami", NULL));
    if (!answer_is_ok(whoami)) {
        return whoami;
    }
    json_t *checked = json_object(), *error = NULL;
    const char *harm = harm_to_login(p, json_object_get(whoami, "object"));
    if (harm) {
        error = cli_error(EXIT_UNAVAILABLE,
                          "nothing was restored, because that would %s. Restore as an administrator with a "
                          "new name, or run the command on a node's host.",
                          harm);
    }
    for (size_t i = 0; !error && i < json_array_size(queues); i++) {
        json_t *queue = json_array_get(queues, i);
        if (restore_get(p->filled, queue) && restore_plan_loads(p, queue) &&
            !json_object_get(checked, text_at(queue, "vhost"))) {
            json_object_set_new(checked, text_at(queue, "vhost"), json_true());
            error = check_vhost(p, json_object_get(whoami, "object"), queue);
        }
    }
    json_decref(checked);
    json_decref(whoami);
    return error;
}
