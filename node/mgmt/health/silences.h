// SPDX-License-Identifier: Apache-2.0
// The findings that an operator has silenced. Each silence is a global parameter, so it holds for the whole
// cluster and is part of the definitions. Thread: worker 0.
#pragma once
#include "node/mgmt/operation.h"

struct silences {
    json_t *by_check;  // Arrays of the parameters' values. NULL if there are none.
};

// Whether a global parameter is a silence that names an object in a vhost which the caller may not see.
bool silence_is_hidden(struct mgmt_request *r, struct span name, const json_t *value);

void silences_load(struct silences *s, struct mgmt *c);  // Those that have not expired.
void silences_deinit(struct silences *s);
// `vhost` is empty for an object that is in none.
bool silences_match(const struct silences *s, const char *check, struct span vhost, struct span name);
