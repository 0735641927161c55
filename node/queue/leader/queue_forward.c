// SPDX-License-Identifier: Apache-2.0
// Dead-lettering on the leader: it takes letters from the state's window to the dead-letter exchange.
//
// The strategies differ in the order of two steps. At least once: publish, wait for every confirm, then
// commit that the letter leaves; a failure is retried, and a new leader publishes again what has not left. At
// most once: copy the message, commit that the letter leaves, then publish; a failure is counted.
//
// A letter is routed before either step. If all its targets are down it stays in the queue, where it is safe.
#include "node/base/cluster_time.h"
#include "node/base/log.h"
#include "node/base/minmax.h"
#include "node/base/retry.h"
#include "node/message/annotate.h"
#include "node/queue/leader/queue_forward_parts.h"
#include "node/queue/letter_holdup.h"
#include <stdlib.h>

enum {
    FLIGHTS_MAX = 2 * QUEUE_DEAD_WINDOW,
    FLIGHT_BYTES_MAX = LIMIT_SESSION_BYTES,  // Copied or unconfirmed; one more message may exceed it.
    IDLE_NS =
        2000 * QUEUE_NS_PER_MS,  // The sessions with the targets stay open this long after the last letter.
};
#define WARN_INTERVAL_NS 60000000000ull
static const char *const TARGET_IS_DOWN = "the node of a target is down";

static void set_bytes(struct queue_forwarding *w, struct flight *flight, uint64_t bytes)
{
    budget_set(w->service->config.budget, BUDGET_DEAD_LETTERS, &w->bytes, w->bytes - flight->bytes + bytes);
    flight->bytes = bytes;
}

void queue_flight_free(struct queue_forwarding *w, struct flight *flight)
{
    set_bytes(w, flight, 0);
    map_remove(&w->flights, flight->index);
    buf_deinit(&flight->copy);
    free(flight);
}

struct letter_holdup queue_letter_holdup(struct queue_service *q, uint64_t group)
{
    const struct queue_replica *r = map_get(&q->replicas, group);
    const struct queue_forwarding *w = r ? queue_forwarding_of(r) : NULL;
    uint32_t pos = 0;
    const struct flight *oldest = w ? map_next(&w->flights, &pos, NULL, NULL) : NULL;
    if (!oldest) {
        return (struct letter_holdup){0};
    }
    return (struct letter_holdup){(queue_service_now(q) - oldest->made_at) / QUEUE_NS_PER_MS,
                                  oldest->has_no_route};
}

// ---- outcomes ----

static void put_off(struct queue_forwarding *w, struct flight *flight, enum flight_state state,
                    const char *why)
{
    assert(state == FLIGHT_FAILED || state == FLIGHT_OWED);
    const uint64_t now = queue_service_now(w->service);
    flight->state = state;
    if (w->retry_at == 0) {
        w->retry_at = retry_later(&w->backoff, RETRY_FAILED, now);
    }
    if (now >= w->warn_at) {
        w->warn_at = now + WARN_INTERVAL_NS;
        const bool is_queued = state == FLIGHT_FAILED;
        const uint64_t count =
            is_queued ? queue_fsm_dead_count(queue_replica_state(w->replica)) : map_count(&w->flights);
        log_warning("%s keeps %llu messages that wait to be dead-lettered: %s", w->title.text,
                    (unsigned long long)count, why);
    }
}

// A forwarding that no longer leads reports its losses when it ends.
static void count_lost(struct queue_forwarding *w, const char *why)
{
    const uint64_t now = queue_service_now(w->service);
    w->lost++;
    if (w->role == FORWARDING_LEADS && now >= w->warn_of_loss_at && queue_drop_log_take_line(w->service)) {
        w->warn_of_loss_at = now + WARN_INTERVAL_NS;
        log_warning("%s has lost a dead letter: %s. 'list_queues name dropped' counts all of them",
                    w->title.text, why);
    }
}

