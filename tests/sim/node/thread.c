// SPDX-License-Identifier: Apache-2.0
// The threads of the nodes, as coroutines that events resume.
//
// All nodes share one copy of the code. Before a thread runs, its node's global variables and its own
// thread-local ones are copied into place. A new process or thread gets them as they were when the program
// started. A process dies by never being resumed.
#undef _FORTIFY_SOURCE  // Its longjmp refuses to change stacks.
#include "node/base/minmax.h"
#include "tests/sim/node/parts.h"
#include "tests/untracked.h"
#include <errno.h>
#include <setjmp.h>
#include <sys/mman.h>
#include <ucontext.h>
#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#include <sanitizer/lsan_interface.h>

// That check moves variables to a stack of its own, which the first switch of threads would free.
const char *__asan_default_options(void)
{
    return "detect_stack_use_after_return=0";
}
#endif
#ifdef __SANITIZE_THREAD__
#include <sanitizer/tsan_interface.h>
#endif

enum { STACK_BYTES = 2 << 20, GUARD_BYTES = 64 << 10 };

struct thread {
    struct machine *machine;  // NULL while it is unused.
    struct thread *next_unused;
    uint64_t life;  // Counts its uses. Events carry it.
    char name[16];
    void (*fn)(void *arg);
    void *arg;
    jmp_buf context;
    uint8_t *stack, *locals;
    void *fiber;  // ThreadSanitizer's.
    bool is_started;
    const void *waits_on;
    uint64_t waits_until;  // In the world's time.
    uint64_t timer_at;     // The earliest timer event that is under way, or UINT64_MAX.
    bool is_woken;         // An event will run it, or the end of a pause will.
    bool is_held;          // It waits for the end of a pause.
    uint64_t stalled_until;
    uint64_t runs;
};

// There is one real thread, and one place for the image's variables.
static struct {
    struct thread *running, *unused;
    struct machine *globals_of;
    struct thread *locals_of;
    struct image_range globals, locals;
    uint8_t *first_globals, *first_locals;
    jmp_buf scheduler;
    void *scheduler_fiber;  // These three are for the sanitizers.
    const void *scheduler_stack;
    size_t scheduler_stack_bytes;
} cpu;

// ---- variables ----

static size_t size_of(struct image_range r)
{
    return (size_t)(r.end - r.begin);
}

// AddressSanitizer guards the gaps between variables, and its memcpy would report them.
__attribute__((no_sanitize("address", "undefined"))) static void copy(uint8_t *to, const uint8_t *from,
                                                                      size_t bytes)
{
#ifdef __SANITIZE_ADDRESS__
    typedef uint64_t piece __attribute__((vector_size(32), aligned(1), may_alias));
    size_t i = 0;
    for (; i + sizeof(piece) <= bytes; i += sizeof(piece)) {
        *(volatile piece *)(void *)(to + i) = *(const piece *)(const void *)(from + i);
    }
    for (; i < bytes; i += sizeof(uint64_t)) {
        *(volatile uint64_t *)(void *)(to + i) = *(const uint64_t *)(const void *)(from + i);
    }
#else
    memcpy(to, from, bytes);
#endif
}

static void keep_first_values(void)
{
    cpu.globals = image_globals();
    cpu.locals = image_thread_locals();
    cpu.first_globals = mem_alloc(size_of(cpu.globals));
    cpu.first_locals = mem_alloc(size_of(cpu.locals));
    copy(cpu.first_globals, cpu.globals.begin, size_of(cpu.globals));
    copy(cpu.first_locals, cpu.locals.begin, size_of(cpu.locals));
}

void thread_visit(struct machine *m)
{
    if (cpu.globals_of == m) {
        return;
    }
    if (cpu.globals_of) {
        copy(cpu.globals_of->globals, cpu.globals.begin, size_of(cpu.globals));
    }
    copy(cpu.globals.begin, m->globals, size_of(cpu.globals));
    cpu.globals_of = m;
}

static void place_locals(struct thread *t)
{
    if (cpu.locals_of == t) {
        return;
    }
    if (cpu.locals_of) {
        copy(cpu.locals_of->locals, cpu.locals.begin, size_of(cpu.locals));
    }
    copy(cpu.locals.begin, t->locals, size_of(cpu.locals));
    cpu.locals_of = t;
}

// ---- changing stacks ----

// A NULL thread means the scheduler. No function may return between this and the jump.
__attribute__((always_inline)) static inline void before_switch(const struct thread *to)
{
#if defined(__SANITIZE_ADDRESS__)
    // A process that dies frees nothing, and what libraries allocated for it is not on its heap.
    (to ? __lsan_disable : __lsan_enable)();
    __sanitizer_start_switch_fiber(NULL, to ? to->stack : cpu.scheduler_stack,
                                   to ? STACK_BYTES : cpu.scheduler_stack_bytes);
#elif defined(__SANITIZE_THREAD__)
    cpu.scheduler_fiber = to ? __tsan_get_current_fiber() : cpu.scheduler_fiber;
    __tsan_switch_to_fiber(to ? to->fiber : cpu.scheduler_fiber, 0);
#else
    (void)to;
#endif
}

