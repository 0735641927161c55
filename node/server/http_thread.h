// SPDX-License-Identifier: Apache-2.0
// The thread that serves HTTP. Its listeners are open for the node's whole life, also while it waits for a
// majority or is in maintenance mode, so that health checks get an answer.
#pragma once
#include "node/base/buf.h"
#include "node/base/rc.h"

struct node;
struct http_thread;

// Main thread, after the listeners are prepared and the management layer exists.
MUST_USE enum rc http_thread_start(struct node *n, struct http_thread **out);
// Main thread, after the workers have ended.
void http_thread_stop(struct http_thread *t);
// Any thread. Runs fn on the HTTP thread.
void http_thread_post(struct http_thread *t, void (*fn)(void *arg), void *arg);
// The HTTP thread. Opens and closes its listeners and connections as the plugins say, and appends any
// failure.
void http_thread_follow_plugins(struct http_thread *t, struct buf *error);
