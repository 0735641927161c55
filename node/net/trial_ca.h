// SPDX-License-Identifier: Apache-2.0
// A small certificate authority, for trying TLS out.
#pragma once
#include "node/base/buf.h"

// Writes HOST.pem and HOST.key into `dir` for each host, signed by the authority in ca.pem and ca.key, which
// is created if it is not there. A host may be "NAME,OTHER,..." to add names and addresses to one
// certificate. Only a renewal replaces a file: HOST.pem, with the same names and key. `report` gets a line
// for each file that was written, or the error.
MUST_USE enum rc trial_ca_issue(const char *dir, char *const *hosts, int count, bool is_renewal,
                                struct buf *report);
