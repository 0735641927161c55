// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/access/password_check.h"
#include "node/auth/auth.h"
#include "node/base/mem.h"
#include <stdio.h>
#include <stdlib.h>

struct password_check {
    struct login_wait wait;
    struct mgmt_request *request;
    password_checked_fn *done;
    char *name;
};

static void on_answered(struct login_wait *w, enum login_result result, struct principal *user)
{
    struct password_check *c = container_of(w, struct password_check, wait);
    c->done(c->request, c->name, result == LOGIN_OK ? user : NULL);
    if (result == LOGIN_OK) {
        principal_deinit(user);
    }
    free(c->name);
    free(c);
}

void request_check_password(struct mgmt_request *r, const char *name, const char *password,
                            password_checked_fn *done)
{
    struct password_check *c = mem_alloc(sizeof(*c));
    *c = (struct password_check){
        .wait.done = on_answered, .request = r, .done = done, .name = mem_strndup(name, strlen(name))};
    char connection[64];
    snprintf(connection, sizeof(connection), "of %s", r->op->name);
    const struct login_origin origin = {.connection = connection, .is_loopback = true};
    struct principal user;
    const enum login_result result =
        login_password(mgmt_auth(r->mgmt), &origin, span_str(name), span_str(password), &c->wait, &user);
    if (result != LOGIN_PENDING) {
        on_answered(&c->wait, result, &user);
    }
}
