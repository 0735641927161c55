// SPDX-License-Identifier: Apache-2.0
// The program: command line, configuration, start, signals.
#include "node/alarm/worker_plan.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/base/steps.h"
#include "node/config/installed_program.h"
#include "node/server/boot_import.h"
#include "node/server/confinement.h"
#include "node/server/daemon.h"
#include "node/server/dev_node.h"
#include "node/server/discovery.h"
#include "node/server/host_check.h"
#include "node/server/inherited_files.h"
#include "node/server/node.h"
#include "node/server/options.h"
#include "node/server/rescue.h"
#include "node/server/start_check.h"
#include "node/server/supervisor.h"
#include "node/setup/setup.h"
#include <errno.h>
#include <malloc.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

// Large messages get pages of their own, given back when they are gone: left to itself the allocator learns
// from the first large block freed to keep such blocks in its heap, where what lies behind them pins them (80
// MB after five of 16 MiB).
// Chunks of 1 MiB, which come and go at full rate, stay in the heap.
static void configure_memory(void)
{
#ifdef __GLIBC__
    mallopt(M_MMAP_THRESHOLD, 2 << 20);
    mallopt(M_TRIM_THRESHOLD, 8 << 20);
    // Small chunks are merged as they are freed. Otherwise a worker's next large allocation merges the millions
    // that another thread has freed with a listing.
    mallopt(M_MXFAST, 0);
    mallopt(M_ARENA_MAX, 2);  // Threads allocate little: not a heap for each.
#else
    // musl gives a thread 128 KiB of stack, where glibc gives 8 MiB.
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, 8 << 20);
    pthread_setattr_default_np(&attributes);
#endif
}

static sigset_t signals;       // Those that end the process; blocked everywhere, taken by the main thread.
static bool is_told_to_end;    // Somebody else sent one: this process does not start itself again.

// What this process asks of itself has a signal of its own: of one that is pending the kernel drops a second, whoever
// sends it.
enum { OWN_REQUEST = SIGUSR1 };

// Takes a signal that somebody else sent, and those of this process that stand before it; waits no longer than `wait`.
static bool take_signal(const struct timespec *wait)
{
    for (int signal; (signal = sigtimedwait(&signals, NULL, wait)) > 0;) {
        if (signal != OWN_REQUEST) {
            is_told_to_end = true;
            return true;
        }
    }
    return false;
}

// The destructors of libraries must not run, because threads of authentication back ends may still be inside them.
_Noreturn static void end_process(int code)
{
    dev_node_end();
    _exit(code);
}

static void end_at_once(int number)
{
    (void)number;
    end_process(0);
}

// The threads of a node may wait for a disk that stalls. What was confirmed is synced; the rest may be lost as in a
// crash. So from here on a signal ends the process where it stands.
static void let_signals_end_it(void)
{
    const struct sigaction end = {.sa_handler = end_at_once};
    sigaction(SIGTERM, &end, NULL);
    sigaction(SIGINT, &end, NULL);
    if (sigismember(&signals, SIGHUP)) {
        sigaction(SIGHUP, &end, NULL);
    }
    sigset_t others = signals;
    sigdelset(&others, OWN_REQUEST);
    pthread_sigmask(SIG_UNBLOCK, &others, NULL);
}

// Waits a little for another signal: whoever insists gets an end at once, orderly if the threads end within a second.
static bool is_hurried(void)
{
    const struct timespec wait = {.tv_nsec = 5000000};
    if (!take_signal(&wait)) {
        return false;
    }
    signal(SIGALRM, end_at_once);
    alarm(1);
    return true;
}

// A moment of a start that waits for room on the disk.
static bool pause_start(void)
{
    const struct timespec wait = {.tv_sec = 1};
    return take_signal(&wait);
}

static void request_stop(void)
{
    kill(getpid(), OWN_REQUEST);
}

// A process that starts itself again keeps its id and what is pending. It may have asked itself to stop more than once: that is
// done. True: somebody else asked for it, too.
static bool was_told_to_end(void)
{
    const struct timespec none = {0};
    return take_signal(&none);
}

