// SPDX-License-Identifier: Apache-2.0
#include "node/server/streams.h"
#include "consensus/chunklog/chunk_boot.h"
#include "node/base/log.h"
#include "node/broker/nodes.h"
#include "node/broker/queue_grant.h"
#include "node/broker/replicas.h"
#include "node/server/node.h"
#include <stdlib.h>

enum {
    OPEN_LOGS = 64,  // Per node. Each has two descriptors.
    CACHE_BYTES = 8 << 20,
    STOP_SYNC_MS = 2000,
};
#define COLD_JOB_NS UINT64_C(4000000000)  // The cold thread also has long jobs of queues, which are no stall.
#define NO_SPACE_NS UINT64_C(6000000000)  // A write that found no space is repeated within this time.

enum rc streams_start(struct node *n, void (*give_back)(void *ctx, uint32_t worker, struct job *job))
{
    char boot_id[ENV_BOOT_ID_BYTES];
    uint64_t random;
    env_system_random(&random, sizeof(random));
    n->streams.generation =
        chunk_boot_begin(n->cluster.disk, span_of(boot_id, env_system_boot_id(boot_id)), random);
    n->streams.used = chunk_used_read(n->cluster.disk);
    struct executor_config config = {
        .name = "stream-write", .submitters = n->workers_count, .give_back = give_back, .ctx = n};
    TRY(executor_start(&config, &n->streams.write));
    config.name = "stream-sync";
    return executor_start(&config, &n->streams.sync);
}

// A log that was not opened in this run may hold unsynced chunks of an earlier one.
void streams_stop(struct node *n)
{
    executor_stop(n->streams.write);
    executor_stop(n->streams.sync);
    buf_deinit(&n->streams.stalls.nodes);
    const uint64_t deadline_ns = clock_mono_ns(env_system_clock()) + STOP_SYNC_MS * UINT64_C(1000000);
    for (uint32_t i = 0; i < n->workers_count; i++) {
        const struct node_worker *w = &n->workers[i];
        if (!atomic_load(&w->shared_is_fenced) || !stream_service_has_started_all(w->streams) ||
            !chunk_store_sync_all(stream_service_store(w->streams), deadline_ns)) {
            return;
        }
    }
    chunk_boot_end(n->cluster.disk, n->streams.generation);
}

uint64_t streams_stall_age_ns(const struct node *n)
{
    for (uint32_t i = 0; i < n->workers_count; i++) {
        const uint64_t at =
            atomic_load_explicit(&n->workers[i].stream_parts.shared_no_space_at_ns, memory_order_relaxed);
        if (at != 0 && clock_mono_ns(env_system_clock()) < at + NO_SPACE_NS) {
            return NO_SPACE_NS;
        }
    }
    const uint64_t write = executor_job_age_ns(n->streams.write), sync = executor_job_age_ns(n->streams.sync);
    const uint64_t cold = executor_job_age_ns(n->cold), longer = write > sync ? write : sync;
    return cold > longer + COLD_JOB_NS ? cold - COLD_JOB_NS : longer;
}

// ---- what the service asks of the worker ----

static uint32_t worker_of(void *ctx, uint64_t stream)
{
    return node_worker_of(((struct node_worker *)ctx)->node, stream);
}

static void post(void *ctx, uint32_t worker, void (*fn)(void *arg), void *arg)
{
    node_post(((struct node_worker *)ctx)->node, worker, fn, arg);
}

static struct stream_service *peer(void *ctx, uint32_t worker)
{
    struct node *n = ((struct node_worker *)ctx)->node;
    return atomic_load_explicit(&n->workers[worker].stream_parts.shared_service, memory_order_acquire);
}

static struct stream_node describe_node(void *ctx, uint32_t node_id)
{
    const struct node_worker *w = ctx;
    const struct broker_node *known = broker_node_by_id(w->broker, node_id);
    if (known != NULL || !broker_node_is_retired(w->broker, node_id)) {
        return (struct stream_node){.is_alive = host_node_is_alive(w->host, node_id),
                                    .is_draining = known != NULL && known->is_draining};
    }
    const struct broker_node *successor =
        broker_is_at_fourth_level(w->broker) ? NULL : broker_node_successor(w->broker, node_id);
    return (struct stream_node){.is_retired = true, .successor = successor != NULL ? successor->node_id : 0};
}

static bool is_fourth_level(void *ctx)
{
    return broker_is_at_fourth_level(((const struct node_worker *)ctx)->broker);
}

struct grant_request {
    void (*done)(void *arg, enum rc rc);
    void *arg;
};

