// SPDX-License-Identifier: Apache-2.0
// The node's command socket, and the admin thread that serves it. Whoever may open the socket (mode 0600) may
// do everything.
#pragma once
#include "node/base/transport.h"
#include "node/mgmt/mgmt.h"

struct ctl_socket;

struct ctl_socket_config {
    const char *path;
    struct mgmt *mgmt;
    void (*post)(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg);  // Runs fn on a worker.
    void (*admin_started)(void *ctx, uv_loop_t *loop);  // The first thing to run on the admin thread.
    void *ctx;
};

// Main thread. Logs why if it fails.
MUST_USE enum rc ctl_socket_start(const struct ctl_socket_config *config, struct ctl_socket **out);
// Any thread. Takes a connection whose other end has proven the cluster secret, and serves it like the
// others.
void ctl_socket_adopt(struct ctl_socket *s, const struct transport *transport);
// Main thread, after the workers have ended.
void ctl_socket_stop(struct ctl_socket *s);
