// SPDX-License-Identifier: Apache-2.0
// The account that runs warrenctl, for the node's audit log (docs/reference/logging.md).
//
// warrenctl looks the names up, because a directory service may take long to answer and the node must not
// wait for one. The node adds the user id, which it has from the kernel.
#pragma once
#include <jansson.h>

void account_put(json_t *request);  // Sets its field "account". Any thread.
