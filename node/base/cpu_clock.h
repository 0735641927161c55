// SPDX-License-Identifier: Apache-2.0
// The system's clocks for threads: their CPU time, and their timed waits. env_system.c reads them.
#pragma once
#include <stdint.h>

// Nanoseconds that the calling thread has run. Unlike the monotonic clock, this costs a system call.
uint64_t env_system_cpu_ns(void);
// Converts a time of env_system_clock's monotonic clock to CLOCK_MONOTONIC, which timed waits take.
uint64_t env_system_wait_deadline_ns(uint64_t at_ns);
