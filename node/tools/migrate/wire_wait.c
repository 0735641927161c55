// SPDX-License-Identifier: Apache-2.0
#include "node/tools/migrate/wire_wait.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include "node/tools/ctl/interrupt.h"
#include "node/tools/ctl/plan_rows.h"
#include "node/tools/migrate/http.h"
#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

enum { HEARTBEAT_BYTES = 8, HEARTBEATS_PER_TIMEOUT = 3 };

static void beat(struct blocking_duty *duty)
{
    struct wire_heartbeat *h = container_of(duty, struct wire_heartbeat, duty);
    const uint64_t now_ms = blocking_now_ms();
    if (now_ms >= h->due_ms && h->socket->fd >= 0 && load_socket_unsent(h->socket) == 0) {
        h->due_ms = now_ms + h->interval_ms;
        buf_span_bytes(&h->socket->out, h->frame);
    }
    load_socket_write(h->socket);
}

void wire_heartbeat_start(struct wire_heartbeat *h, struct load_socket *socket, struct span frame,
                          uint64_t timeout_ms)
{
    assert(frame.len == HEARTBEAT_BYTES);
    wire_heartbeat_stop(h);
    const uint64_t interval_ms = timeout_ms / HEARTBEATS_PER_TIMEOUT;
    *h = (struct wire_heartbeat){{.run = beat}, socket, frame, interval_ms, blocking_now_ms() + interval_ms};
    blocking_add_duty(&h->duty);
}

void wire_heartbeat_stop(struct wire_heartbeat *h)
{
    blocking_remove_duty(&h->duty);
}

struct wire_wait wire_wait_begin(struct load_socket *socket, uint32_t limit_ms)
{
    return (struct wire_wait){socket, limit_ms, blocking_now_ms(), .least_unsent = SIZE_MAX};
}

void wire_wait_note_frame(struct wire_wait *w)
{
    *w = wire_wait_begin(w->socket, w->limit_ms);
}

// The kernel's buffer counts too, since a slow link can take minutes to empty it.
static void note_output(struct wire_wait *w)
{
    int in_kernel = 0;
    ioctl(w->socket->fd, SIOCOUTQ, &in_kernel);
    const size_t unsent = load_socket_unsent(w->socket) + (size_t)in_kernel;
    if (unsent < w->least_unsent) {
        w->least_unsent = unsent;
        w->progress_at_ms = blocking_now_ms();
    }
}

bool wire_wait_step(struct wire_wait *w, size_t partial)
{
    struct load_socket *s = w->socket;
    load_socket_write(s);
    if (s->fd < 0) {
        return true;
    }
    note_output(w);
    if (partial > HEARTBEAT_BYTES && partial != w->partial) {
        w->partial = partial;
        w->progress_at_ms = blocking_now_ms();
    }
    const uint64_t deadline_ms = w->progress_at_ms + blocking_patience_ms(w->limit_ms);
    read_ahead_set_awaited(s);
    const bool is_ready =
        s->ahead_bytes > 0 ||
        blocking_wait(load_socket_poll(s), min_u64(deadline_ms, blocking_now_ms() + BLOCKING_STEP_MS));
    read_ahead_set_awaited(NULL);
    if (!is_ready) {
        return blocking_now_ms() < deadline_ms;
    }
    if (s->fd >= 0) {  // A heartbeat may have found it closed.
        load_socket_read(s);
    }
    return true;
}

bool wire_wait_give_up(struct wire_wait *w, const struct address *a)
{
    json_t *alarms = http_alarms(a), *alarm = json_array_get(alarms, 0);
    const char *why = interrupt_is_pending() ? "interrupted while the broker did not answer"
                                             : "the broker did not answer in time";
    // What the kernel still holds would otherwise arrive when the alarm ends, although it counts as unsent.
    setsockopt(w->socket->fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    if (alarm) {
        load_socket_fail(w->socket, "%s; its node %s has a %s alarm, which blocks publishers", why,
                         escape_name(span_str(text_at(alarm, "node"))).text,
                         escape_name(span_str(text_at(alarm, "resource"))).text);
    } else {
        load_socket_fail(w->socket, "%s", why);
    }
    const bool has_alarm = alarm != NULL;
    json_decref(alarms);
    return has_alarm;
}
