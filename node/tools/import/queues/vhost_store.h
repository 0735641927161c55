// SPDX-License-Identifier: Apache-2.0
// The messages of one vhost's classic queues. Damage is reported to the directory and passed over.
#pragma once
#include "node/message/message.h"
#include "node/tools/import/queues/reading.h"

struct vhost_store *vhost_store_open(struct reading *reading, const char *folder);
void vhost_store_close(struct vhost_store *v);
bool vhost_store_is_clean(const struct vhost_store *v);  // RabbitMQ was stopped, and not killed.

// The message is borrowed for the call. `ttl_ms` is what is left of its time, or -1.
typedef void vhost_store_message_fn(void *ctx, const struct stored_message *m, int64_t ttl_ms);
// Gives the messages in the folder of a queue, or of one of its priorities, and adds them to the counts. If
// `each` is NULL, only the index is read.
void vhost_store_read(struct vhost_store *v, const char *folder, vhost_store_message_fn *each, void *ctx,
                      struct reading_counts *counts);
// When the first message there expires, in microseconds since 1970, or UINT64_MAX. It reports nothing.
uint64_t vhost_store_first_expiry(const struct vhost_store *v, const char *folder);
