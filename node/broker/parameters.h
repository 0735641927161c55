// SPDX-License-Identifier: Apache-2.0
// Global parameters: named JSON values that the whole cluster shares. The cluster's name is one of them.
// broker.h says on which thread these functions run, how long lookups stay valid and how operations answer.
#pragma once
#include "node/broker/broker.h"
#include <jansson.h>

// The parameter cluster_name or, without it, the name from the node's configuration.
struct span broker_cluster_name(const struct broker *b);

// Values belong to the worker's projection: copy them with json_deep_copy before they leave its thread.
const json_t *broker_parameter_find(struct broker *b, const char *name);
void broker_parameter_each(struct broker *b, void (*each)(void *ctx, struct span name, const json_t *value),
                           void *ctx);

MUST_USE bool broker_parameter_check(const char *name, const json_t *value, struct buf *why);
// A NULL value deletes the parameter, which must exist.
void broker_parameter_put(struct broker *b, const char *name, const json_t *value, broker_done_fn *done,
                          void *ctx);