static void on_granted(void *ctx, const struct broker_result *result)
{
    struct grant_request *request = ctx;
    request->done(request->arg, result->rc);
    free(request);
}

static void write_grant(void *ctx, const struct stream_record *record, void (*done)(void *arg, enum rc rc),
                        void *arg)
{
    struct node_worker *w = ctx;
    struct queue_target target;
    struct queue_record queue = {
        .vhost = record->vhost, .name = record->name, .target = &target, .version = record->version};
    stream_grant_to_record(record, &target, &queue.epoch);
    struct grant_request *request = mem_alloc(sizeof(*request));
    *request = (struct grant_request){.done = done, .arg = arg};
    broker_queue_grant(w->broker, &queue, on_granted, request);
    worker_wake(w->worker);  // The metadata store has had its part of this turn.
}

// ---- what the worker tells the service ----

static void on_frame(void *ctx, uint32_t node, enum net_lane lane, const struct frame *f)
{
    (void)lane;
    stream_service_frame(ctx, node, f);
}

static void on_node_state(void *ctx, uint32_t node, enum node_verdict verdict, uint64_t incarnation)
{
    (void)incarnation;
    stream_service_node_state(ctx, node, verdict == NODE_ALIVE);
}

static void on_lane_reset(void *ctx, uint32_t node, enum net_lane lane)
{
    if (lane == LANE_BULK) {
        stream_service_lane_reset(ctx, node);
    }
}

static void on_lane_writable(void *ctx, uint32_t node, enum net_lane lane)
{
    (void)node;
    if (lane == LANE_BULK) {
        stream_service_lane_writable(ctx);
    }
}

void streams_attach(struct node_worker *w)
{
    struct node *n = w->node;
    struct worker_streams *parts = &w->stream_parts;
    struct stream_service_config config = {
        .node_id = n->cluster.identity.node_id,
        .incarnation = n->cluster.identity.incarnation,
        .worker = w->number,
        .workers = n->workers_count,
        .net = host_net(w->host),
        .budget = &w->budget,
        .store = {.disk = n->cluster.disk,
                  .clock = env_system_clock(),
                  .write = executor_port(n->streams.write, w->number),
                  .sync = executor_port(n->streams.sync, w->number),
                  .read = executor_port(n->cold, w->number),
                  .background = executor_port(n->removal, w->number),
                  .generation = n->streams.generation,
                  .used = n->streams.used,
                  .open_logs_max = OPEN_LOGS / n->workers_count,
                  .cache_bytes = CACHE_BYTES},
        .worker_of = worker_of,
        .post = post,
        .peer = peer,
        .node = describe_node,
        .is_fourth_level = is_fourth_level,
        .scrub_rate = (n->config.stream_scrub_rate + n->workers_count - 1) / n->workers_count,
        .write_grant = write_grant,
        .ctx = w,
    };
    env_system_random(&config.rng_seed, sizeof(config.rng_seed));
    w->streams = stream_service_create(&config);
    parts->driver = (struct stream_driver){
        .service = w->streams, .sessions = stream_sessions_create(w->streams, env_system_clock())};
    queue_driver_plug(w->queues, QUEUE_STREAM, &stream_queue_driver, &parts->driver);
    parts->watcher = (struct host_watcher){.node_state = on_node_state,
                                           .lane_reset = on_lane_reset,
                                           .lane_writable = on_lane_writable,
                                           .ctx = w->streams};
    host_watch(w->host, &parts->watcher);
    host_on_frames(w->host, FRAME_STREAM, FRAME_STREAM, on_frame, w->streams);
    atomic_store_explicit(&parts->shared_service, w->streams, memory_order_release);
}

void streams_turn(struct node_worker *w)
{
    if (stream_service_has_failed(w->streams)) {
        log_critical("a stream cannot be written because the disk failed: this node stops");
        w->node->cluster.disk->mark_failed(w->node->cluster.disk,
                                           "a write or sync of a stream's files failed\n");
        abort();
    }
    atomic_store_explicit(&w->stream_parts.shared_no_space_at_ns,
                          chunk_store_no_space_at(stream_service_store(w->streams)), memory_order_relaxed);
    stream_service_turn(w->streams);
    stream_sessions_turn(w->stream_parts.driver.sessions);
}

uint64_t streams_next(const struct node_worker *w)
{
    const uint64_t service = stream_service_next(w->streams);
    const uint64_t sessions = stream_sessions_next(w->stream_parts.driver.sessions);
    return service < sessions ? service : sessions;
}
