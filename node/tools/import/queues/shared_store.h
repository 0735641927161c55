// SPDX-License-Identifier: Apache-2.0
// The store in which the classic queues of a vhost keep their larger messages.
#pragma once
#include "node/tools/import/queues/index.h"
#include "node/tools/import/queues/reading.h"

// Reads the whole store once, to learn where its records are.
struct shared_store *shared_store_open(struct reading *reading, const char *folder);
void shared_store_close(struct shared_store *s);
// Sets `at` if it finds any record with the id. The results are valid until the next call.
enum index_fetch shared_store_fetch(struct shared_store *s, const uint8_t id[RABBIT_ID_BYTES],
                                    struct term_arena *arena, const struct term **out,
                                    struct index_position *at);
