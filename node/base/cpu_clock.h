// SPDX-License-Identifier: Apache-2.0
// The CPU time of a thread. env_system.c reads it from the system.
#pragma once
#include <stdint.h>

// Nanoseconds that the calling thread has run. Unlike the monotonic clock, this costs a system call.
uint64_t env_system_cpu_ns(void);
