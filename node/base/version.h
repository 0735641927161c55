// SPDX-License-Identifier: Apache-2.0
// Warren's version. The Makefile reads it from here for the package's name.
#pragma once

#define WARREN_VERSION "0.5.0"
// The RabbitMQ release whose behaviour Warren follows. Clients are told this one, because they branch on it.
#define RABBITMQ_VERSION "4.3.6"
