// SPDX-License-Identifier: Apache-2.0
// The handlers that routes.c takes from the other files of this folder.
#pragma once
#include "node/http/route.h"

// super_streams.c
http_step_fn super_streams_get;  // All of them, or the one that the path names.
http_step_fn super_streams_put;
