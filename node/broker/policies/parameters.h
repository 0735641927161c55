// SPDX-License-Identifier: Apache-2.0
// Parameters: named JSON values of the whole cluster, such as its name, or of one vhost.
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
// Fails with RC_EXISTS if the parameter has been set.
void broker_parameter_put_new(struct broker *b, const char *name, const json_t *value, broker_done_fn *done,
                              void *ctx);

// ---- runtime parameters that are stored as they were given (vhost_parameters.c) ----
// They define links. Their values are checked above this layer (node/link/link.h).

struct broker_parameter {
    const char *component, *name;
    const json_t *value;
    const char *author;  // The user who set it. Empty for an operator.
    // A stored user of that name is somebody else: the author is of another back end, or has been deleted.
    bool is_author_external;
    uint64_t version;  // Rises with every change.
    bool is_copied;    // A standby has it from another cluster, so its author counts only in this vhost.
};
typedef void broker_parameter_fn(void *ctx, const struct broker_parameter *p);

const struct broker_parameter *broker_vhost_parameter_find(struct broker_vhost *v, const char *component,
                                                           const char *name);
// A NULL component visits all of them.
void broker_vhost_parameter_each(struct broker_vhost *v, const char *component, broker_parameter_fn *each,
                                 void *ctx);
// Counts those of a component, or all if that is NULL.
uint32_t broker_vhost_parameter_count(const struct broker_vhost *v, const char *component);
void broker_vhost_parameter_put(struct broker *b, const char *vhost, const struct broker_parameter *p,
                                broker_done_fn *done, void *ctx);
void broker_vhost_parameter_delete(struct broker *b, const char *vhost, const char *component,
                                   const char *name, broker_done_fn *done, void *ctx);
