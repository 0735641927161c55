// SPDX-License-Identifier: Apache-2.0
// On a node whose AMQP listeners all use TLS, the default port of every plugin uses TLS too
// (docs/reference/tls.md). So enabling a plugin never opens a plain port there.
#pragma once
#include "node/config/config.h"

struct loader;

bool tls_defaults_apply(const struct node_config *c);  // Whether this is such a node.
uint32_t tls_defaults_port(uint32_t plain_port);       // The usual one for TLS, or else the same port.
// The last step of loading. It replaces the plain listeners that no key has asked for.
void tls_defaults_derive(struct loader *l);