static void forget_stack(struct thread *t)
{
#if defined(__SANITIZE_ADDRESS__)
    __asan_unpoison_memory_region(t->stack, STACK_BYTES);
#elif defined(__SANITIZE_THREAD__)
    if (t->fiber) {
        __tsan_destroy_fiber(t->fiber);
    }
    t->fiber = __tsan_create_fiber(0);
#else
    (void)t;
#endif
}

static void after_switch(void)
{
#ifdef __SANITIZE_ADDRESS__
    const void *stack;
    size_t bytes;
    __sanitizer_finish_switch_fiber(NULL, &stack, &bytes);
    if (cpu.running) {
        cpu.scheduler_stack = stack;
        cpu.scheduler_stack_bytes = bytes;
    }
#endif
}

// ThreadSanitizer does not follow _longjmp. It would keep a frame for every call of to_scheduler and
// to_thread.
UNTRACKED static _Noreturn void to_scheduler(void)
{
    before_switch(NULL);
    _longjmp(cpu.scheduler, 1);
}

static void enter(void)
{
    after_switch();
    cpu.running->fn(cpu.running->arg);
    thread_leave();
}

UNTRACKED static _Noreturn void to_thread(struct thread *t)
{
    before_switch(t);
    if (t->is_started) {
        _longjmp(t->context, 1);
    }
    t->is_started = true;
    static ucontext_t start;
    getcontext(&start);
    start.uc_stack = (stack_t){.ss_sp = t->stack, .ss_size = STACK_BYTES};
    makecontext(&start, enter, 0);
    setcontext(&start);
    __builtin_unreachable();
}

static void on_woken(struct sim *s, void *arg, uint64_t life);

static void run(struct thread *t)
{
    struct machine *const m = t->machine;
    struct sim *const s = &m->world->sim;
    if (s->now < t->stalled_until) {
        t->is_woken = true;
        sim_at(s, t->stalled_until - s->now, on_woken, t, t->life);
        return;
    }
    t->is_woken = t->is_held = m->is_paused || slowness_holds_thread(m, t->name);
    if (t->is_held) {
        return;
    }
    thread_visit(m);
    place_locals(t);
    t->waits_on = NULL;
    t->runs++;
    cpu.running = t;
    if (_setjmp(cpu.scheduler) == 0) {
        to_thread(t);
    }
    cpu.running = NULL;
    after_switch();
    if (m->has_exited) {
        machine_reap(m);
    }
}

// ---- scheduling ----

static void on_woken(struct sim *s, void *arg, uint64_t life)
{
    (void)s;
    struct thread *t = arg;
    if (t->life == life) {
        run(t);
    }
}

static void wake(struct thread *t)
{
    struct sim *s = &t->machine->world->sim;
    const uint64_t fixed_ns = t->machine->world->physics.wake_delay;
    t->is_woken = true;
    sim_at(s, fixed_ns > 0 ? fixed_ns : sim_range(s, SIM_US, 30 * SIM_US), on_woken, t, t->life);
}

static void on_timer(struct sim *s, void *arg, uint64_t life);

// A later deadline than that of the event under way is noticed when the event comes.
static void arm(struct thread *t)
{
    struct sim *s = &t->machine->world->sim;
    if (t->waits_until < t->timer_at) {
        t->timer_at = t->waits_until;
        sim_at(s, t->timer_at - s->now, on_timer, t, t->life);
    }
}

static void on_timer(struct sim *s, void *arg, uint64_t life)
{
    struct thread *t = arg;
    if (t->life != life || t->timer_at != s->now) {
        return;
    }
    t->timer_at = UINT64_MAX;
    if (t->is_woken) {
        return;
    }
    if (t->waits_until <= s->now) {
        run(t);
    } else {
        arm(t);
    }
}

static void suspend(void)
{
    const int saved_errno = errno;
    if (_setjmp(cpu.running->context) == 0) {
        to_scheduler();
    }
    after_switch();
    errno = saved_errno;
}

void kernel_wait(const void *on, uint64_t until_ns)
{
    struct thread *t = cpu.running;
    const uint64_t now_ns = kernel_mono_ns();
    t->waits_on = on;
    t->waits_until = UINT64_MAX;
    if (until_ns != UINT64_MAX) {
        // The world's clock does not reach far, and returning early is allowed.
        const uint64_t wait_ns = until_ns > now_ns ? min_u64(until_ns - now_ns, 60 * SIM_S) : SIM_US;
        t->waits_until = t->machine->world->sim.now + clocks_true_duration_ns(t->machine, wait_ns);
    }
    arm(t);
    suspend();
}

