// SPDX-License-Identifier: Apache-2.0
// Recognises the cluster secrets that anybody can read in the manual and the sample files of any release.
#pragma once
#include "node/config/config.h"

// The key that has such a secret, or NULL.
const char *sample_secret_key(const struct node_config *c);
