// SPDX-License-Identifier: Apache-2.0
// The monitor of memory and disk (monitor.h). A driver, on the admin thread.
//
// Problem: workers must not ask the system, and an alarm must neither come late nor be asked for all the
// time. Idea: one timer; memory and disk are looked at as often as their room could vanish at the
// fastest speed expected (as RabbitMQ does). What was seen travels to worker 0 by post, so that worker 0
// reads plain values.
//
// A file system that cannot be asked keeps the alarm it had.
#include "node/alarm/monitor.h"
#include "node/alarm/host_probe.h"
#include "node/alarm/measure.h"
#include "node/alarm/volumes.h"
#include "node/base/cpu_clock.h"
#include "node/base/log.h"
#include "node/base/loop_wake.h"
#include "node/base/mem.h"
#include "node/base/inbox.h"
#include "node/base/minmax.h"
#include "node/base/socket_budget.h"
#include "node/base/trim.h"
#include <stdlib.h>

enum {
    FILES_LISTED_PER_MS = 10,  // Spaces the listings of open files, so that they take about 1 % of a core.
    SOCKETS_CPU_NS_PER_MS = 5000,  // The same for measuring sockets, at 0.5 %.
    TOTAL_INTERVAL_MS = 2000,  // Between readings of the memory limit.
    NEAR_INTERVAL_MS = 1000,   // See MONITOR_DISK_NEAR_BYTES.
};

// A change of limits on its way to the admin thread and back.
struct change {
    struct job job;
    struct monitor *monitor;
    struct alarm_limits limits;
    void (*done)(void *arg);
    void *arg;
};

// What was seen, on its way to worker 0.
struct seen {
    struct monitor *monitor;
    struct monitor_view view;
    uint32_t bits;
    struct change *change;  // To be told too, or NULL.
};

struct monitor {
    _Atomic uint64_t shared_watermark_bytes;  // A copy of now.memory_limit. It guards no other memory.
    _Atomic uint64_t shared_disk_limit_bytes;  // The same for now.disk_limit.
    _Atomic uint64_t shared_resident_max_bytes;  // See monitor_resident_max_bytes.
    struct monitor_config config;
    struct volumes volumes;  // Constant.
    uv_timer_t timer;
    uv_async_t async;
    _Atomic bool shared_has_loop;  // Posts may wake it (release, acquire).
    struct inbox inbox;            // Changes.
    // Admin thread:
    struct monitor_view now;
    uint32_t bits;
    uint64_t disk_at_ms;  // Loop time.
    uint64_t trim_at_ms;  // Free pages are not returned for the alarm's sake before then.
    uint64_t files_at_ms, total_at_ms, regular_trim_at_ms, sockets_at_ms;
    struct measured_kernel sockets;  // As last measured.
    bool lacks_bytes, lacks_inodes;  // The reasons for the disk alarm.
    bool is_disk_silent;  // Told that it cannot be asked.
    // Worker 0:
    struct monitor_view view;
    uint32_t told;
    struct host_probe *probe;
};

static void size_socket_budget(struct monitor *m)
{
    struct monitor_view *v = &m->now;
    struct socket_budget *budget = m->config.sockets;
    if (!budget) {
        return;
    }
    const struct socket_budget_facts facts = {.total_bytes = v->memory_total,
                                              .watermark_bytes = v->memory_limit,
                                              .used_bytes = v->memory_used,
                                              .sockets_bytes = v->kernel.unread_bytes + v->kernel.unsent_bytes};
    const bool was_exhausted = socket_budget_is_exhausted(budget);
    socket_budget_follow(budget, &facts);
    v->sockets_limit = socket_budget_limit(budget);
    if (socket_budget_is_exhausted(budget) && !was_exhausted) {
        log_warning("refusing new clients: the node uses %llu of %llu MiB of memory, with %llu MiB in socket buffers",
                    (unsigned long long)(facts.used_bytes >> 20), (unsigned long long)(facts.total_bytes >> 20),
                    (unsigned long long)(facts.sockets_bytes >> 20));
    } else if (!socket_budget_is_exhausted(budget) && was_exhausted) {
        log_notice("the node has memory for new clients again");
    }
}

