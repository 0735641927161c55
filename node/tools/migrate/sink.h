// SPDX-License-Identifier: Apache-2.0
// Publishes to one queue of RabbitMQ, so that each message keeps its routing key and reaches no other queue.
//
// A message also keeps its exchange if that is known to route it to this queue alone. Any other goes through
// a temporary fanout exchange. Failures are kept in `link`, as source.h describes.
#pragma once
#include "node/tools/migrate/source.h"

#define SINK_EXCHANGE_PREFIX "warren-migrate."
enum { SINK_BATCH_MAX = 500 };

struct sink_exchange {
    char name[64];
};
struct sink_exchange sink_exchange_of(const char *queue);  // The temporary one.

struct sink {
    struct source link;
    json_t *routes;                     // Borrowed; it may be NULL.
    struct sink_exchange exchange;      // Empty until it is declared.
    uint64_t settled;                   // The messages of earlier batches.
    size_t count;                       // Those of this one.
    bool is_confirmed[SINK_BATCH_MAX];  // Set by sink_await.
};

// Gives the keys by which the direct exchanges of a vhost reach exactly one queue. They hold only while
// nobody can change its bindings.
json_t *sink_find_routes(json_t *document, const char *vhost);

void sink_open(struct sink *k, const struct address *a, json_t *queue, json_t *routes);
void sink_publish(struct sink *k, const struct load_record *message);
// Ends the batch and returns how many of its messages RabbitMQ has stored. Anything less than all is a
// failure.
size_t sink_await(struct sink *k);
void sink_close(struct sink *k);
