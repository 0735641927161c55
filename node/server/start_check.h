// SPDX-License-Identifier: Apache-2.0
// Whether this node would start with its files as they are now (docs/reference/configuration.md). It is the
// one check behind --check-config, doctor and rolling_restart, so a new way for a start to fail belongs here
// too. The process has loaded the configuration and the certificates, and changes nothing. Main thread.
#pragma once

struct node;

// Both print their result, and return the exit status. The caller must end the process with _exit, because
// threads of authentication back ends may be running.
int start_check_config(struct node *n);
// The part that does not depend on the host, and then host_check_print.
int start_check_host(struct node *n);
