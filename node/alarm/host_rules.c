// SPDX-License-Identifier: Apache-2.0
#include "node/alarm/host_rules.h"
#include "node/base/host_error.h"
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum {
    FEW_CLIENTS = 1000,
    CROWDED_PERCENT = 90,
    FEW_INODES = 500,  // Streams alone may create 256 directories.
    SMALL_MEMORY_MIB = 128,
};

const char *const host_subject_names[HOST_SUBJECTS] = {
    [HOST_OPEN_FILES] = "open_files",     [HOST_THREADS] = "threads",         [HOST_FILE_SIZE] = "file_size",
    [HOST_MEMORY_LIMIT] = "memory_limit", [HOST_FILE_SYSTEM] = "file_system", [HOST_INODES] = "inodes",
    [HOST_SLOW_SYNC] = "slow_sync",
};

__attribute__((format(printf, 3, 4))) static void report(const struct host_judge *j, struct host_finding f,
                                                         const char *format, ...)
{
    char problem[PATH_MAX + 1024];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(problem, sizeof(problem), format, arguments);
    va_end(arguments);
    f.problem = problem;
    f.is_critical |= f.prevents_start;
    j->report(j->ctx, &f);
}

void host_judge_open_files(const struct host_judge *j, const struct descriptor_plan *plan,
                           uint32_t sockets_open)
{
    const struct host_finding f = {
        .subject = HOST_OPEN_FILES,
        .is_critical = plan->missing > 0,
        .prevents_start = plan->limit < plan->process + plan->storage,
        .advice = "raise the hard limit of open files (LimitNOFILE in systemd, --ulimit nofile in Docker, or "
                  "ulimit -n), and restart the node"};
    if (plan->missing > 0) {
        report(j, f, "%s has a limit of %u open files, and needs more than %u.", j->node, plan->limit,
               plan->limit + plan->missing);
    } else if ((uint64_t)sockets_open * 100 >= (uint64_t)plan->clients * CROWDED_PERCENT) {
        report(j, f, "%s has %u of the %u connections that its limit of %u open files allows.", j->node,
               sockets_open, plan->clients, plan->limit);
    } else if (plan->clients < FEW_CLIENTS) {
        report(j, f, "%s has a limit of %u open files, which allows only %u connections.", j->node,
               plan->limit, plan->clients);
    }
}

void host_judge_threads(const struct host_judge *j, uint32_t available, uint32_t needed)
{
    const struct host_finding f = {
        .subject = HOST_THREADS,
        .prevents_start = available < needed,
        .advice =
            "raise the limit of threads (TasksMax in systemd, --pids-limit in Docker, or ulimit -u), or "
            "lower warren.workers"};
    if (available < needed) {
        report(j, f, "%s needs %u more threads, and can start only %u.", j->node, needed, available);
    } else if (available < needed + HOST_SPARE_THREADS) {
        report(j, f,
               "%s can start only %u threads beyond its own. Lookups of host names wait for each other, and "
               "so do requests to LDAP servers.",
               j->node, available - needed);
    }
}

void host_judge_file_size(const struct host_judge *j, uint64_t limit_bytes, uint64_t needed_bytes)
{
    const struct host_finding f = {
        .subject = HOST_FILE_SIZE,
        .prevents_start = limit_bytes < needed_bytes,
        .advice = "remove the file size limit (LimitFSIZE in systemd, or ulimit -f), and restart the node"};
    if (limit_bytes < needed_bytes) {
        report(j, f,
               "%s has a file size limit of %" PRIu64 " bytes, and its WAL needs a file of %" PRIu64 ".",
               j->node, limit_bytes, needed_bytes);
    } else if (limit_bytes != UINT64_MAX) {
        report(j, f,
               "%s has a file size limit of %" PRIu64
               " bytes. A data file that reaches it blocks publishers, as a "
               "full disk does.",
               j->node, limit_bytes);
    }
}

void host_judge_memory(const struct host_judge *j, uint64_t total_bytes, uint64_t watermark_bytes)
{
    struct host_finding f = {.subject = HOST_MEMORY_LIMIT};
    if (watermark_bytes > total_bytes) {
        f.advice = "set vm_memory_high_watermark.relative, which follows the limit, in place of a fixed size";
        report(j, f,
               "%s may use %" PRIu64 " MiB of memory, but its watermark is %" PRIu64
               " MiB. It would run out of memory before it blocks publishers.",
               j->node, total_bytes >> 20, watermark_bytes >> 20);
    } else if (total_bytes >> 20 < SMALL_MEMORY_MIB) {
        f.advice = "give it at least 256 MiB";
        report(j, f, "%s may use only %" PRIu64 " MiB of memory.", j->node, total_bytes >> 20);
    }
}

static void judge_use(const struct host_judge *j, const struct volume_facts *v, uint64_t needed_bytes)
{
    struct host_finding f = {.subject = HOST_FILE_SYSTEM, .is_critical = true};
    const enum rc rc = v->failed_step ? host_error_rc(HOST_CALL_ACCESS, v->error) : RC_OK;
    if (rc != RC_OK && rc != RC_NO_SPACE) {
        f.advice = rc == RC_EXHAUSTED
                       ? "check the limits of open files and memory"
                       : "check the directory's owner and mode, how it is mounted, and the kernel's log";
        report(j, f, "%s cannot %s in %s: %s.", j->node, v->failed_step, v->path, strerror(v->error));
    } else if (v->free_bytes < needed_bytes) {
        f.advice = "enlarge that file system";
        report(j, f,
               "%s has %" PRIu64 " MB of free disk space in %s, and needs %" PRIu64 " MB to take messages.",
               j->node, v->free_bytes / 1000000, v->path, needed_bytes / 1000000 + 1);
    } else if (rc == RC_NO_SPACE && needed_bytes > 0 && v->free_inodes > 0) {
        f.advice = "check the user's disk quota";
        report(j, f, "%s cannot %s in %s: %s.", j->node, v->failed_step, v->path, strerror(v->error));
    }
}

void host_judge_volume(const struct host_judge *j, const struct volume_facts *v, uint64_t needed_bytes)
{
    judge_use(j, v, needed_bytes);
    struct host_finding f = {.subject = HOST_FILE_SYSTEM,
                             .advice = "put the data directory on a local disk or a block volume"};
    if (v->kind == VOLUME_IN_MEMORY) {
        report(j, f, "%s keeps %s in memory (%s), so a reboot loses it.", j->node, v->path, v->type);
    } else if (v->kind == VOLUME_ON_NETWORK) {
        report(j, f, "%s keeps %s on a network file system (%s), whose locks and syncs may not be reliable.",
               j->node, v->path, v->type);
    }
    f = (struct host_finding){.subject = HOST_INODES,
                              .is_critical = v->free_inodes == 0,
                              .advice =
                                  "enlarge that file system, or move the files of other programs off it"};
    if (v->free_inodes < FEW_INODES) {
        report(j, f,
               "%s has %" PRIu64
               " free inodes in %s. Without one it can create no file, and all publishers of "
               "the cluster are blocked.",
               j->node, v->free_inodes, v->path);
    }
    f = (struct host_finding){.subject = HOST_SLOW_SYNC,
                              .advice = "use a faster disk, or one that no other program keeps busy"};
    if (v->fastest_sync_us >= HOST_SLOW_SYNC_US) {
        report(j, f, "%s needs %" PRIu64 " ms or more for a sync in %s, and confirms wait for syncs.",
               j->node, v->fastest_sync_us / 1000, v->path);
    }
}
