// SPDX-License-Identifier: Apache-2.0
// What the store's use of the disk means for the rest of the node.
#pragma once
#include <stdbool.h>

struct store;

// Any thread. True once after a large backlog has gone. The spare WAL files that it left can then go too.
bool store_take_drained(struct store *s);
