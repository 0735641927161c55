// SPDX-License-Identifier: Apache-2.0
// The part of libuv that a node uses, for a simulated node. An iteration has libuv's phases in libuv's order:
// timers, prepare handles, waiting, descriptors and wake-ups, and then the handles that were closed.
#include "node/base/loop_waker.h"
#include "node/base/minmax.h"
#include "node/base/units.h"
#include "tests/sim/node/image/descriptors.h"
#include <stdlib.h>
#include <uv.h>

enum { ACTIVE = 1, UNREFERENCED = 2, CLOSING = 4 };  // In a handle's `flags`.
enum { READY_MAX = 256, SPINS_MAX = 20000 };

struct loop {
    struct tcp_watcher watcher;
    struct list handles;
    struct list timers;  // The earliest first.
    uv_poll_t *epoll;    // The handle of the one epoll instance that it may watch, or NULL.
    struct list prepares, woken, closing, finished_work;
    uint32_t references;  // Active handles that are referenced, and work that is under way.
    uint32_t spins;       // Iterations in a row that neither waited nor had input.
};

// Lies in the reserved part of a handle.
struct links {
    struct list all;
    struct list due;  // In the loop's list for its type while it is active or woken, and later in `closing`.
};
static_assert(sizeof(struct links) <= sizeof(((uv_handle_t *)NULL)->u), "a handle has room for its links");

struct work {
    struct list link;
    uv_work_t *request;
};

static struct loop *loop_of(const uv_loop_t *loop)
{
    return loop->internal_fields;
}

static struct links *links_of(void *handle)
{
    return (struct links *)&((uv_handle_t *)handle)->u;
}

static void *handle_of(struct links *links)
{
    return (char *)links - offsetof(uv_handle_t, u);
}

static void *due_handle(struct list *item)
{
    return handle_of(list_entry(item, struct links, due));
}

// ---- handles ----

static void set_flags(void *handle, unsigned flags)
{
    uv_handle_t *h = handle;
    loop_of(h->loop)->references += (flags == ACTIVE) - (h->flags == ACTIVE);
    h->flags = flags;
}

static void start(void *handle)
{
    const uv_handle_t *h = handle;
    assert(!(h->flags & CLOSING));
    set_flags(handle, h->flags | ACTIVE);
}

static void stop(void *handle)
{
    const uv_handle_t *h = handle;
    if (h->flags & ACTIVE) {
        list_remove(&links_of(handle)->due);
        set_flags(handle, h->flags & ~(unsigned)ACTIVE);
    }
}

static int init(uv_loop_t *loop, void *handle, uv_handle_type type)
{
    uv_handle_t *h = handle;
    h->loop = loop;
    h->type = type;
    h->flags = 0;
    list_init(&links_of(h)->due);
    list_add_tail(&loop_of(loop)->handles, &links_of(h)->all);
    return 0;
}

void uv_close(uv_handle_t *handle, uv_close_cb closed)
{
    assert(!(handle->flags & CLOSING));
    if (handle->type == UV_POLL) {
        uv_poll_stop((uv_poll_t *)handle);
    }
    stop(handle);
    handle->flags |= CLOSING;
    handle->close_cb = closed;
    list_add_tail(&loop_of(handle->loop)->closing, &links_of(handle)->due);
}

int uv_is_active(const uv_handle_t *handle)
{
    return (handle->flags & ACTIVE) != 0;
}

int uv_is_closing(const uv_handle_t *handle)
{
    return (handle->flags & CLOSING) != 0;
}

void uv_unref(uv_handle_t *handle)
{
    set_flags(handle, handle->flags | UNREFERENCED);
}

void uv_walk(uv_loop_t *loop, uv_walk_cb each, void *arg)
{
    list_each(item, &loop_of(loop)->handles)
    {
        each(handle_of(list_entry(item, struct links, all)), arg);
    }
}

// ---- timers ----

void uv_update_time(uv_loop_t *loop)
{
    loop->time = kernel_mono_ns() / NS_PER_MS;
}

uint64_t uv_now(const uv_loop_t *loop)
{
    return loop->time;
}

int uv_timer_init(uv_loop_t *loop, uv_timer_t *timer)
{
    return init(loop, timer, UV_TIMER);
}

int uv_timer_start(uv_timer_t *timer, uv_timer_cb fired, uint64_t after_ms, uint64_t repeat_ms)
{
    if (timer->flags & CLOSING) {
        return UV_EINVAL;
    }
    stop(timer);
    timer->timer_cb = fired;
    timer->timeout = timer->loop->time + min_u64(after_ms, UINT32_MAX);
    timer->repeat = repeat_ms;
    struct list *timers = &loop_of(timer->loop)->timers, *later = timers->next;
    while (later != timers && ((uv_timer_t *)due_handle(later))->timeout <= timer->timeout) {
        later = later->next;
    }
    list_add_tail(later, &links_of(timer)->due);
    start(timer);
    return 0;
}

int uv_timer_stop(uv_timer_t *timer)
{
    stop(timer);
    return 0;
}