static void apply_limits(struct monitor *m)
{
    m->now.memory_limit = alarm_limit_bytes(&m->now.limits.memory, m->now.memory_total);
    atomic_store_explicit(&m->shared_watermark_bytes, m->now.memory_limit, memory_order_relaxed);
    m->now.disk_limit = alarm_limit_bytes(&m->now.limits.disk_free, m->now.memory_total);
    atomic_store_explicit(&m->shared_disk_limit_bytes, m->now.disk_limit, memory_order_relaxed);
    size_socket_budget(m);
}

// A reading that has failed in part never raises the total.
static void look_at_total(struct monitor *m)
{
    struct monitor_view *v = &m->now;
    struct measured_total total;
    measure_memory_total(m->config.memory_override, &total);
    const bool is_raised = v->memory_total != 0 && total.bytes > v->memory_total;
    if (total.bytes == v->memory_total || (is_raised && total.is_doubtful)) {
        return;
    }
    v->memory_total = total.bytes;
    apply_limits(m);
    log_notice("memory high watermark %llu MiB of %llu MiB (%s), free disk limit %llu MB",
               (unsigned long long)(v->memory_limit >> 20), (unsigned long long)(total.bytes >> 20), total.source,
               (unsigned long long)(v->disk_limit / 1000000u));
}

struct monitor *monitor_create(const struct monitor_config *config)
{
    struct monitor *m = mem_zalloc(sizeof(*m));
    m->config = *config;
    inbox_init(&m->inbox);
    volumes_find(config->path, &m->volumes);
    m->probe = host_probe_create(&m->volumes);
    m->now = (struct monitor_view){.limits = config->limits,
                                   .disk_free = UINT64_MAX,
                                   .disk_path = config->path};
    look_at_total(m);
    m->shared_resident_max_bytes = m->now.memory_total;
    if (measure_memory_used() == 0) {
        log_error("the node cannot read its use of memory from /proc/self/status, so the memory alarm will not "
                  "block publishers; mount /proc");
    }
    m->view = m->now;
    return m;
}

struct host_probe *monitor_host_probe(struct monitor *m)
{
    return m->probe;
}

const struct monitor_view *monitor_view(const struct monitor *m)
{
    return &m->view;
}

uint64_t monitor_files_open(const struct monitor *m)
{
    const uint64_t count = measure_files_open();
    return count > 0 ? count : m->view.files_listed;
}

// ---- worker 0 ------------------------------------------------------------------------------------------------------

static void on_seen(void *arg)
{
    struct seen *s = arg;
    struct monitor *m = s->monitor;
    m->view = s->view;
    if (s->bits != m->told) {
        m->told = s->bits;
        m->config.changed(m->config.ctx, s->bits);
    }
    if (s->change) {
        s->change->done(s->change->arg);
        free(s->change);
    }
    free(s);
}

void monitor_set_limits(struct monitor *m, const struct alarm_limits *limits, void (*done)(void *arg), void *arg)
{
    struct change *c = mem_zalloc(sizeof(*c));
    *c = (struct change){.monitor = m, .limits = *limits, .done = done, .arg = arg};
    inbox_push(&m->inbox, &c->job);
    if (atomic_load_explicit(&m->shared_has_loop, memory_order_acquire)) {
        loop_wake(&m->async);
    }
}

// ---- admin thread --------------------------------------------------------------------------------------------------

static void tell(struct monitor *m, struct change *change)
{
    struct seen *s = mem_zalloc(sizeof(*s));
    const uint32_t bits = m->bits | m->now.limits.raised_by_hand;
    *s = (struct seen){.monitor = m, .view = m->now, .bits = bits, .change = change};
    m->config.post(m->config.ctx, 0, on_seen, s);
}

