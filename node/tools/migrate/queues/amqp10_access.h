// SPDX-License-Identifier: Apache-2.0
// When the other broker is spoken to in AMQP 1.0, and the connections for that.
#pragma once
#include "node/tools/migrate/queues/amqp10_wire.h"
#include "node/tools/migrate/queues/batch.h"

// RabbitMQ 3 stores an AMQP 1.0 message as AMQP 0-9-1, with its sections in headers (packed_sections.h).
bool amqp10_is_stored_remotely(const struct migration *m);
// Each gives its own connection, which has a `failure` if none can be made. It is valid until the next call.
struct amqp10_wire *amqp10_connect(struct migration *m, const char *vhost);
struct amqp10_wire *amqp10_connect_for_renewals(struct migration *m, const char *vhost);
// Closes the latter, unless a cutover holds its connections.
void amqp10_release_for_renewals(struct migration *m);
struct return_rules amqp10_return_rules(const struct migration *m, json_t *queue);
// Whether a message that has failed so often outlasts being given back and then a second reading that fails.
bool amqp10_survives_two_readings(struct return_rules rules, int64_t failures);
// Why the messages of the other broker's queue must not be read in AMQP 1.0 and given back, or NULL.
const char *amqp10_why_unreadable(const struct migration *m, json_t *queue);