static void on_forwarded(void *ctx, uint64_t token, enum queue_forwarded outcome)
{
    struct queue_forwarding *w = ctx;
    struct flight *flight = map_get(&w->flights, token);
    if (!flight) {
        return;  // It is still in the queue, and the next leader sends it again.
    }
    assert(flight->state == FLIGHT_SENT);
    queue_forwarding_wake(w);
    const bool is_awaited = outcome == QUEUE_FORWARD_AWAITED,
               has_failed = is_awaited || outcome == QUEUE_FORWARD_FAILED;
    if (!flight->is_at_least_once && is_awaited && w->service->stop_step < QUEUE_STOP_FINISH) {
        put_off(w, flight, FLIGHT_OWED, TARGET_IS_DOWN);
        return;
    }
    set_bytes(w, flight, 0);
    w->cycles += outcome == QUEUE_FORWARD_CYCLE;
    if (!flight->is_at_least_once) {
        if (has_failed) {
            count_lost(w, "a target has refused it, is down or is gone");
        }
        flight->state = FLIGHT_DONE;
    } else if (has_failed) {
        put_off(w, flight, FLIGHT_FAILED, is_awaited ? TARGET_IS_DOWN : "a target refuses them or is down");
    } else {
        flight->state = FLIGHT_MAY_LEAVE;
    }
}

// ---- starting ----

// A consumer's delivery time was for a retry in this queue, and must not hide the letter in the next one.
static void add_annotations(const struct queue_forwarding *w, struct span entries, struct stored_message *m,
                            struct buf *storage)
{
    if (entries.len == 0) {
        return;
    }
    struct buf kept = {0};
    annotate_put_without_delay(&kept, entries, host_time_ms(w->service->config.host));
    if (kept.len > 0) {
        annotate_message(&m->header, &m->body, buf_span(&kept), w->service->hooks.header_bytes_max, storage);
    }
    buf_deinit(&kept);
}

// Turns the stored message into the one that is published. Its spans then lie in `w` too.
static void record_death(struct queue_forwarding *w, struct queue_death death,
                         const struct queue_settings *settings, struct stored_message *m)
{
    struct message_death record = {
        .reason = (enum message_death_reason)death.reason,
        .queue = buf_span(&w->name),
        .time_s = (uint64_t)cluster_time_date_ms(host_clock(w->service->config.host)) / 1000,
        .delivery_count = death.failed,
        .header_bytes_max = w->service->hooks.header_bytes_max,
        .continues_header = queue_rules_of(settings)->continues_deaths != 0,
        .resets_deliveries = queue_rules_of(settings)->resets_dead_letters != 0,
    };
    w->header.len = w->annotations.len = 0;
    message_record_death(m, &record, &w->header, &w->annotations);
    if (settings->is_classic &&
        death.failed > 0) {  // As in RabbitMQ, only the annotations count these failures.
        struct buf unused = {0};
        record.delivery_count = 0;
        w->header.len = 0;
        message_record_death(m, &record, &w->header, &unused);
        buf_deinit(&unused);
    }
    m->header = buf_span(&w->header);
    m->annotations = buf_span(&w->annotations);
}

// A letter with the exchange and keys that some settings give it. It borrows from those settings.
struct addressed {
    struct stored_message message;
    struct queue_routed routed;
    enum queue_dead_lettering strategy;
};

static struct addressed address(const struct queue_forwarding *w, const struct stored_message *m,
                                const struct queue_settings *settings)
{
    struct addressed a = {.message = *m, .strategy = (enum queue_dead_lettering)settings->dead_lettering};
    if (a.strategy == QUEUE_DEAD_LETTER_NONE) {
        return a;
    }
    a.message.exchange = settings->dead_letter_exchange;
    if (settings->has_dead_letter_key) {
        a.message.routing_keys = &settings->dead_letter_key;
        a.message.routing_keys_count = 1;
        a.message.bcc = NULL;
    }
    const struct queue_hooks *hooks = &w->service->hooks;
    a.routed = hooks->route ? hooks->route(w->forwarder, &a.message) : (struct queue_routed){.targets = 1};
    return a;
}

static void on_barrier(void *ctx)
{
    queue_forwarding_wake(ctx);
}

// The binding that a letter needs may have been made through another node a moment ago. A node that is
// stopping starts only the letters that it would otherwise lose, and those cannot wait.
static bool may_route(struct queue_forwarding *w, const struct flight *flight)
{
    if (flight->barrier == 0 || w->service->stop_step != QUEUE_RUNNING) {
        return true;
    }
    return w->service->hooks.may_route(w->forwarder, flight->barrier, on_barrier);
}

