// SPDX-License-Identifier: Apache-2.0
// The links that one worker reads and writes itself. Worker 0 dials and authenticates them, and then lends
// them out (lend.c), so that replication is not limited to one core. Thread: the owning worker.
#pragma once
#include "consensus/peer/peer_net.h"

struct worker_links;
struct worker_link;

struct worker_links_config {
    uv_loop_t *loop;
    const struct net_upcalls *upcalls;
    // A dialled link has failed and must be dialled again. Its transport is already closed.
    void (*ended)(void *ctx, const struct lent_link *link);
    void *ctx;
};

struct worker_links *worker_links_create(const struct worker_links_config *config);
// Closes all links, and any that are adopted later. Call it before the loop ends.
void worker_links_close(struct worker_links *s);
void worker_links_destroy(struct worker_links *s);

// Takes over the transport, in place of an earlier link of the same lane. A dialled link causes a `reset`
// upcall.
void worker_links_adopt(struct worker_links *s, const struct lent_link *link);
// Closes that node's links of one direction, with whatever they have not delivered.
void worker_links_recall(struct worker_links *s, uint32_t node, bool is_dialled);

// The link on which this worker sends, or NULL. It is valid until the next call of a function above or below.
struct worker_link *worker_links_find(struct worker_links *s, uint32_t node, enum net_lane lane);
// These behave like the functions of `struct net`.
enum rc worker_link_send(struct worker_link *l, enum frame_type type, struct span envelope,
                         const struct iovec *raw, int raw_count, bool raw_crc);
size_t worker_link_queued(const struct worker_link *l);
struct net_progress worker_link_progress(const struct worker_link *l);
void worker_link_await_progress(struct worker_link *l);
void worker_links_flush(struct worker_links *s);
