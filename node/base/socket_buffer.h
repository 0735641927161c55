// SPDX-License-Identifier: Apache-2.0
// The system calls that measure and size a socket's buffers in the kernel.
//
// Sizes are the kernel's own, which include its overhead. A call that fails leaves the size as it was.
// Before Linux 5.14, a buffer whose size was once set is never tuned by the kernel again, and cannot grow
// beyond net.core.rmem_max or wmem_max. Thread: the socket's owner, except that any may measure.
#pragma once
#include <stdint.h>

struct socket_buffers {
    uint32_t in_size, out_size;  // What the kernel lets them hold.
    uint32_t in_used, out_used;  // What they hold. Output counts until it is acknowledged.
    uint32_t spare;              // Charged to the socket, but not in use.
};

// Returns false if `fd` is no socket, or the system does not tell.
bool socket_buffer_measure(int fd, struct socket_buffers *out);
bool socket_buffer_is_tcp(int fd);

// For a socket that is not connected yet, or a listening one, whose connections inherit it all.
// Keeps segments short enough for small buffers, which would stall with the 64 KiB of loopback.
void socket_buffer_limit_segments(int fd);
// The receive buffer starts with `bytes`, and can still grow. Does nothing before Linux 5.14.
void socket_buffer_start_input(int fd, uint32_t bytes);
// The kernel takes no more output while `bytes` wait to be sent. That does not limit what is in flight.
void socket_buffer_limit_unsent(int fd, uint32_t bytes);

// Sets the receive buffer, and stops the kernel's tuning. Returns the size that it has now. If the peer was
// offered a larger window, what exceeds the buffer is dropped and has to be sent again.
uint32_t socket_buffer_fix_input(int fd, uint32_t bytes);
// Keeps the present size. Returns false and does nothing before Linux 5.14.
bool socket_buffer_stop_tuning_input(int fd);
// From now on, offers the peer only a window that fits into `bytes`, as often as the buffer has room for one.
void socket_buffer_narrow_input(int fd, uint32_t bytes);
uint32_t socket_buffer_input_size(int fd);
// The most input that was read within one round trip.
uint32_t socket_buffer_round_trip_bytes(int fd);
// The shortest recent round trip, which no delayed acknowledgement has lengthened. 0 if it is not known.
uint32_t socket_buffer_round_trip_us(int fd);

void socket_buffer_fix_output(int fd, uint32_t bytes);  // The result may be smaller.
// Leaves the size to the kernel again, or where that is impossible, raises it to `bytes`.
void socket_buffer_tune_output(int fd, uint32_t bytes);