static void start_without_route(struct queue_forwarding *w, struct flight *flight, bool has_cycle)
{
    if (flight->is_at_least_once && w->role == FORWARDING_LEADS) {
        flight->has_no_route = true;
        put_off(w, flight, FLIGHT_FAILED, "they have no route from the dead-letter exchange");
    } else if (has_cycle) {
        w->cycles++;
        flight->state = FLIGHT_MAY_LEAVE;
    } else {
        count_lost(w, "it has no route from the dead-letter exchange");
        flight->state = FLIGHT_MAY_LEAVE;
    }
}

static void start_addressed(struct queue_forwarding *w, struct flight *flight, const struct addressed *a)
{
    flight->is_at_least_once = a->strategy == QUEUE_DEAD_LETTER_AT_LEAST_ONCE;
    flight->has_no_route = false;
    if (a->routed.targets == 0) {
        start_without_route(w, flight, a->routed.has_cycle);
        return;
    }
    if (a->routed.awaited == a->routed.targets) {
        put_off(w, flight, FLIGHT_FAILED, TARGET_IS_DOWN);
        return;
    }
    const struct queue_publish p = queue_publish_of(&a->message);
    const size_t size = queue_enqueue_size(&p);
    set_bytes(w, flight, (uint64_t)size * a->routed.targets);
    if (flight->is_at_least_once) {
        flight->state = FLIGHT_SENT;
        w->service->hooks.forward(w->forwarder, &a->message, flight->index, true);
    } else {
        flight->state = FLIGHT_MAY_LEAVE;
        queue_enqueue_write(buf_extend(&flight->copy, size), size, (struct queue_session_id){0}, 0, 0, &p);
    }
}

// Reads and starts a letter of the window. Returns false if it has to wait for the disk; so do those behind
// it.
static bool start(struct queue_forwarding *w, struct flight *flight, uint32_t position)
{
    assert(flight->state == FLIGHT_NEW);
    const struct queue_fsm *f = queue_replica_state(w->replica);
    const struct queue_dead_letter *letter = &f->extra->window[position];
    struct span payload;
    struct stored_message m;
    const enum rc rc =
        queue_reader_get(&w->reader, w->replica, letter, f->extra->window_count - position, &payload);
    if (rc == RC_PENDING) {
        return false;
    }
    if (rc != RC_OK && rc != RC_NOT_FOUND && w->role == FORWARDING_LEADS) {
        put_off(w, flight, FLIGHT_FAILED, rc_text(rc));
        return true;
    }
    if (rc != RC_OK || queue_stored_message_decode(payload, &w->keys, &m) != RC_OK) {
        log_error("%s: message %llu cannot be read and is not dead-lettered", w->title.text,
                  (unsigned long long)flight->index);
        flight->state = FLIGHT_MAY_LEAVE;
        w->lost++;
        return true;
    }
    struct buf annotated = {0};
    add_annotations(w, queue_fsm_added(f, flight->index), &m, &annotated);
    record_death(w, letter->death, &f->settings, &m);
    const struct queue_settings *at_death = queue_fsm_dead_settings(f, position);
    struct addressed a = address(w, &m, at_death);
    if (a.routed.targets == 0 && a.strategy == QUEUE_DEAD_LETTER_AT_LEAST_ONCE && at_death != &f->settings) {
        a = address(w, &m, &f->settings);  // It has no target to belong to, and the policy may be the repair.
    }
    start_addressed(w, flight, &a);
    buf_deinit(&annotated);
    return true;
}

static void start_window(struct queue_forwarding *w, bool may_start, bool is_retry)
{
    const struct queue_extra *extra = queue_fsm_extra(queue_replica_state(w->replica));
    const struct queue_hooks *hooks = &w->service->hooks;
    bool needs_barrier = hooks->route_barrier != NULL;  // The new flights of a round share one.
    bool is_waiting = false;                            // Later letters must not overtake one that waits.
    uint64_t barrier = 0;
    w->round++;
    for (uint32_t i = 0; i < extra->window_count; i++) {
        const uint64_t index = queue_ref_index(extra->window[i].ref);
        struct flight *flight = map_get(&w->flights, index);
        may_start = may_start && w->bytes < budget_window(w->service->config.budget, BUDGET_DEAD_LETTERS,
                                                          FLIGHT_BYTES_MAX);
        if (!flight && (!may_start || map_count(&w->flights) >= FLIGHTS_MAX)) {
            break;  // Flights are made in the order of the window, so no later letter has one.
        }
        if (!flight && needs_barrier) {
            barrier = hooks->route_barrier(w->forwarder);
            needs_barrier = false;
        }
        if (!flight) {
            flight = mem_zalloc(sizeof(*flight));
            flight->barrier = barrier;
            flight->index = index;
            flight->made_at = queue_service_now(w->service);
            map_put(&w->flights, index, flight);
        }
        flight->seen = w->round;
        if (is_retry && flight->state == FLIGHT_FAILED) {
            flight->state = FLIGHT_NEW;
        }
        if (!may_start || is_waiting || flight->state != FLIGHT_NEW) {
            continue;
        }
        if (may_route(w, flight)) {
            may_start = start(w, flight, i);
        } else {
            is_waiting = true;
        }
    }
    if (may_start) {
        queue_reader_clear(&w->reader);
    }
}

