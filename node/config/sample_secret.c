// SPDX-License-Identifier: Apache-2.0
#include "node/config/sample_secret.h"
#include "node/config/key.h"

static bool is_sample(const struct node_config *c, const char *secret)
{
    static const char samples[] = "a-long-random-string|a-long-random-string-of-32-characters-or-more|"
                                  "the-new-secret|the-old-secret|compose-trial|SECRET";
    if (!secret) {
        return false;
    }
    if (strcmp(secret, "local-cluster") == 0) {  // That script's nodes listen on loopback.
        return !c->cluster_address || !span_starts_with(span_str(c->cluster_address), "127.");
    }
    return choice_index(span_str(samples), span_str(secret)) >= 0;
}

const char *sample_secret_key(const struct node_config *c)
{
    if (is_sample(c, c->cluster_secret)) {
        return "warren.cluster_secret";
    }
    return is_sample(c, c->cluster_secret_accepted) ? "warren.cluster_secret_accepted" : NULL;
}

// "SECRET" is in no present file, and is a likely cookie in a test that was written for RabbitMQ's image.
static bool forbids_founding(const struct node_config *c, const char *secret)
{
    if (!is_sample(c, secret) || strcmp(secret, "SECRET") == 0) {
        return false;
    }
    return strcmp(secret, "compose-trial") != 0 || strcmp(c->cluster_name, "compose") != 0;
}

bool sample_secret_forbids_founding(const struct node_config *c)
{
    return forbids_founding(c, c->cluster_secret) || forbids_founding(c, c->cluster_secret_accepted);
}
