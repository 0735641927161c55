// SPDX-License-Identifier: Apache-2.0
// For protocols that pass over an argument of another queue type, which subscription.h would refuse.
#pragma once
#include "node/queue/queue_type.h"

bool consumer_takes_argument(enum queue_type type, const char *name);