// ---- leaving ----

static void send_copy(struct queue_forwarding *w, struct flight *flight)
{
    assert(flight->state == FLIGHT_LEAVING || flight->state == FLIGHT_OWED);
    struct stored_message m;
    const enum rc rc = queue_stored_message_decode(buf_span(&flight->copy), &w->keys, &m);
    assert(rc == RC_OK);
    flight->state = FLIGHT_SENT;
    w->service->hooks.forward(w->forwarder, &m, flight->index, false);
}

// Goes on with the letters that have left the state.
static void finish_left(struct queue_forwarding *w, bool is_retry)
{
    uint32_t pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        const bool has_left = flight->state == FLIGHT_LEAVING && flight->leaves_at <= w->committed;
        if ((has_left && flight->copy.len > 0) || (is_retry && flight->state == FLIGHT_OWED)) {
            send_copy(w, flight);
        } else if (has_left) {
            flight->state = FLIGHT_DONE;
        }
        if (flight->state == FLIGHT_DONE) {
            queue_flight_free(w, flight);
        }
    }
}

// Makes the letters with these indexes leave. Returns false if that has to be tried again.
static bool leave(struct queue_forwarding *w, struct span indexes, uint64_t *leaves_at)
{
    if (w->role == FORWARDING_ADOPTED) {
        *leaves_at = 0;
        if (queue_fsm_remove_dead(queue_replica_machine(w->replica), indexes) > 0) {
            queue_forwarding_wake(w);
        }
        return true;
    }
    if (indexes.len + w->lost + w->cycles == 0) {
        return false;
    }
    struct buf body = {0};
    buf_u32(&body, (uint32_t)w->lost);
    buf_u32(&body, (uint32_t)w->cycles);
    buf_u32(&body, (uint32_t)(indexes.len / sizeof(uint64_t)));
    buf_span_bytes(&body, indexes);
    const enum rc rc = queue_lead_propose(w->replica, QUEUE_COMMAND_FORWARDED, buf_span(&body), leaves_at);
    buf_deinit(&body);
    if (rc == RC_OK) {
        w->lost = w->cycles = 0;
    }
    return rc == RC_OK;
}

static void start_leaving(struct queue_forwarding *w)
{
    w->command.len = 0;
    uint32_t pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        const bool is_queued = flight->state == FLIGHT_NEW || flight->state == FLIGHT_FAILED ||
                               flight->state == FLIGHT_MAY_LEAVE;
        if (is_queued && flight->seen != w->round) {
            queue_flight_free(w, flight);  // It was purged.
        } else if (flight->state == FLIGHT_MAY_LEAVE) {
            buf_u64(&w->command, flight->index);
        }
    }
    uint64_t leaves_at;
    if (!leave(w, buf_span(&w->command), &leaves_at)) {
        return;
    }
    pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        if (flight->state == FLIGHT_MAY_LEAVE) {
            flight->state = FLIGHT_LEAVING;
            flight->leaves_at = leaves_at;
        }
    }
}

void queue_forward_extend_purge(const struct queue_replica *r, struct buf *command)
{
    const struct queue_forwarding *w = queue_forwarding_of(r);
    const struct queue_extra *extra = queue_fsm_extra(queue_replica_state(r));
    struct buf indexes = {0};
    for (uint32_t i = 0; w && i < extra->window_count; i++) {
        const struct flight *flight = map_get(&w->flights, queue_ref_index(extra->window[i].ref));
        if (flight && flight->has_no_route) {
            buf_u64(&indexes, flight->index);
        }
    }
    if (indexes.len > 0) {
        buf_u32(command, (uint32_t)(indexes.len / sizeof(uint64_t)));
        buf_span_bytes(command, buf_span(&indexes));
        buf_u64(command, extra->dead.count);
    }
    buf_deinit(&indexes);
}

