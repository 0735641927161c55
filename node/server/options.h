// SPDX-License-Identifier: Apache-2.0
// The server's command line.
#pragma once
#include "node/config/config.h"

// Parses the command line, loads the configuration and sets up the log. Ends the process after an error, and
// after an option that only prints or checks something.
void options_apply(int argc, char **argv, struct node_config *c);