static uv_timer_t *first_timer(struct loop *l)
{
    return list_is_empty(&l->timers) ? NULL : due_handle(l->timers.next);
}

static void run_timers(uv_loop_t *loop)
{
    uint32_t count = 0;
    for (uv_timer_t *t; (t = first_timer(loop_of(loop))) != NULL && t->timeout <= loop->time;) {
        if (++count == SPINS_MAX) {
            kernel_panic("starts a timer again and again that is due at once");
        }
        stop(t);
        if (t->repeat > 0) {
            uv_timer_start(t, t->timer_cb, t->repeat, t->repeat);
        }
        t->timer_cb(t);
    }
}

// ---- prepare handles, wake-ups and work ----

int uv_prepare_init(uv_loop_t *loop, uv_prepare_t *prepare)
{
    return init(loop, prepare, UV_PREPARE);
}

int uv_prepare_start(uv_prepare_t *prepare, uv_prepare_cb prepared)
{
    prepare->prepare_cb = prepared;
    list_add_tail(&loop_of(prepare->loop)->prepares, &links_of(prepare)->due);
    start(prepare);
    return 0;
}

int uv_async_init(uv_loop_t *loop, uv_async_t *async, uv_async_cb woken)
{
    init(loop, async, UV_ASYNC);
    async->async_cb = woken;
    start(async);
    return 0;
}

int uv_async_send(uv_async_t *async)
{
    struct loop *l = loop_of(async->loop);
    if (uv_is_active((uv_handle_t *)async) && list_is_empty(&links_of(async)->due)) {
        list_add_tail(&l->woken, &links_of(async)->due);
        kernel_wake(&l->watcher);
    }
    return 0;
}

// These take the place of node/base/loop_waker.c.
struct loop_waker {
    uv_async_t async;
};

static void on_woken(uv_async_t *async)
{
    (void)async;
}

struct loop_waker *loop_waker_create(uv_loop_t *loop)
{
    struct loop_waker *w = mem_zalloc(sizeof(*w));
    uv_async_init(loop, &w->async, on_woken);
    return w;
}

void loop_waker_send(struct loop_waker *w)
{
    uv_async_send(&w->async);
}

void loop_waker_close(struct loop_waker *w)
{
    uv_close((uv_handle_t *)&w->async, NULL);
}

void loop_waker_destroy(struct loop_waker *w)
{
    free(w);
}

static void run_work(void *arg)
{
    struct work *work = arg;
    struct loop *l = loop_of(work->request->loop);
    kernel_name_thread("libuv-pool");
    work->request->work_cb(work->request);
    list_add_tail(&l->finished_work, &work->link);
    kernel_wake(&l->watcher);
}

int uv_queue_work(uv_loop_t *loop, uv_work_t *request, uv_work_cb run, uv_after_work_cb done)
{
    request->loop = loop;
    request->work_cb = run;
    request->after_work_cb = done;
    loop_of(loop)->references++;
    struct work *work = mem_alloc(sizeof(*work));
    work->request = request;
    kernel_start_thread(run_work, work);
    return 0;
}

int uv_cancel(uv_req_t *request)
{
    (void)request;
    return UV_EBUSY;
}

static void run_wake_ups(struct loop *l)
{
    struct list woken;
    list_init(&woken);
    list_splice(&woken, &l->woken);
    while (!list_is_empty(&woken)) {
        uv_async_t *async = due_handle(list_pop(&woken));
        async->async_cb(async);
    }
    while (!list_is_empty(&l->finished_work)) {
        struct work *work = list_entry(list_pop(&l->finished_work), struct work, link);
        uv_work_t *request = work->request;
        free(work);
        l->references--;
        request->after_work_cb(request, 0);
    }
}

// ---- descriptors ----

int uv_backend_fd(const uv_loop_t *loop)
{
    (void)loop;
    return DESCRIPTOR_OF_LOOP;
}

int uv_poll_init(uv_loop_t *loop, uv_poll_t *poll, int fd)
{
    if (!descriptor_epoll(fd) && descriptor_socket(fd)->watcher == &loop_of(loop)->watcher) {
        return UV_EEXIST;
    }
    poll->io_watcher.fd = fd;
    return init(loop, poll, UV_POLL);
}

int uv_poll_stop(uv_poll_t *poll)
{
    if (poll == loop_of(poll->loop)->epoll) {
        loop_of(poll->loop)->epoll = NULL;
        stop(poll);
    } else if (uv_is_active((uv_handle_t *)poll)) {
        tcp_watch(descriptor_socket(poll->io_watcher.fd), NULL, 0, NULL);
        stop(poll);
    }
    return 0;
}

int uv_poll_start(uv_poll_t *poll, int events, uv_poll_cb ready)
{
    if (events == 0) {
        return uv_poll_stop(poll);
    }
    const unsigned interest = (events & UV_READABLE ? TCP_READABLE : 0) |
                              (events & UV_WRITABLE ? TCP_WRITABLE : 0) |
                              (events & UV_DISCONNECT ? TCP_PEER_CLOSED : 0);
    poll->poll_cb = ready;
    start(poll);
    struct loop *l = loop_of(poll->loop);
    struct tcp_watcher *epoll = descriptor_epoll(poll->io_watcher.fd);
    if (epoll) {
        assert(!l->epoll && events == UV_READABLE);
        l->epoll = poll;
        epoll->outer = &l->watcher;
    } else {
        tcp_watch(descriptor_socket(poll->io_watcher.fd), &l->watcher, interest, poll);
    }
    return 0;
}

