// SPDX-License-Identifier: Apache-2.0
// AMQP 0-9-1 as the network layer sees it. The service is a struct amqp09.
#pragma once
#include "node/net/protocol.h"

extern const struct protocol amqp09_protocol;
