// SPDX-License-Identifier: Apache-2.0
// Some plugins are on by default, so their ports open although no key and no list of plugins asks for them.
// RabbitMQ would open none. Such a listener is called implied here. If every configured listener is on
// loopback, an implied one is too, until its plugin is enabled by name. So is a private one in any case.
#pragma once
#include "node/server/listeners.h"

// Main thread, when the list is complete. Gives each implied listener a twin on loopback, if that applies.
void implied_listeners_prepare(struct listeners *all, const char *cluster_address);
// Any thread. False for the one of two twins that is to be closed now.
bool implied_listener_is_chosen(const struct listeners *all, const struct node_listener *l);
// Any thread. The name of the listener's plugin if it is implied and on all addresses, although the operator
// has bound another listener to one address. Otherwise NULL.
const char *implied_listener_exposed_by(const struct listeners *all, const struct node_listener *l);
