// SPDX-License-Identifier: Apache-2.0
// Connects to the AMQP port of the source, at any address of its host.
#pragma once
#include "node/base/units.h"
#include "node/tools/migrate/address.h"
#include "node/tools/migrate/rabbitmq_c.h"
#include <sys/time.h>

// Returns an amqp_status_enum. `a` must outlive the socket.
int source_dial(amqp_socket_t *socket, const struct address *a);

static inline struct timeval timeval_of(uint32_t ms)
{
    return (struct timeval){.tv_sec = ms / MS_PER_S, .tv_usec = (suseconds_t)(ms % MS_PER_S) * US_PER_MS};
}
