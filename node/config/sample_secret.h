// SPDX-License-Identifier: Apache-2.0
// Recognises the cluster secrets that anybody can read in the manual and the sample files of any release.
#pragma once
#include "node/config/config.h"

// The key that has such a secret, or NULL.
const char *sample_secret_key(const struct node_config *c);
// Whether it has one outside the trial that the secret belongs to.
bool sample_secret_forbids_founding(const struct node_config *c);
