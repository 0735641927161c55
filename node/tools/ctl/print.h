// SPDX-License-Identifier: Apache-2.0
// Prints a node's answer in the chosen format. Every text from the node is escaped for that format.
#pragma once
#include "node/tools/ctl/arguments.h"

// Returns the exit code.
int print_answer(const struct command *c, json_t *answer);

// print_status.c: the text form of an answer's object, which `out` is given.
void print_object_text(struct buf *out, const struct command *c, json_t *object);
void print_cluster_map(struct buf *out, json_t *map);  // print_cluster_map.c
void print_tables_as_terms(json_t *rows);  // print_terms.c: replaces each field table with its text.
// A value as it stands in a table.
void print_cell(struct buf *out, json_t *value);
