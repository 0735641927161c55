// SPDX-License-Identifier: Apache-2.0
// The options of rabbitmqadmin. The command line overrides the configuration file.
#pragma once
#include "node/base/buf.h"
#include <jansson.h>

struct admin_options {
    json_t *values;  // Strings by their key in the configuration file, such as "hostname". Flags are "true".
    json_t *words;   // The rest of the command line, as strings.
};

// False: the reason is in `why`. Call admin_options_deinit in either case.
MUST_USE bool admin_options_read(struct admin_options *o, int argc, char **argv, struct buf *why);
void admin_options_deinit(struct admin_options *o);

const char *admin_option(const struct admin_options *o, const char *key, const char *otherwise);
bool admin_flag(const struct admin_options *o, const char *key);
const char *admin_word(const struct admin_options *o, size_t i);  // NULL behind the last.
