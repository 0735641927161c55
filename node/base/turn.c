// SPDX-License-Identifier: Apache-2.0
// Reading the CPU clock is a system call, so it is done only when the monotonic clock shows that a
// millisecond has passed since the last reading. The time between two readings goes to the activity that ends
// at the second one, as in a sampling profiler.
//
// A turn is kept only while no later one is as long. The kept turns therefore get shorter from the oldest to
// the newest, and the first one after a given time is the longest since then.
#include "node/base/turn.h"
#include "node/base/log.h"
#include "node/base/units.h"

enum { READ_EVERY_NS = 1000000, ACTIVITIES_MAX = 16, RECORDS_MAX = 64 };

struct activity {
    const char *what;
    uint64_t cpu_ns;
};

struct watch {
    const struct clock *clock;  // NULL if the thread is not measured.
    uint64_t (*cpu_ns)(void);
    const char *thread_name, *doing;
    uint64_t read_at_ns, read_cpu_ns;  // Both clocks at the last reading.
    uint64_t turn_cpu_ns;              // Measured so far in this turn.
    uint64_t slice_end_ns;             // 0 until turn_has_time is called in this turn.
    struct activity activities[ACTIVITIES_MAX];
    struct turn_record records[RECORDS_MAX];
    uint32_t activities_count, records_count;
};

static _Thread_local struct watch own;

void turn_watch(const char *thread_name, const struct clock *clock, uint64_t (*cpu_ns)(void))
{
    own = (struct watch){.clock = clock,
                         .cpu_ns = cpu_ns,
                         .thread_name = thread_name,
                         .doing = "starting",
                         .read_at_ns = clock_mono_ns(clock),
                         .read_cpu_ns = cpu_ns()};
}

static void charge(uint64_t cpu_ns)
{
    own.turn_cpu_ns += cpu_ns;
    uint32_t at = 0;
    while (at < own.activities_count && own.activities[at].what != own.doing) {
        at++;
    }
    if (at < own.activities_count) {
        own.activities[at].cpu_ns += cpu_ns;
    } else if (at < ACTIVITIES_MAX) {
        own.activities[own.activities_count++] = (struct activity){own.doing, cpu_ns};
    }
}

static void read_if_due(void)
{
    const uint64_t now_ns = clock_mono_ns(own.clock);
    if (now_ns - own.read_at_ns >= READ_EVERY_NS) {
        const uint64_t cpu_ns = own.cpu_ns();
        charge(cpu_ns - own.read_cpu_ns);
        own.read_at_ns = now_ns;
        own.read_cpu_ns = cpu_ns;
    }
}

const char *turn_doing(const char *what)
{
    const char *before = own.doing;
    if (own.clock) {
        read_if_due();
    }
    own.doing = what;
    return before;
}

static void keep(struct turn_record turn)
{
    while (own.records_count > 0 && own.records[own.records_count - 1].cpu_ns <= turn.cpu_ns) {
        own.records_count--;
    }
    if (own.records_count == RECORDS_MAX) {
        // The newest record stands for this shorter turn too, so an answer is never too low.
        own.records[RECORDS_MAX - 1].ended_ms = turn.ended_ms;
    } else {
        own.records[own.records_count++] = turn;
    }
}

void turn_end(void)
{
    own.slice_end_ns = 0;
    if (!own.clock) {
        return;
    }
    read_if_due();
    if (own.activities_count == 0) {
        return;
    }
    const struct activity *most = own.activities;
    for (uint32_t i = 1; i < own.activities_count; i++) {
        most = own.activities[i].cpu_ns > most->cpu_ns ? &own.activities[i] : most;
    }
    keep((struct turn_record){own.turn_cpu_ns, clock_wall_ms(own.clock), most->what});
    if (own.turn_cpu_ns > (uint64_t)TURN_LOG_MS * NS_PER_MS) {
        log_warning("one loop turn of %s took %llu ms of CPU time, %llu ms of it for %s", own.thread_name,
                    (unsigned long long)(own.turn_cpu_ns / NS_PER_MS),
                    (unsigned long long)(most->cpu_ns / NS_PER_MS), most->what);
    }
    own.turn_cpu_ns = own.activities_count = 0;
}

struct turn_record turn_longest_since(int64_t since_ms)
{
    for (uint32_t i = 0; i < own.records_count; i++) {
        if (own.records[i].ended_ms >= since_ms) {
            return own.records[i];
        }
    }
    return (struct turn_record){.doing = ""};
}

bool turn_has_time(void)
{
    if (!own.clock) {
        return true;
    }
    const uint64_t now_ns = clock_mono_ns(own.clock);
    if (own.slice_end_ns == 0) {
        own.slice_end_ns = now_ns + (uint64_t)TURN_SLICE_MS * NS_PER_MS;
    }
    return now_ns < own.slice_end_ns;
}
