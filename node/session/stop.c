// SPDX-License-Identifier: Apache-2.0
// The first step of a planned stop (stop.h): closing a session behind the input that has been read.
#include "node/session/stop.h"
#include "node/base/minmax.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include "node/broker/vhost_state.h"
#include "node/broker/vhosts.h"
#include "node/queue/queue_held_end.h"
#include "node/session/admission.h"
#include "node/session/publisher_parts.h"
#include <stdlib.h>

// A session that is closed at a later turn. It may end by itself before that.
struct stopping {
    struct list link;  // stops.sessions
    uint64_t session_id;
    uint64_t until_ns;
    char reason[];
};

// The frames behind a message that waits for a stopped queue must not be handled without it.
static bool has_input(const struct session *session)
{
    return session->input && !session->is_halted && !session->awaited_queue &&
           session->input->is_waiting(session->connection);
}

static void note_change(const struct session *session)
{
    if (session->input) {
        session->input->changed(session->connection);
    }
}

static void close_later(struct session *session, const char *reason)
{
    struct session_service *s = session->service;
    const size_t reason_bytes = strlen(reason) + 1;
    struct stopping *entry = mem_alloc(sizeof(*entry) + reason_bytes);
    entry->session_id = session->id;
    entry->until_ns = clock_mono_ns(s->config.clock) + STOP_INPUT_MS * NS_PER_MS;
    memcpy(entry->reason, reason, reason_bytes);
    list_add_tail(&s->stops.sessions, &entry->link);
    s->stops.check_at = 0;
    note_change(session);
}

void session_stop(struct session *session, enum session_stop cause, const char *reason)
{
    assert(cause != SESSION_NOT_STOPPED);
    if (session->stop != SESSION_NOT_STOPPED || session->is_closing) {
        return;
    }
    session->stop = cause;
    const bool was_waiting = session->admission && admission_note_stop(session->admission);
    if (was_waiting || has_input(session)) {
        close_later(session, reason);
    } else {
        session_close(session, reason);
    }
}

static void stop_with_node(void *reason, struct session *session)
{
    session_stop(session, SESSION_STOPS_WITH_NODE, reason);
}

uint32_t session_stop_all(struct session_service *s, const char *reason)
{
    const uint32_t count = session_count(s);
    session_each(s, stop_with_node, (void *)reason);
    return count;
}

void session_service_set_leaving(struct session_service *s, bool is_leaving)
{
    s->stops.is_leaving = is_leaving;
}

bool session_is_leaving(const struct session *session)
{
    return session->input && (session->stop != SESSION_NOT_STOPPED || session->service->stops.is_leaving);
}

enum queue_end session_end_cause(const struct session *session, enum queue_end cause)
{
    // A client that gives up while it waits for a stopped queue does so because of that stop too.
    const bool is_stopped = session && (session->stop != SESSION_NOT_STOPPED || session->has_awaited_queue);
    return is_stopped && cause == QUEUE_END_DISCONNECTED ? QUEUE_END_PLANNED_STOP : cause;
}

// ---- a vhost that hands over ----
// Its clients' deliveries go back only once the queues are frozen, where that drops and deletes nothing.

struct handover {
    struct list link;  // stops.handovers
    uint64_t token;
    struct span vhost;  // Lies behind this struct.
};

static bool is_handing_over(struct session_service *s, struct span vhost)
{
    return broker_vhost_is_handing_over(broker_vhost_find(s->config.broker, vhost));
}

static const struct handover *handover_of(const struct session *session)
{
    struct stops *all = &session->service->stops;
    list_each(item, &all->handovers)
    {
        const struct handover *h = list_entry(item, struct handover, link);
        if (span_equal(h->vhost, session->vhost_name)) {
            return h;
        }
    }
    struct handover *h = mem_alloc(sizeof(*h) + session->vhost_name.len);
    *h = (struct handover){.token = session->id, .vhost = span_of(h + 1, session->vhost_name.len)};
    memcpy(h + 1, session->vhost_name.ptr, session->vhost_name.len);
    list_add_tail(&all->handovers, &h->link);
    return h;
}

void stop_hold_end(const struct session *session, struct queue_session *queue)
{
    if (session->stop == SESSION_STOPS_WITH_VHOST && is_handing_over(session->service, session->vhost_name)) {
        queue_session_hold_end(queue, handover_of(session)->token);
    }
}

void stops_check_handovers(struct session_service *s)
{
    list_each(item, &s->stops.handovers)
    {
        struct handover *h = list_entry(item, struct handover, link);
        if (!is_handing_over(s, h->vhost)) {
            queue_service_release_ends(s->config.queues, h->token);
            list_remove(&h->link);
            free(h);
        }
    }
}

// ---- the turn ----

void stops_init(struct stops *all, uint64_t now_ns)
{
    *all = (struct stops){.started_at = now_ns};
    list_init(&all->sessions);
    list_init(&all->handovers);
    list_init(&all->publishers);
    list_init(&all->waits);
    map_init_u64(&all->marks);
    map_init_u64(&all->connected);
    map_init_u64(&all->ended_unheard);
}

void stops_deinit(struct stops *all)
{
    for (struct list *item; (item = list_pop(&all->sessions));) {
        free(list_entry(item, struct stopping, link));
    }
    for (struct list *item; (item = list_pop(&all->handovers));) {
        free(list_entry(item, struct handover, link));
    }
    unstored_deinit(all);
    map_deinit(&all->connected);
    map_deinit(&all->ended_unheard);
}

uint64_t stops_next(const struct stops *all)
{
    return min_u64(list_is_empty(&all->sessions) ? UINT64_MAX : all->check_at, unstored_next(all));
}

void stops_turn(struct session_service *s, uint64_t now_ns)
{
    if (now_ns < stops_next(&s->stops)) {
        return;
    }
    unstored_turn(&s->stops, now_ns);
    s->stops.check_at = now_ns + retry_shortest_ns(RETRY_POLL);
    list_each(item, &s->stops.sessions)
    {
        struct stopping *entry = list_entry(item, struct stopping, link);
        struct session *session = map_get(&s->by_id, entry->session_id);
        if (session && !session->is_closing && has_input(session) && now_ns < entry->until_ns) {
            continue;
        }
        if (session) {
            session_close(session, entry->reason);
        }
        list_remove(&entry->link);
        free(entry);
    }
}