void kernel_sleep(uint64_t ns)
{
    struct thread *t = cpu.running;
    t->is_woken = true;
    sim_at(&t->machine->world->sim, ns, on_woken, t, t->life);
    suspend();
}

void kernel_yield(void)
{
    wake(cpu.running);
    suspend();
}

void kernel_may_preempt(void)
{
    struct world *w = cpu.running->machine->world;
    if (sim_chance(&w->sim, w->physics.preempt_one_in)) {
        kernel_sleep(sim_range(&w->sim, 10 * SIM_US, 3 * SIM_MS));
    }
}

void threads_wake(struct machine *m, const void *on)
{
    for (uint32_t i = 0; i < m->threads_count; i++) {
        if (m->threads[i]->waits_on == on && !m->threads[i]->is_woken) {
            wake(m->threads[i]);
        }
    }
}

void kernel_wake(const void *on)
{
    threads_wake(cpu.running->machine, on);
}

void threads_resume(struct machine *m)
{
    for (uint32_t i = 0; i < m->threads_count; i++) {
        if (m->threads[i]->is_held) {
            m->threads[i]->is_held = false;
            wake(m->threads[i]);
        }
    }
}

static struct thread *thread_named(const struct machine *m, const char *name)
{
    for (uint32_t i = 0; i < m->threads_count; i++) {
        if (strcmp(m->threads[i]->name, name) == 0) {
            return m->threads[i];
        }
    }
    return NULL;
}

bool world_stall_thread(struct world *w, uint32_t node, const char *name, uint64_t duration_ns)
{
    struct thread *t = thread_named(machine_of(w, node), name);
    if (t) {
        t->stalled_until = w->sim.now + duration_ns;
    }
    return t != NULL;
}

uint64_t world_thread_runs(struct world *w, uint32_t node, const char *name)
{
    const struct thread *t = thread_named(machine_of(w, node), name);
    assert(t);
    return t->runs;
}

// ---- starting and ending ----

static struct thread *take_unused(void)
{
    struct thread *t = cpu.unused;
    if (t) {
        cpu.unused = t->next_unused;
        return t;
    }
    t = mem_zalloc(sizeof(*t));
    uint8_t *memory = mmap(NULL, GUARD_BYTES + STACK_BYTES, PROT_READ | PROT_WRITE,
                           MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_STACK, -1, 0);
    assert(memory != MAP_FAILED);
    mprotect(memory, GUARD_BYTES, PROT_NONE);
    t->stack = memory + GUARD_BYTES;
    t->locals = mem_alloc(size_of(cpu.locals));
    return t;
}

static void start_thread(struct machine *m, void (*fn)(void *arg), void *arg)
{
    if (m->threads_count == THREADS_MAX) {
        kernel_panic("has more than %d threads", THREADS_MAX);
    }
    struct thread *t = take_unused();
    *t = (struct thread){.machine = m,
                         .life = t->life,
                         .fn = fn,
                         .arg = arg,
                         .stack = t->stack,
                         .locals = t->locals,
                         .fiber = t->fiber,
                         .timer_at = UINT64_MAX};
    forget_stack(t);
    copy(t->locals, cpu.first_locals, size_of(cpu.locals));
    m->threads[m->threads_count++] = t;
    wake(t);
}

void kernel_start_thread(void (*fn)(void *arg), void *arg)
{
    start_thread(cpu.running->machine, fn, arg);
}

void threads_start_process(struct machine *m, void (*main)(void *arg))
{
    assert(m->threads_count == 0);
    if (!cpu.first_globals) {
        keep_first_values();
    }
    m->globals = mem_realloc(m->globals, size_of(cpu.globals));
    copy(m->globals, cpu.first_globals, size_of(cpu.globals));
    start_thread(m, main, NULL);
}

static void retire(struct thread *t)
{
    struct machine *m = t->machine;
    uint32_t at = 0;
    while (m->threads[at] != t) {
        at++;
    }
    m->threads[at] = m->threads[--m->threads_count];
    if (cpu.locals_of == t) {
        cpu.locals_of = NULL;
    }
    t->machine = NULL;
    t->life++;
    t->next_unused = cpu.unused;
    cpu.unused = t;
}

void thread_leave(void)
{
    retire(cpu.running);
    to_scheduler();
}

void threads_end_all(struct machine *m)
{
    assert(!cpu.running);
    while (m->threads_count > 0) {
        retire(m->threads[0]);
    }
    if (cpu.globals_of == m) {
        cpu.globals_of = NULL;
    }
}

struct machine *thread_machine(void)
{
    return cpu.running ? cpu.running->machine : NULL;
}

const void *kernel_self(void)
{
    return cpu.running;
}

void kernel_name_thread(const char *name)
{
    snprintf(cpu.running->name, sizeof(cpu.running->name), "%s", name);
}

const char *thread_name(void)
{
    return cpu.running->name;
}
