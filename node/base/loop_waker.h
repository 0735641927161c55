// SPDX-License-Identifier: Apache-2.0
// Ends the wait of a libuv loop from another thread, for loops that are woken for single messages.
//
// uv_async_t does not suit those before libuv 1.45. Its loop spins until the waking thread has left
// uv_async_send, although it has often just taken that thread's core. Each such wake-up then costs a thousand
// pauses and two more context switches.
#pragma once
#include <uv.h>

struct loop_waker;

struct loop_waker *loop_waker_create(uv_loop_t *loop);  // NULL if there is no descriptor for it.
// Any thread, until the waker is destroyed. Each call is a system call.
void loop_waker_send(struct loop_waker *w);
void loop_waker_close(struct loop_waker *w);    // On the loop's thread. Later calls to send do nothing.
void loop_waker_destroy(struct loop_waker *w);  // After the loop has ended.
