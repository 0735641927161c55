// SPDX-License-Identifier: Apache-2.0
// The functions in Khepri's transactions. The log has their compiled code, which the import never runs. It
// recognises each function, and does here what that one does to the definitions.
//
// The compiler names an anonymous function after the function around it, and adds a number. The numbers, and
// the order of the captured values, differ between builds, so neither counts. A function is recognised by the
// rest of its name, its arity, the place where it is called, and the number and types of the values that it
// captured.
#pragma once
#include "node/tools/import/khepri/khepri_layout.h"

enum { KHEPRI_CAPTURES_MAX = 6 };

enum khepri_role {
    KHEPRI_TRANSACTION,
    KHEPRI_USER_CHANGE,
    KHEPRI_EXCHANGE_CHANGE,
    KHEPRI_QUEUE_CHANGE,
    KHEPRI_EXCHANGE_DELETION,
    KHEPRI_UNBIND_CHECK,
};

struct khepri_call {
    struct khepri_tree *tree;
    const struct term
        *values[KHEPRI_CAPTURES_MAX];  // In the order of the row's `captures`. The rest are NULL.
    struct khepri_node *subject;  // What it changes, deletes or checks. A change gets a record of its kind.
    bool is_refused;              // A check's answer.
};

struct khepri_function {
    enum khepri_role role;
    const char *name;  // "MODULE:OUTER/ARITY" for an anonymous function, and otherwise "MODULE:NAME".
    // A word for each captured value: binary, boolean, module, list, map, triple, any, or the tag of a
    // record. Values of one type keep their order, and `any` stands last.
    const char *captures;
    void (*run)(struct khepri_call *call);  // NULL if it changes no definition and refuses nothing.
};

// Each ends with a row without a name.
extern const struct khepri_function khepri_access_functions[], khepri_topology_functions[];

// Returns false if the function refuses or is unknown. Any but a transaction is only recognised, and not run,
// if `subject` is NULL.
bool khepri_call(struct khepri_tree *tree, enum khepri_role role, const struct term *function,
                 struct khepri_node *subject);

// A copy of a map in scratch memory, with the key set to the value, or removed if that is NULL. `map` may be
// NULL.
struct term khepri_map_with(struct khepri_tree *tree, const struct term *map, const struct term *key,
                            const struct term *value);
// A copy of the fields of the subject's record, and the call that writes them back.
struct term *khepri_edit(struct khepri_call *call);
void khepri_save(struct khepri_call *call, const struct term *fields);

// Deletes an exchange or queue with its bindings, and the auto-delete exchanges that this leaves without any.
// The node may be NULL.
void khepri_delete_resource(struct khepri_tree *tree, struct khepri_node *node);