static uint32_t default_workers(const struct node_config *c)
{
    const uint64_t cores = min_u64(measure_processors(), measure_cpu_quota());
    struct measured_total memory;
    measure_memory_total(c->total_memory, &memory);
    const uint64_t watermark = min_u64(alarm_limit_bytes(&c->alarm_limits.memory, memory.bytes), memory.bytes);
    const uint32_t workers = worker_plan_count(cores, watermark, WORKERS_MAX);
    const uint32_t by_cores = worker_plan_count(cores, UINT64_MAX, WORKERS_MAX);
    if (workers < by_cores) {
        log_notice("warren.workers is %u rather than %u, because the memory watermark is %llu MiB and each "
                   "worker has a copy of the metadata",
                   workers, by_cores, (unsigned long long)(watermark >> 20));
    }
    return workers;
}

static void announce_dev_node(struct node *n)
{
    if (atomic_load(&n->listeners.shared_started) == START_ALL && dev_node_is_unannounced()) {
        json_t *listeners = listeners_json(n);
        dev_node_announce(&n->config, listeners);
        json_decref(listeners);
    }
}

// Waits for a signal that ends the node, and returns it. Meanwhile SIGHUP reopens the log and reloads the
// certificates, which are also watched for changes and for their expiry.
static int serve(struct node *n)
{
    enum { WATCH_PERIOD_S = 5, WARNING_PERIOD_S = 86400 };
    const struct timespec period = {.tv_sec = WATCHDOG_PERIOD_S};
    sigset_t awaited = signals;
    sigaddset(&awaited, SIGHUP);
    sigaddset(&awaited, DEV_STARTED_SIGNAL);
    for (int64_t warn_at_s = 0, waited_s = 0;;) {
        const int64_t now_s = clock_wall_ms(env_system_clock()) / 1000;
        if (now_s >= warn_at_s) {
            tls_set_warn(&n->tls, now_s);
            warn_at_s = now_s + WARNING_PERIOD_S;
        }
        const int taken = sigtimedwait(&awaited, NULL, &period);
        if (taken > 0 && sigismember(&signals, taken)) {
            return taken;
        }
        if (taken == DEV_STARTED_SIGNAL) {
            announce_dev_node(n);
            continue;
        }
        watchdog_check(n);
        waited_s += WATCHDOG_PERIOD_S;
        const bool has_work = !tls_set_is_empty(&n->tls) || discovery_is_by_dns(n);
        if (taken != SIGHUP && (!has_work || waited_s % WATCH_PERIOD_S != 0)) {
            continue;
        }
        if (taken == SIGHUP) {
            log_reopen();
            log_notice("received SIGHUP");
        }
        if (discovery_is_outdated(n)) {
            log_notice("DNS lists other nodes now");
            atomic_store_explicit(&n->cluster.shared_restart, true, memory_order_release);
            return OWN_REQUEST;
        }
        struct buf logged = {0};
        if (tls_set_reload(&n->tls, taken != SIGHUP, &logged) == RC_OK && taken == SIGHUP) {
            warn_at_s = 0;
        }
        buf_deinit(&logged);
    }
}

// A dev node ends with its terminal, unless it runs under nohup.
static bool is_ended_by_hangup(void)
{
    struct sigaction action;
    return dev_node_is_on() && sigaction(SIGHUP, NULL, &action) == 0 && action.sa_handler != SIG_IGN;
}

// SIGHUP stays pending until serve() takes it.
static void block_hangups(void)
{
    sigset_t hangup;
    sigemptyset(&hangup);
    sigaddset(&hangup, SIGHUP);
    pthread_sigmask(SIG_BLOCK, &hangup, NULL);
}

// So that work on JSON counts in the steps of a turn.
static void *allocate_for_json(size_t bytes)
{
    steps_add(STEPS_FOR_ALLOCATION);
    return malloc(bytes);
}

// The process keeps its id, so a supervisor sees no end, and neither does a container whose first process it is.
static bool is_to_start_again(struct node *n)
{
    const bool is_asked = atomic_load_explicit(&n->cluster.shared_restart, memory_order_acquire) || installed_program_is_next();
    return is_asked && !is_told_to_end;
}

// Returns only if that fails, with the exit code.
static int start_again(struct node *n)
{
    log_notice("starting again");
    log_flush();
    app_hand_on(&n->app);
    dev_node_hand_on();
    installed_program_hand_on();
    inherited_files_mark_others();
    if (installed_program_is_next()) {
        execv(installed_program_path(), n->argv);
        log_error("cannot run %s: %s; starting the present program again", installed_program_path(), strerror(errno));
        log_flush();
    }
    execv("/proc/self/exe", n->argv);
    log_critical("cannot start again; start the node by hand");
    return 71;
}

static bool is_task_to_end(void)
{
    return is_told_to_end || is_hurried();
}