// Pages that are free but not returned to the system must not raise the alarm, or keep it up. Returning them
// holds the allocator's locks for a while, so it is not repeated at once.
static uint64_t measure_after_trim(struct monitor *m, uint64_t limit)
{
    enum { AFTER_SUCCESS_MS = 100, AFTER_FAILURE_MS = 5000 };
    const uint64_t now = uv_now(m->timer.loop);
    uint64_t measured = measure_memory_used();
    if (measured > limit && now >= m->trim_at_ms) {
        mem_trim();
        measured = measure_memory_used();
        m->trim_at_ms = now + (measured > limit ? AFTER_FAILURE_MS : AFTER_SUCCESS_MS);
    }
    return measured;
}

// The allocator only returns the end of its heap by itself. Without this, a node that is never idle would keep the
// memory of its highest peak.
static void trim_regularly(struct monitor *m, uint64_t now)
{
    if (now < m->regular_trim_at_ms) {
        return;
    }
    const uint64_t begun_ns = env_system_cpu_ns();
    mem_trim();
    m->regular_trim_at_ms = now + alarm_trim_interval_ms(env_system_cpu_ns() - begun_ns);
}

static void look_at_kernel(struct monitor *m, uint64_t now)
{
    if (now >= m->sockets_at_ms) {
        const uint64_t begun_ns = env_system_cpu_ns();
        measure_sockets(&m->sockets);
        m->sockets_at_ms = now + (env_system_cpu_ns() - begun_ns) / SOCKETS_CPU_NS_PER_MS;
    }
    struct measured_kernel kernel = m->sockets;
    if (m->config.memory_override > 0 || measure_group_charges(&kernel)) {  // The kernel ignores an override.
        m->now.kernel = kernel;
    }
}

static void look_at_memory(struct monitor *m)
{
    struct monitor_view *v = &m->now;
    const uint64_t charged = v->kernel.unsent_bytes + v->kernel.other_bytes +
                             alarm_counted_file_bytes(v->kernel.files_bytes, v->memory_limit, v->memory_total);
    const uint64_t measured = measure_after_trim(m, v->memory_limit - min_u64(v->memory_limit, charged));
    v->resident_bytes = measured > 0 ? measured : v->resident_bytes;  // A failed reading must not clear the alarm.
    v->memory_used = v->resident_bytes + charged + v->kernel.unread_bytes;
    m->shared_resident_max_bytes = v->memory_total - min_u64(v->memory_total, v->memory_used - v->resident_bytes);
    size_socket_budget(m);
    // The two marks are apart so that the memory which the caches give up does not end the shortage.
    const uint64_t short_percent = trim_is_memory_short() ? 75 : 90;
    trim_set_memory_short(monitor_alarming_bytes(v) > v->memory_limit / 100 * short_percent);
    const bool was = m->bits & ALARM_MEMORY, is = monitor_alarming_bytes(v) > v->memory_limit;
    m->bits = is ? m->bits | ALARM_MEMORY : m->bits & ~(uint32_t)ALARM_MEMORY;
    if (was != is) {
        log_notice("vm_memory_high_watermark %s. Memory used:%llu allowed:%llu", is ? "set" : "clear",
                   (unsigned long long)monitor_alarming_bytes(v), (unsigned long long)v->memory_limit);
    }
}

static void look_at_inodes(struct monitor *m)
{
    const char *path = m->now.limits.is_disk_unwatched ? NULL : volumes_out_of_inodes(&m->volumes);
    if (path && !m->lacks_inodes) {
        log_error("the file system of %s has no free inode, which raises the disk alarm", path);
    } else if (!path && m->lacks_inodes) {
        log_notice("a lack of inodes no longer raises the disk alarm");
    }
    m->lacks_inodes = path != NULL;
}

