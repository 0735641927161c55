// SPDX-License-Identifier: Apache-2.0
#include "node/tools/ctl/factory_guest.h"
#include "node/mgmt/definitions/definitions_diff.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"
#include "node/tools/ctl/backup.h"

static json_t *guest_in(json_t *users)
{
    for (size_t i = 0; i < json_array_size(users); i++) {
        if (strcmp(text_at(json_array_get(users, i), "name"), "guest") == 0) {
            return json_array_get(users, i);
        }
    }
    return NULL;
}

json_t *factory_guest_find(json_t *source, json_t *present)
{
    json_t *guest = guest_in(source) ? NULL : guest_in(present);
    return guest && definitions_user_has_password(guest, "guest") ? guest : NULL;
}

json_t *factory_guest_delete(struct target *t)
{
    json_t *request = backup_request(t, "delete_user", NULL);
    json_array_append_new(json_object_get(request, "args"), json_string("guest"));
    json_t *answer = backup_ask(t, request), *error = NULL;
    if (!answer_is_ok(answer) && !backup_is_not_found(answer)) {
        error = cli_error(answer_exit(answer), "the user guest could not be deleted: %s",
                          text_at(answer, "error"));
    }
    json_decref(answer);
    return error;
}

bool tags_have_administrator(json_t *tags)
{
    for (size_t i = 0; i < json_array_size(tags); i++) {
        if (span_equal(json_bytes(json_array_get(tags, i)), span_str("administrator"))) {
            return true;
        }
    }
    return false;
}

bool cluster_lacks_administrator(struct target *t)
{
    json_t *answer = backup_ask(t, backup_request(t, "list_users", NULL));
    json_t *rows = json_object_get(answer, "rows");
    bool lacks = answer_is_ok(answer);
    for (size_t i = 0; lacks && i < json_array_size(rows); i++) {
        lacks = !tags_have_administrator(json_array_get(json_array_get(rows, i), 1));  // Behind the name.
    }
    json_decref(answer);
    return lacks;
}
