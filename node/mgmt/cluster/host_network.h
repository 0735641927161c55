// SPDX-License-Identifier: Apache-2.0
// The two questions about a host's network that warrenctl can also answer by itself, with --offline.
// Each gives an answer. They may block.
#pragma once
#include <jansson.h>

json_t *host_resolve_name(json_t *request);
json_t *host_list_interfaces(json_t *request);
