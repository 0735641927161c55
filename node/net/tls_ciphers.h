// SPDX-License-Identifier: Apache-2.0
// Configured cipher suites, as OpenSSL takes them. Any thread.
#pragma once
#include "node/config/types.h"

// Gives the suites of TLS 1.3, or the older ones, joined by colons, or NULL if the list has none. A suite may
// have its OpenSSL name or its IANA name.
char *tls_ciphers_join(const struct config_list *all, bool is_tls13);