static void report(struct tcp_socket *s)
{
    uv_poll_t *poll = s->watcher_data;
    const unsigned events = tcp_events(s) == TCP_HANGUP ? s->interest : tcp_events(s);
    if (events & TCP_ERROR) {
        uv_poll_stop(poll);
        poll->poll_cb(poll, UV_EBADF, 0);
    } else if (events != 0) {
        poll->poll_cb(poll, 0,
                      (events & TCP_READABLE ? UV_READABLE : 0) | (events & TCP_WRITABLE ? UV_WRITABLE : 0) |
                          (events & TCP_PEER_CLOSED ? UV_DISCONNECT : 0));
    }
}

static uint32_t find_ready(struct tcp_watcher *watcher, struct tcp_socket **ready)
{
    uint32_t count = 0;
    list_each(item, &watcher->ready)
    {
        struct tcp_socket *s = list_entry(item, struct tcp_socket, ready_link);
        if (tcp_events(s) == 0) {
            list_remove(item);
        } else if (count < READY_MAX) {
            ready[count++] = s;
        }
    }
    return count;
}

static bool is_epoll_ready(const struct loop *l, struct tcp_socket **ready)
{
    return l->epoll && find_ready(descriptor_epoll(l->epoll->io_watcher.fd), ready) > 0;
}

// ---- the loop ----

static void wait_for_input(uv_loop_t *loop, struct tcp_socket **ready)
{
    struct loop *l = loop_of(loop);
    const uv_timer_t *timer = first_timer(l);
    const bool is_due = (timer && timer->timeout <= loop->time) || !list_is_empty(&l->closing) ||
                        loop->stop_flag || l->references == 0;
    const bool has_input = find_ready(&l->watcher, ready) > 0 || is_epoll_ready(l, ready) ||
                           !list_is_empty(&l->woken) || !list_is_empty(&l->finished_work);
    if (!is_due && !has_input) {
        l->spins = 0;
        kernel_wait(&l->watcher,
                    timer ? kernel_mono_ns() + (timer->timeout - loop->time) * NS_PER_MS : UINT64_MAX);
    } else if (++l->spins < SPINS_MAX) {
        kernel_yield();  // An iteration takes time.
    } else {
        kernel_panic("has run its loop %d times without ever waiting", SPINS_MAX);
    }
}

static void iterate(uv_loop_t *loop)
{
    struct loop *l = loop_of(loop);
    uv_update_time(loop);
    run_timers(loop);
    list_each(item, &l->prepares)
    {
        uv_prepare_t *prepare = due_handle(item);
        prepare->prepare_cb(prepare);
    }
    struct tcp_socket *ready[READY_MAX];
    wait_for_input(loop, ready);
    uv_update_time(loop);
    const uint32_t count = find_ready(&l->watcher, ready);
    for (uint32_t i = 0; i < count; i++) {
        if (ready[i]->watcher == &l->watcher) {
            report(ready[i]);
        }
    }
    if (is_epoll_ready(l, ready)) {
        l->epoll->poll_cb(l->epoll, 0, UV_READABLE);
    }
    run_wake_ups(l);
    while (!list_is_empty(&l->closing)) {
        uv_handle_t *handle = due_handle(list_pop(&l->closing));
        list_remove(&links_of(handle)->all);
        if (handle->close_cb) {
            handle->close_cb(handle);
        }
    }
}

int uv_loop_init(uv_loop_t *loop)
{
    struct loop *l = mem_zalloc(sizeof(*l));
    struct list *lists[] = {&l->watcher.ready, &l->handles, &l->timers,       &l->prepares,
                            &l->woken,         &l->closing, &l->finished_work};
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++) {
        list_init(lists[i]);
    }
    loop->internal_fields = l;
    loop->stop_flag = 0;
    uv_update_time(loop);
    return 0;
}

int uv_loop_close(uv_loop_t *loop)
{
    return list_is_empty(&loop_of(loop)->handles) ? 0 : UV_EBUSY;
}

int uv_run(uv_loop_t *loop, uv_run_mode mode)
{
    assert(mode == UV_RUN_DEFAULT);
    const struct loop *l = loop_of(loop);
    while (!loop->stop_flag && (l->references > 0 || !list_is_empty(&l->closing))) {
        iterate(loop);
    }
    return 0;
}

void uv_stop(uv_loop_t *loop)
{
    loop->stop_flag = 1;
}

// ---- the system ----

int uv_resident_set_memory(size_t *out)
{
    *out = 1 << 20;
    return 0;
}

int uv_interface_addresses(uv_interface_address_t **addresses, int *count)
{
    *addresses = NULL;
    *count = 0;
    return 0;
}
