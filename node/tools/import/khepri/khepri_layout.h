// SPDX-License-Identifier: Apache-2.0
// Where RabbitMQ keeps each kind of record in the tree. Version 3.13 has another layout than 4.x.
//
// The paths live in the tree's scratch memory, and borrow the names.
#pragma once
#include "node/tools/import/khepri/khepri_tree.h"

// A name that is NULL matches all.
struct khepri_names {
    const struct term *vhost, *user, *exchange;
    const struct term *kind;  // A parameter's component, or the kind of a binding's destination.
    const struct term *name;  // Of a parameter, a queue or a binding's destination.
};

bool khepri_has_old_layout(struct khepri_tree *tree);
// For IMPORT_PARAMETER, it is the path of a vhost's parameter. For IMPORT_BINDING, it matches all routing
// keys.
const struct term *khepri_path_of(struct khepri_tree *tree, enum import_record_kind kind,
                                  struct khepri_names names);
const struct term *khepri_global_parameters_path(struct khepri_tree *tree);
// The path of an exchange or queue. For a term that is not the name of one, it is NULL, which is an unknown
// path.
const struct term *khepri_resource_path(struct khepri_tree *tree, const struct term *resource);
