// SPDX-License-Identifier: Apache-2.0
// A node's machine, and the life of the process on it.
#include "node/base/minmax.h"
#include "tests/sim/node/parts.h"
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>

#define STOP_NS_MAX (30 * SIM_S)  // For an orderly stop, on a disk that works.

void machine_init(struct machine *m, struct world *w, uint32_t number)
{
    *m = (struct machine){.world = w, .number = number, .heap = heap_of_node(number)};
    snprintf(m->host, sizeof(m->host), "n%u", number % 10);
    snprintf(m->name, sizeof(m->name), "n%u@n%u", number % 10, number % 10);
    list_init(&m->sockets);
    map_init_u64(&m->replicas);
    machine_disk_init(&m->disk);
}

static bool is_being_replaced(const struct machine *m)
{
    return data_loss_has_struck(m) || operations_have_emptied(m);
}

// ---- starting ----

static void run_main(void *unused)
{
    (void)unused;
    kernel_exit(image_main());
}

static void boot(struct machine *m)
{
    struct sim *s = &m->world->sim;
    snprintf(m->boot_id, sizeof(m->boot_id), "%016llx\n", (unsigned long long)rng_next(&s->rng));
    m->clock_offset_ns = sim_range(s, 5 * SIM_S, 1000 * SIM_S);
}

void machine_start(struct machine *m)
{
    assert(!machine_is_up(m));
    if (m->state == MACHINE_OFF) {
        boot(m);
    }
    sim_log(&m->world->sim, "node %u: starts", m->number);
    rng_seed(&m->rng, rng_next(&m->world->sim.rng));
    m->state = MACHINE_RUNNING;
    m->starts++;
    // A node that is being replaced begins by giving up its data.
    m->has_digest = (m->missing_folder || machine_has_fault(m, WORLD_FILE_ERRORS)) && !is_being_replaced(m);
    m->digest = m->has_digest ? sim_disk_digest(m->disk.medium) : 0;
    threads_start_process(m, run_main);
}

bool machine_is_ready(struct machine *m)
{
    if (m->state != MACHINE_RUNNING) {
        return false;
    }
    thread_visit(m);
    return image_is_ready();
}

// ---- ending ----

static void end_process(struct machine *m, bool is_power_cut)
{
    threads_end_all(m);
    list_each(item, &m->sockets)
    {
        tcp_watch(list_entry(item, struct tcp_socket, link), NULL, 0, NULL);
    }
    // Connections go before their listeners, which are older.
    while (!list_is_empty(&m->sockets)) {
        struct tcp_socket *s = list_entry(m->sockets.prev, struct tcp_socket, link);
        if (is_power_cut && s->port != KERNEL_COMMAND_PORT) {
            tcp_vanish(s);
        } else {
            tcp_close(s);
        }
    }
    machine_disk_close_files(&m->disk);
    folders_mount(m);
    checks_forget_process(m);
    heap_clear(m->heap);
    m->state = is_power_cut ? MACHINE_OFF : MACHINE_IDLE;
    m->is_paused = m->has_exited = m->wants_exec = m->may_restart = false;
    m->has_started = m->may_refuse_start = false;
    m->signals = 0;
    m->last_critical[0] = '\0';
}

void machine_kill(struct machine *m)
{
    m->world->sim.counters.crashes++;
    end_process(m, false);
}

void machine_cut_power(struct machine *m)
{
    struct sim *s = &m->world->sim;
    const uint64_t torn_before = sim_disk_counters(m->disk.medium)->torn_writes;
    end_process(m, true);
    sim_disk_crash(m->disk.medium, &s->rng);
    s->counters.crashes++;
    s->counters.torn_writes += sim_disk_counters(m->disk.medium)->torn_writes - torn_before;
}

static void raise_signal(struct machine *m, int signal)
{
    m->signals |= UINT64_C(1) << signal;
    threads_wake(m, &m->signals);
}

static void on_stop_overdue(struct sim *s, void *arg, uint64_t starts)
{
    struct machine *m = arg;
    if (m->state != MACHINE_STOPPING || m->starts != starts) {
        return;
    }
    if (world_last_fault_ns(m->world, WORLD_DISK_STALL | WORLD_SLOWNESS, m->number) + STOP_NS_MAX > s->now) {
        sim_at(s, STOP_NS_MAX, on_stop_overdue, m, starts);
    } else {
        sim_violation(s, "node %u has not ended %llu s after SIGTERM", m->number, STOP_NS_MAX / SIM_S);
    }
}

static void begin_stop(struct machine *m, int signal)
{
    m->state = MACHINE_STOPPING;
    raise_signal(m, signal);
    sim_at(&m->world->sim, STOP_NS_MAX, on_stop_overdue, m, m->starts);
}

void machine_terminate(struct machine *m)
{
    assert(m->state == MACHINE_RUNNING && !m->is_paused);
    begin_stop(m, SIGTERM);
}

static bool has_failed_disk(const struct machine *m)
{
    return data_loss_has_struck(m) && m->world->loss.kind == LOSS_FAILED_WRITE;
}

