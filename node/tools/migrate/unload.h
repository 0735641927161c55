// SPDX-License-Identifier: Apache-2.0
// The messages on their way from Warren to RabbitMQ. Warren deletes one only after RabbitMQ has confirmed it.
#pragma once
#include "node/tools/migrate/migration.h"
#include "node/tools/migrate/sink.h"

// Moves the messages of `queues` until a recount finds none, copies the streams, and reports the results. A
// dry run counts them, and needs no AMQP connection.
void unload_all(struct migration *m);
// Takes a Warren node's error answer, which may be NULL, and makes it the sink's failure.
void unload_note_error(struct sink *k, json_t *error);

// unload_stream.c: copies what RabbitMQ's stream lacks, and reports the result.
void unload_stream(struct migration *m, json_t *stream);
// Raises `largest` to the size of each body that it would copy. Returns an error answer or NULL.
json_t *unload_measure_stream(struct migration *m, json_t *stream, uint64_t *largest);