// ---- turns ----

uint64_t queue_forwarding_run(struct queue_forwarding *w, bool may_start, uint64_t now)
{
    // When a target is back, the letters that have waited for it go before those that have died since.
    const bool has_news = w->nodes_changes != w->service->nodes_changes;
    const bool is_retry = w->retry_at != 0 && (now >= w->retry_at || has_news);
    w->nodes_changes = w->service->nodes_changes;
    w->retry_at = is_retry ? 0 : w->retry_at;
    finish_left(w, is_retry);
    if (w->role != FORWARDING_RETIRED) {
        start_window(w, may_start, is_retry);
        start_leaving(w);
    }
    return w->retry_at != 0 ? w->retry_at : UINT64_MAX;
}

void queue_forwarding_wake(struct queue_forwarding *w)
{
    if (w->role == FORWARDING_LEADS) {
        queue_replica_mark(w->replica);
    } else {
        w->wake_at = w->service->retired_at = 0;
        w->service->wants_turn = true;
    }
}

static void on_read(struct queue_reader *reader)
{
    queue_forwarding_wake(container_of(reader, struct queue_forwarding, reader));
}

struct queue_forwarding *queue_forwarding_of(const struct queue_replica *r)
{
    return r->leading && r->leading->duties ? r->leading->duties->forwarding : NULL;
}

struct queue_forwarding *queue_forwarding_create(struct queue_replica *r)
{
    struct queue_service *q = r->service;
    const struct queue_fsm *f = queue_replica_state(r);
    struct queue_forwarding *w = mem_alloc(sizeof(*w));
    *w = (struct queue_forwarding){
        .service = q,
        .replica = r,
        .term = r->term,
        .title = queue_lead_title(r),
        .reader.wake = on_read,
        .counted =
            &q->metrics.counted[f->settings.is_classic][queue_fsm_dead_settings(f, 0)->dead_lettering]};
    struct span vhost, name;
    q->hooks.describe(q->hooks.ctx, r->owner, &vhost, &name);
    buf_span_bytes(&w->vhost, vhost);
    buf_span_bytes(&w->name, name);
    list_init(&w->link);
    map_init_keyed(&w->flights);
    w->forwarder = q->hooks.forwarder_open(q->hooks.ctx, r->owner, on_forwarded, w);
    queue_lead_duties(r)->forwarding = w;
    return w;
}

void queue_forwarding_destroy(struct queue_forwarding *w)
{
    uint32_t pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        queue_flight_free(w, flight);
    }
    queue_reader_clear(&w->reader);
    w->service->hooks.forwarder_close(w->forwarder);
    list_remove(&w->link);
    map_deinit(&w->flights);
    buf_deinit(&w->vhost);
    buf_deinit(&w->name);
    buf_deinit(&w->keys);
    buf_deinit(&w->header);
    buf_deinit(&w->annotations);
    buf_deinit(&w->command);
    free(w);
}

uint64_t queue_forward_turn(struct queue_replica *r, uint64_t now)
{
    const bool has_letters = queue_fsm_dead_count(queue_replica_state(r)) > 0;
    struct queue_forwarding *w = queue_forwarding_of(r);
    if (!w && (!has_letters || !r->service->hooks.forwarder_open)) {
        return UINT64_MAX;
    }
    w = w ? w : queue_forwarding_create(r);
    w->committed = r->applied;
    const uint64_t version = queue_replica_state(r)->settings.metadata_version;
    if (w->settings_version != version && w->retry_at != 0) {
        w->retry_at = 1;  // The new policy may give the letters a route.
    }
    w->settings_version = version;
    const uint64_t run_at = queue_forwarding_run(w, !queue_forward_is_paused(r, now), now);
    const uint64_t wake_at = min_u64(run_at, queue_forward_transfer_turn(r, now));
    if (has_letters || map_count(&w->flights) + w->lost + w->cycles > 0) {
        w->busy_at = now;
        return wake_at;
    }
    w->retry_at = 0;
    retry_reset(&w->backoff);
    if (now < w->busy_at + IDLE_NS) {
        return w->busy_at + IDLE_NS;
    }
    queue_forward_stop(r);
    return UINT64_MAX;
}
