// SPDX-License-Identifier: Apache-2.0
// The count of each thread's steps (steps.h).
#include "node/base/steps.h"

_Thread_local uint64_t steps_taken;