static bool has_reason_to_end(const struct machine *m)
{
    if (m->wants_exec) {
        // A node starts itself again when it joins a cluster, and when it is replaced.
        return m->world->phase == PHASE_FORMING || is_being_replaced(m) || m->may_restart;
    }
    if (m->exit_status == 0) {
        return m->state == MACHINE_STOPPING;
    }
    return m->may_refuse_start || has_failed_disk(m) || slowness_explains_exit(m);
}

void machine_reap(struct machine *m)
{
    struct sim *s = &m->world->sim;
    // A start that fails stops the node in the same way as a command does, but its supervisor tries again.
    const bool has_failed_to_start = operations_may_stop(m) && m->exit_status != 0;
    const bool was_asked = m->state == MACHINE_STOPPING && !has_failed_to_start, wants_exec = m->wants_exec;
    const bool is_orderly = was_asked && m->has_started && m->exit_status == 0;
    if (!has_reason_to_end(m)) {
        sim_violation(s, "node %u %s by itself with status %d: %s", m->number,
                      wants_exec ? "restarts" : "ends", m->exit_status, m->last_critical);
    } else if (m->may_refuse_start && m->exit_status != 0) {
        world_count(m->world, "refused_starts", 1);
        if (m->has_digest && !is_being_replaced(m) && sim_disk_digest(m->disk.medium) != m->digest) {
            sim_violation(s, "node %u refuses to start, but has changed its data: %s", m->number,
                          m->last_critical);
        }
    }
    sim_log(s, "node %u: has ended", m->number);
    if (slowness_explains_exit(m)) {
        faults_worker_freed(m);
    }
    m->was_stopped_while_starting = was_asked && !m->has_started;
    end_process(m, false);
    if (is_orderly) {
        data_loss_node_stopped(m);
    }
    if (was_asked) {
        faults_node_stopped(m);
    } else if (wants_exec) {
        machine_start(m);
    } else {
        faults_node_ended(m);
    }
}

void machine_deinit(struct machine *m)
{
    if (machine_is_up(m)) {
        end_process(m, true);
    }
    machine_disk_deinit(&m->disk);
    map_deinit(&m->replicas);
    buf_deinit(&m->config);
    free(m->globals);
}

// ---- what the process asks ----

void kernel_exit(int status)
{
    thread_machine()->has_exited = true;
    thread_machine()->exit_status = status;
    thread_leave();
}

void kernel_exec(void)
{
    thread_machine()->wants_exec = true;
    kernel_exit(0);
}

// That is how a node ends after a failed write.
void kernel_abort(void)
{
    const struct machine *m = thread_machine();
    if (!has_failed_disk(m)) {
        kernel_panic("aborts");
    }
    kernel_exit(128 + SIGABRT);
}

void kernel_panic(const char *format, ...)
{
    struct machine *m = thread_machine();
    char text[400];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    sim_violation(&m->world->sim, "node %u (%s) %s%s%s", m->number, thread_name(), text,
                  m->last_critical[0] ? "; its log says: " : "", m->last_critical);
    kernel_exit(1);
}

void kernel_log(const char *level, const char *line, bool is_critical)
{
    struct machine *m = thread_machine();
    sim_log(&m->world->sim, "node %u: [%s] %s", m->number, level, line);
    if (is_critical) {
        snprintf(m->last_critical, sizeof(m->last_critical), "%s", line);
    }
}

void kernel_raise(int signal)
{
    struct machine *m = thread_machine();
    if (m->state == MACHINE_RUNNING && operations_may_stop(m)) {
        faults_begin_lasting(m, WORLD_RESTART);  // Nobody starts a node again that was told to stop.
        begin_stop(m, signal);
    } else {
        raise_signal(m, signal);
    }
}

int kernel_take_signal(uint64_t until_ns)
{
    struct machine *m = thread_machine();
    while (m->signals == 0) {
        if (kernel_mono_ns() >= until_ns) {
            return 0;
        }
        kernel_wait(&m->signals, until_ns);
    }
    const int signal = __builtin_ctzll(m->signals);
    m->signals &= m->signals - 1;
    return signal;
}

uint32_t kernel_node(void)
{
    return thread_machine()->number;
}

uint32_t kernel_nodes_count(void)
{
    return thread_machine()->world->nodes_count;
}

struct rng *kernel_rng(void)
{
    return &thread_machine()->rng;
}

const char *kernel_config_text(void)
{
    return (const char *)thread_machine()->config.ptr;
}

const char *kernel_boot_id(void)
{
    return thread_machine()->boot_id;
}

bool kernel_is_short_of_memory(void)
{
    return machine_has_fault(thread_machine(), WORLD_MEMORY_ALARM);
}

// The limit is 1 GB. This close to it, the node looks about once a second.
uint64_t kernel_disk_free_bytes(void)
{
    const struct machine *m = thread_machine();
    return min_u64(machine_has_fault(m, WORLD_DISK_ALARM) ? 500000000 : 1120000000,
                   sim_disk_room(m->disk.medium));
}

struct tcp_socket *kernel_socket(void)
{
    return tcp_create(thread_machine()->world, thread_machine());
}

struct disk *kernel_disk(void)
{
    return &thread_machine()->disk.base;
}