static void look_at_disk(struct monitor *m)
{
    struct monitor_view *v = &m->now;
    uint64_t free_bytes;
    v->disk_path = volumes_fullest(&m->volumes, &free_bytes)->path;
    if (free_bytes == UINT64_MAX) {
        if (!m->is_disk_silent) {
            log_error("the room left on the disk of %s cannot be asked for; the disk alarm stays as it is",
                      v->disk_path);
        }
        m->is_disk_silent = true;
        v->disk_free = UINT64_MAX;
        return;
    }
    m->is_disk_silent = false;
    v->disk_free = free_bytes;
    look_at_inodes(m);
    const bool was = m->lacks_bytes, is = free_bytes < v->disk_limit && !v->limits.is_disk_unwatched;
    m->lacks_bytes = is;
    m->bits = is || m->lacks_inodes ? m->bits | ALARM_DISK : m->bits & ~(uint32_t)ALARM_DISK;
    if (was != is) {
        log_notice("Free disk space is %s. Free bytes: %llu. Limit: %llu. Path: %s", is ? "insufficient" : "sufficient",
                   (unsigned long long)free_bytes, (unsigned long long)v->disk_limit, v->disk_path);
    }
}

static void count_files(struct monitor *m, uint64_t now)
{
    if (now >= m->files_at_ms && measure_files_open() == 0) {
        m->now.files_listed = measure_files_listed();
        m->files_at_ms = now + m->now.files_listed / FILES_LISTED_PER_MS;
    }
}

static void on_timer(uv_timer_t *timer);

static void look(struct monitor *m, bool is_whole)
{
    const uint64_t now = uv_now(m->timer.loop);
    trim_if_asked();
    trim_regularly(m, now);
    if (now >= m->total_at_ms) {
        m->total_at_ms = now + TOTAL_INTERVAL_MS;
        look_at_total(m);
    }
    look_at_kernel(m, now);
    look_at_memory(m);
    count_files(m, now);
    if (is_whole || now >= m->disk_at_ms) {
        look_at_disk(m);
        m->disk_at_ms = now + alarm_disk_interval_ms(m->lacks_inodes ? 0 : m->now.disk_free, m->now.disk_limit);
        const uint64_t near_ms = alarm_disk_interval_ms(m->now.disk_free, m->now.disk_limit + MONITOR_DISK_NEAR_BYTES);
        m->disk_at_ms = min_u64(m->disk_at_ms, now + max_u64(near_ms, NEAR_INTERVAL_MS));
    }
    const uint64_t wait = m->disk_at_ms > now ? m->disk_at_ms - now : 0;
    const uint64_t memory_wait = alarm_memory_interval_ms(monitor_alarming_bytes(&m->now), m->now.memory_limit);
    uv_timer_start(&m->timer, on_timer, wait < memory_wait ? wait : memory_wait, 0);
}

static void on_timer(uv_timer_t *timer)
{
    struct monitor *m = timer->data;
    look(m, false);
    tell(m, NULL);
}

static void on_async(uv_async_t *a)
{
    struct monitor *m = a->data;
    for (struct job *j = inbox_take(&m->inbox); j;) {
        struct job *next = inbox_next(j);
        struct change *c = container_of(j, struct change, job);
        m->now.limits = c->limits;
        apply_limits(m);
        look(m, true);
        tell(m, c);
        j = next;
    }
}

void monitor_begin(struct monitor *m, uv_loop_t *loop)
{
    uv_timer_init(loop, &m->timer);
    uv_async_init(loop, &m->async, on_async);
    m->timer.data = m->async.data = m;
    atomic_store_explicit(&m->shared_has_loop, true, memory_order_release);
    look(m, true);
    tell(m, NULL);
    on_async(&m->async);  // What came before there was a loop to wake.
}

uint64_t monitor_disk_limit_bytes(const struct monitor *m)
{
    return atomic_load_explicit(&m->shared_disk_limit_bytes, memory_order_relaxed);
}

uint64_t monitor_resident_max_bytes(const struct monitor *m)
{
    return m->shared_resident_max_bytes;
}

uint64_t monitor_watermark_bytes(const struct monitor *m)
{
    return atomic_load_explicit(&m->shared_watermark_bytes, memory_order_relaxed);
}
