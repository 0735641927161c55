// SPDX-License-Identifier: Apache-2.0
// Reading the CPU clock is a system call, so it is done only when the monotonic clock shows that a
// millisecond has passed since the last reading. The time between two readings goes to the activity that ends
// at the second one, as in a sampling profiler.
//
// A turn is kept only while no later one is as long. The kept turns therefore get shorter from the oldest to
// the newest, and the first one after a given time is the longest since then. Turns are kept in this way
// twice: by their CPU time and by their steps.
#include "node/base/turn.h"
#include "node/base/log.h"
#include "node/base/steps.h"
#include "node/base/units.h"

enum { READ_EVERY_NS = 1000000, ACTIVITIES_MAX = 16, RECORDS_MAX = 64 };
enum { LONG_TURN_MS = 10 };  // From then on, slices have a quarter of their length.

struct activity {
    const char *what;
    uint64_t cpu_ns;
};

struct peak {
    uint64_t length;  // In nanoseconds or in steps.
    int64_t ended_ms;
    const char *doing;
};

struct peaks {
    struct peak records[RECORDS_MAX];
    uint32_t count;
};

struct watch {
    const struct clock *clock;  // NULL if the thread is not measured.
    uint64_t (*cpu_ns)(void);
    const char *thread_name, *doing;
    uint64_t read_at_ns, read_cpu_ns;              // Both clocks at the last reading.
    uint64_t turn_cpu_ns;                          // Measured so far in this turn.
    struct turn_slice slice;                       // Zero until turn_has_time is called in this turn.
    uint64_t turn_began_steps, doing_began_steps;  // The values of steps_taken at those moments.
    struct turn_steps busiest;  // The activity of this turn that took the most steps in one go.
    struct activity activities[ACTIVITIES_MAX];
    uint32_t activities_count;
    struct peaks by_cpu, by_steps;
};

static _Thread_local struct watch own;

void turn_watch(const char *thread_name, const struct clock *clock, uint64_t (*cpu_ns)(void))
{
    own = (struct watch){.clock = clock,
                         .cpu_ns = cpu_ns,
                         .thread_name = thread_name,
                         .doing = "starting",
                         .read_at_ns = clock_mono_ns(clock),
                         .read_cpu_ns = cpu_ns(),
                         .turn_began_steps = steps_taken,
                         .doing_began_steps = steps_taken};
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

static void end_activity(void)
{
    const uint64_t steps = steps_taken - own.doing_began_steps;
    if (steps > own.busiest.steps) {
        own.busiest = (struct turn_steps){steps, own.doing};
    }
    own.doing_began_steps = steps_taken;
    read_if_due();
}

const char *turn_doing(const char *what)
{
    const char *before = own.doing;
    if (own.clock) {
        end_activity();
    }
    own.doing = what;
    return before;
}

static void keep(struct peaks *p, uint64_t length, const char *doing)
{
    const int64_t ended_ms = clock_wall_ms(own.clock);
    while (p->count > 0 && p->records[p->count - 1].length <= length) {
        p->count--;
    }
    if (p->count == RECORDS_MAX) {
        // The newest record stands for this shorter turn too, so an answer is never too low.
        p->records[RECORDS_MAX - 1].ended_ms = ended_ms;
    } else {
        p->records[p->count++] = (struct peak){length, ended_ms, doing};
    }
}

static struct peak highest_since(const struct peaks *p, int64_t since_ms)
{
    for (uint32_t i = 0; i < p->count; i++) {
        if (p->records[i].ended_ms >= since_ms) {
            return p->records[i];
        }
    }
    return (struct peak){.doing = ""};
}

void turn_end(void)
{
    own.slice = (struct turn_slice){0};
    if (!own.clock) {
        return;
    }
    end_activity();
    if (steps_taken - own.turn_began_steps >= TURN_STEPS_KEPT_MIN) {
        keep(&own.by_steps, steps_taken - own.turn_began_steps, own.busiest.doing);
    }
    own.turn_began_steps = steps_taken;
    own.busiest.steps = 0;
    if (own.activities_count == 0) {
        return;
    }
    const struct activity *most = own.activities;
    for (uint32_t i = 1; i < own.activities_count; i++) {
        most = own.activities[i].cpu_ns > most->cpu_ns ? &own.activities[i] : most;
    }
    keep(&own.by_cpu, own.turn_cpu_ns, most->what);
    if (own.turn_cpu_ns > (uint64_t)TURN_LOG_MS * NS_PER_MS) {
        log_warning("one loop turn of %s took %llu ms of CPU time, %llu ms of it for %s", own.thread_name,
                    (unsigned long long)(own.turn_cpu_ns / NS_PER_MS),
                    (unsigned long long)(most->cpu_ns / NS_PER_MS), most->what);
    }
    own.turn_cpu_ns = own.activities_count = 0;
}

struct turn_record turn_longest_since(int64_t since_ms)
{
    const struct peak peak = highest_since(&own.by_cpu, since_ms);
    return (struct turn_record){peak.length, peak.ended_ms, peak.doing};
}

struct turn_steps turn_most_steps_since(int64_t since_ms)
{
    const struct peak peak = highest_since(&own.by_steps, since_ms);
    return (struct turn_steps){peak.length, peak.doing};
}

struct turn_slice turn_slice_begin(const struct clock *clock, uint32_t ms)
{
    // The parts of a turn add up, and what an early part admits makes work for the later ones.
    if (own.turn_cpu_ns >= LONG_TURN_MS * NS_PER_MS) {
        ms = (ms + 3) / 4;
    }
    return (struct turn_slice){.end_ns = clock_mono_ns(clock) + (uint64_t)ms * NS_PER_MS,
                               .end_steps = steps_taken + (uint64_t)ms * STEPS_PER_MS};
}

bool turn_slice_is_over(const struct turn_slice *slice, const struct clock *clock)
{
    return steps_taken >= slice->end_steps || clock_mono_ns(clock) >= slice->end_ns;
}

bool turn_has_time(void)
{
    if (!own.clock) {
        return true;
    }
    if (own.slice.end_ns == 0) {
        own.slice = turn_slice_begin(own.clock, TURN_SLICE_MS);
        return true;
    }
    return !turn_slice_is_over(&own.slice, own.clock);
}

uint64_t turn_now_ms(void)
{
    return own.clock ? clock_mono_ns(own.clock) / NS_PER_MS : 0;
}
