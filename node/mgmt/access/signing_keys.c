// SPDX-License-Identifier: Apache-2.0
// Adding a key for OAuth 2 tokens to a running node. The key is not stored in the metadata: whoever can add
// one can log in as anyone, and a shared secret would end up in exports and backups.
#include "node/auth/oauth2/oauth2.h"
#include "node/mgmt/operation.h"
#include "node/session/session.h"

// Without `name`, it is the provider of all resource servers. NULL: answered.
static struct provider *find_provider(struct mgmt_request *r, const struct oauth2 *o, const char *name)
{
    const struct config_groups *servers = &oauth2_settings(o)->servers;
    struct provider *found = NULL, *unnamed = NULL;
    bool has_several = false;
    for (uint32_t i = 0; i < servers->count; i++) {
        const char *own = ((const struct server_settings *)servers->items[i])->provider->name;
        if (!name || (own && strcmp(own, name) == 0)) {
            has_several |= found && found != oauth2_provider(o, i);
            found = oauth2_provider(o, i);
            unnamed = own ? unnamed : found;
        }
    }
    if (!found) {
        mgmt_fail(r, RC_NOT_FOUND, EXIT_DATAERR, "no resource server uses a provider named '%s'", name);
    } else if (has_several && !unnamed) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "there are several providers; choose one with --provider");
    }
    return has_several ? unnamed : found;
}

static void add_signing_key(struct mgmt_request *r)
{
    const char *json = request_option(r, "json", NULL), *pem = request_option(r, "pem", NULL);
    if ((json != NULL) + (pem != NULL) + (request_option(r, "pem-file", NULL) != NULL) != 1) {
        mgmt_fail(r, RC_INVALID, EXIT_USAGE, "give the key with exactly one of --json, --pem and --pem-file");
        return;
    }
    const struct auth *auth = mgmt_auth(r->mgmt);
    const struct oauth2 *o = auth ? auth_node_shared(auth_node_of(auth), &oauth2_backend) : NULL;
    if (!o) {
        mgmt_error(r, EXIT_UNAVAILABLE, "%s",
                   auth ? "oauth2 is not in this node's auth_backends" : "the node is not up yet");
        return;
    }
    struct provider *provider = find_provider(r, o, request_option(r, "provider", NULL));
    if (!provider) {
        return;
    }
    struct buf why = {0};
    const struct span text = json ? span_str(json) : pem ? span_str(pem) : request_body(r);
    struct signing_key *key = signing_key_from_text(request_arg(r, 0), text, &why);
    if (!key) {
        mgmt_fail(r, RC_INVALID, EXIT_DATAERR, "the key cannot be used: %.*s", SPAN_TEXT(buf_span(&why)));
    } else if (!provider_add_key(provider, key)) {
        signing_key_release(key);
        mgmt_fail(r, RC_CONFLICT, EXIT_DATAERR, "the node has too many signing keys");
    } else {
        mgmt_ok(r, NULL);
    }
    buf_deinit(&why);
}

#define USAGE "ID [--json VALUE] [--pem VALUE] [--pem-file FILE] [--provider NAME]"
#define BANNER "Adding OAuth signing key \"{0}\" to node {node}, until it restarts ..."

static const struct mgmt_op ops[] = {
    {.name = "add_signing_key",
     .run = add_signing_key,
     .usage = USAGE,
     .help = "Adds a key for OAuth 2 tokens to one node, until its next restart. It replaces a configured or "
             "added key with the same ID.",
     .banner = BANNER,
     .flags = MGMT_CHANGES | MGMT_KEEPS_METADATA},
    {.name = "add_uaa_key",
     .run = add_signing_key,
     .usage = USAGE,
     .help = "The older name of add_signing_key.",
     .banner = BANNER,
     .flags = MGMT_CHANGES | MGMT_KEEPS_METADATA},
};
MGMT_SUBJECT(mgmt_signing_key_ops, "Users and permissions", ops);