_Noreturn static void import_and_start_again(struct node *n)
{
    const enum rc rc = boot_import_run(n, is_task_to_end);
    int code = rc == RC_INVALID ? 78 : 69;
    if (rc == RC_OK) {
        code = start_again(n);
    }
    log_flush();
    end_process(rc == RC_SHUTDOWN ? 0 : code);  // The node's threads may still run. Their data will be deleted.
}

int main(int argc, char **argv)
{
    setup_run_if_asked(argc, argv);
    inherited_files_note();
    block_hangups();
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);  // The threads of back ends still use it at the exit.
    pthread_setname_np(pthread_self(), "warren");  // After a start of its own it is named for the link it was started through.
    struct node *n = mem_zalloc(sizeof(*n));
    n->argv = argv;
    app_recall(&n->app);
    installed_program_recall();
    signal(SIGXFSZ, SIG_IGN);  // A write beyond the file size limit then fails, and does not end the process.
    const enum program_task task = options_apply(argc, argv, &n->config, &n->tls);
    configure_memory();
    json_set_alloc_funcs(allocate_for_json, free);
    signal(SIGPIPE, SIG_IGN);
    // Signals are taken by this thread alone; all others inherit the mask.
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, OWN_REQUEST);
    if (is_ended_by_hangup()) {
        sigaddset(&signals, SIGHUP);
    }
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    if (was_told_to_end()) {
        log_notice("stopping");
        return 0;
    }

    n->cluster.stop_requested = request_stop;
    n->pause = pause_start;
    if (n->config.workers == 0) {
        n->config.workers = default_workers(&n->config);
    }
    descriptors_init(&n->descriptors, &n->config);
    reserves_plan(n);
    if (task == TASK_CHECK_CONFIG || task == TASK_CHECK_HOST) {
        pthread_sigmask(SIG_UNBLOCK, &signals, NULL);
        end_process(task == TASK_CHECK_CONFIG ? start_check_config(n) : start_check_host(n));
    }
    struct buf error = {0};
    if (!n->config.import.source && task != TASK_RESCUE && boot_definitions_read(n, UINT64_MAX, &error) != RC_OK) {
        log_critical("%.*s", SPAN_TEXT(buf_span(&error)));
        exit(78);  // EX_CONFIG
    }
    log_notice("starting node %s on %s", n->config.node_name, n->config.data_dir);
    if (confinement_forbids_folder(n->config.data_dir, &error)) {
        log_critical("cannot use the data directory: %.*s", SPAN_TEXT(buf_span(&error)));
        exit(78);
    }
    if (host_check_start(n) != RC_OK) {
        exit(69);
    }
    if (task == TASK_RESCUE) {
        const int code = rescue_run(n, is_task_to_end) == RC_OK ? 0 : 69;
        log_flush();
        _exit(code);
    }
    if (n->config.import.source) {
        import_and_start_again(n);
    }
    enum rc rc = node_create(n, &error);
    struct buf remedy = {0};
    if (rc == RC_DENIED && confinement_forbids_low_ports(&remedy)) {
        log_critical("%.*s; %.*s", SPAN_TEXT(buf_span(&error)), SPAN_TEXT(buf_span(&remedy)));
        return 78;
    }
    if (rc == RC_OK) {
        daemon_write_pid_file(&n->config);  // Only now is it certain that no other node has the directory.
        daemon_note_resumed_host(&n->config);
    }
    if (rc == RC_OK && discovery_is_by_dns(n)) {
        rc = discovery_run(n);
    }
    if (rc == RC_SHUTDOWN) {
        log_notice("stopping");
        return 0;
    }
    if (rc != RC_OK || node_start(n, &error) != RC_OK) {
        log_critical("%.*s", (int)error.len, (const char *)error.ptr);
        return 69;
    }
    is_told_to_end = serve(n) != OWN_REQUEST;
    log_notice("stopping");
    if (!is_to_start_again(n)) {
        supervisor_notify("STOPPING=1", "stopping");
    } else if (installed_program_is_next()) {
        supervisor_notify("", "restarting");
    }
    node_drain(n, is_hurried);
    let_signals_end_it();
    installed_program_end_checks();
    node_stop(n);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);  // The next process looks at what comes now.
    if (is_to_start_again(n)) {
        return start_again(n);
    }
    daemon_remove_pid_file(&n->config);
    log_flush();
    end_process(atomic_load_explicit(&n->shared_has_failed, memory_order_acquire) && !is_told_to_end ? 69 : 0);
}
