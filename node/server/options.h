// SPDX-License-Identifier: Apache-2.0
// The server's command line.
#pragma once
#include "node/net/tls_set.h"

enum program_task { TASK_SERVE, TASK_CHECK_CONFIG, TASK_CHECK_HOST, TASK_RESCUE };

// Parses the command line, loads the configuration and the certificates, and sets up the log. Ends the
// process after an error, and after an option that needs no configuration.
enum program_task options_apply(int argc, char **argv, struct node_config *c, struct tls_set *tls);
