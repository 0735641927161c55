// SPDX-License-Identifier: Apache-2.0
#include "node/config/founding.h"
#include "node/config/sample_secret.h"

const char *founding_user(const struct node_config *c)
{
    const bool takes_any_password = c->default_guest != CONFIG_GUEST_NONE &&
                                    (!c->load_definitions || node_config_is_set(c, "default_user"));
    const bool is_wanted = takes_any_password || node_config_is_set(c, "default_pass");
    return is_wanted ? c->default_user : NULL;
}

const char *founding_refusal(const struct node_config *c)
{
    if (sample_secret_forbids_founding(c)) {
        return "its cluster secret is a published sample. Give all nodes one from `openssl rand -hex 32`";
    }
    if (!founding_user(c) && node_config_is_set(c, "default_user")) {
        return "default_user has no password. With warren.default_guest = none, set default_pass too";
    }
    return NULL;
}
