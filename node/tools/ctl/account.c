// SPDX-License-Identifier: Apache-2.0
#include "node/tools/ctl/account.h"
#include "node/mgmt/json.h"
#include <limits.h>
#include <pthread.h>
#include <pwd.h>
#include <stdio.h>
#include <unistd.h>

static char name[LOGIN_NAME_MAX], login[LOGIN_NAME_MAX];

// The environment is not asked, since anybody can set USER or SUDO_USER. The login name outlasts sudo and su.
static void look_up(void)
{
    const struct passwd *user = getpwuid(geteuid());
    if (user) {
        snprintf(name, sizeof(name), "%s", user->pw_name);
    } else {
        snprintf(name, sizeof(name), "%u", (unsigned)geteuid());
    }
    if (getlogin_r(login, sizeof(login)) != 0 || strcmp(login, name) == 0) {
        login[0] = '\0';
    }
}

void account_put(json_t *request)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, look_up);
    json_object_set_new(
        request, "account",
        json_pack("{s:o, s:o*}", "name", json_text(name), "login", login[0] ? json_text(login) : NULL));
}
