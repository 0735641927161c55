// SPDX-License-Identifier: Apache-2.0
// Finds one binding without visiting the others of its destination.
#pragma once
#include "node/broker/routing/exchanges.h"

bool broker_binding_exists(struct broker_vhost *v, const struct broker_bind *d);
