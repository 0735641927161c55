// SPDX-License-Identifier: Apache-2.0
// Dead-lettering on the leader: it takes letters from the state's window to the dead-letter exchange.
//
// The strategies differ in the order of two steps. At least once: publish, wait for every confirm, then
// commit that the letter leaves; a failure is retried, and a new leader publishes again what has not left. At
// most once: copy the message, commit that the letter leaves, then publish; a failure is counted.
#include "node/base/log.h"
#include "node/queue/remote/queue_leader.h"
#include "node/queue/remote/queue_reader.h"
#include <stdlib.h>

enum {
    FLIGHTS_MAX = 2 * QUEUE_DEAD_WINDOW,
    FLIGHT_BYTES_MAX = LIMIT_SESSION_BYTES,  // Copied or unconfirmed; one more message may exceed it.
    RETRY_MIN_NS = 100 * QUEUE_NS_PER_MS,
    RETRY_MAX_NS = 2000 * QUEUE_NS_PER_MS,
    IDLE_NS =
        2000 * QUEUE_NS_PER_MS,  // The sessions with the targets stay open this long after the last letter.
};
#define WARN_INTERVAL_NS 60000000000ull

enum flight_state {
    FLIGHT_NEW,        // To be read.
    FLIGHT_SENT,       // Waits for its outcome.
    FLIGHT_FAILED,     // Waits for the next retry.
    FLIGHT_MAY_LEAVE,  // Confirmed, or copied.
    FLIGHT_LEAVING,    // Waits until `leaves_at` is applied.
    FLIGHT_DONE,
};

// One dead letter that the leader is working on.
struct flight {
    uint64_t index;  // Of its log entry. It is the key, and the token for the forwarder.
    enum flight_state state;
    bool is_at_least_once;
    uint64_t bytes;      // Its share of queue_forwarding.bytes.
    uint64_t leaves_at;  // The index of the command that removes the letter.
    uint64_t seen;       // The last round that found it in the window.
    struct buf copy;     // At most once: the new message, encoded as an enqueue.
};

struct queue_forwarding {
    struct queue_service *service;
    struct queue_replica *replica;  // NULL once it has stopped leading.
    struct list stopped;            // In service->stopped_forwardings from then on.
    void *forwarder;
    struct map flights;  // By index, in the order of the window.
    struct queue_reader reader;
    uint64_t bytes, round;
    uint32_t lost, cycles;  // Not yet proposed.
    uint64_t retry_at;      // 0: nothing has failed.
    uint64_t retry_ns, warn_at, busy_at;
    struct buf keys, header, annotations, command;  // Scratch.
};

static void set_bytes(struct queue_forwarding *w, struct flight *flight, uint64_t bytes)
{
    w->bytes = w->bytes - flight->bytes + bytes;
    flight->bytes = bytes;
}

static void flight_free(struct queue_forwarding *w, struct flight *flight)
{
    set_bytes(w, flight, 0);
    map_remove(&w->flights, flight->index);
    buf_deinit(&flight->copy);
    free(flight);
}

static void fail(struct queue_forwarding *w, struct flight *flight, const char *why)
{
    const uint64_t now = queue_service_now(w->service);
    flight->state = FLIGHT_FAILED;
    if (w->retry_at == 0) {
        w->retry_ns = w->retry_ns == 0 ? RETRY_MIN_NS : 2 * w->retry_ns;
        w->retry_ns = w->retry_ns < RETRY_MAX_NS ? w->retry_ns : RETRY_MAX_NS;
        w->retry_at = now + w->retry_ns;
    }
    if (now >= w->warn_at) {
        w->warn_at = now + WARN_INTERVAL_NS;
        log_warning("%s keeps %llu messages that wait to be dead-lettered: %s",
                    queue_lead_title(w->replica).text,
                    (unsigned long long)queue_fsm_dead_count(queue_replica_state(w->replica)), why);
    }
}

static void on_forwarded(void *ctx, uint64_t token, enum queue_forwarded outcome)
{
    struct queue_forwarding *w = ctx;
    struct flight *flight = map_get(&w->flights, token);
    if (!w->replica) {
        return;
    }
    assert(flight && flight->state == FLIGHT_SENT);
    set_bytes(w, flight, 0);
    w->cycles += outcome == QUEUE_FORWARD_CYCLE;
    if (!flight->is_at_least_once) {
        w->lost += outcome == QUEUE_FORWARD_FAILED;
        flight->state = FLIGHT_DONE;
    } else if (outcome == QUEUE_FORWARD_FAILED) {
        fail(w, flight, "they have no route from the dead-letter exchange, or a target refuses them");
    } else {
        flight->state = FLIGHT_MAY_LEAVE;
    }
    queue_replica_mark(w->replica);
}

// Turns the stored message into the one that is published. Its spans then lie in `w` and in the settings too.
static void rewrite(struct queue_forwarding *w, struct queue_death death, struct stored_message *m)
{
    const struct queue_replica *r = w->replica;
    const struct queue_hooks *hooks = &w->service->hooks;
    const struct queue_settings *settings = &r->fsm->settings;
    struct message_death record = {
        .reason = (enum message_death_reason)death.reason,
        .time_s = (uint64_t)host_wall_ms(w->service->config.host) / 1000,
        .acquired_count = death.acquired,
        .delivery_count = death.failed,
        .header_bytes_max = hooks->header_bytes_max,
    };
    struct span vhost;
    hooks->describe(hooks->ctx, r->owner, &vhost, &record.queue);
    w->header.len = w->annotations.len = 0;
    message_record_death(m, &record, &w->header, &w->annotations);
    m->header = buf_span(&w->header);
    m->annotations = buf_span(&w->annotations);
    m->exchange = settings->dead_letter_exchange;
    if (settings->has_dead_letter_key) {
        m->routing_keys = &settings->dead_letter_key;
        m->routing_keys_count = 1;
        m->bcc = NULL;
    }
}

static void keep_copy(struct flight *flight, const struct stored_message *m)
{
    const struct queue_publish p = queue_publish_of(m);
    const size_t size = queue_enqueue_size(&p);
    queue_enqueue_write(buf_extend(&flight->copy, size), size, (struct queue_session_id){0}, 0, 0, &p);
}

static void send_copy(struct queue_forwarding *w, struct flight *flight)
{
    struct stored_message m;
    const enum rc rc = queue_stored_message_decode(buf_span(&flight->copy), &w->keys, &m);
    assert(rc == RC_OK);
    flight->state = FLIGHT_SENT;
    w->service->hooks.forward(w->forwarder, &m, flight->index, false);
    buf_deinit(&flight->copy);
}

// Reads and starts letters[0]. Returns false if it has to wait for the disk; so do the letters behind it.
static bool start(struct queue_forwarding *w, struct flight *flight, const struct queue_dead_letter *letters,
                  uint32_t count)
{
    struct queue_replica *r = w->replica;
    struct span payload;
    struct stored_message m;
    const enum rc rc = queue_reader_get(&w->reader, r, letters, count, &payload);
    if (rc == RC_PENDING) {
        return false;
    }
    if (rc != RC_OK && rc != RC_NOT_FOUND) {
        fail(w, flight, rc_text(rc));
        return true;
    }
    flight->state = FLIGHT_MAY_LEAVE;
    if (rc != RC_OK || queue_stored_message_decode(payload, &w->keys, &m) != RC_OK) {
        log_error("%s: message %llu cannot be read and is not dead-lettered", queue_lead_title(r).text,
                  (unsigned long long)flight->index);
        w->lost++;
        return true;
    }
    rewrite(w, letters[0].death, &m);
    set_bytes(w, flight, m.header.len + m.body.len);
    flight->is_at_least_once = r->fsm->settings.dead_lettering == QUEUE_DEAD_LETTER_AT_LEAST_ONCE;
    if (flight->is_at_least_once) {
        flight->state = FLIGHT_SENT;
        w->service->hooks.forward(w->forwarder, &m, flight->index, true);
    } else {
        keep_copy(flight, &m);
    }
    return true;
}

static void start_window(struct queue_forwarding *w, const struct queue_extra *extra, uint64_t now)
{
    const bool is_retry = w->retry_at != 0 && now >= w->retry_at;
    w->retry_at = is_retry ? 0 : w->retry_at;
    w->round++;
    bool may_start = true;
    for (uint32_t i = 0; i < extra->window_count; i++) {
        const uint64_t index = queue_ref_index(extra->window[i].ref);
        struct flight *flight = map_get(&w->flights, index);
        may_start = may_start && w->bytes < FLIGHT_BYTES_MAX;
        if (!flight && (!may_start || map_count(&w->flights) >= FLIGHTS_MAX)) {
            break;  // Flights are made in the order of the window, so no later letter has one.
        }
        if (!flight) {
            flight = mem_zalloc(sizeof(*flight));
            flight->index = index;
            map_put(&w->flights, index, flight);
        }
        flight->seen = w->round;
        if (is_retry && flight->state == FLIGHT_FAILED) {
            flight->state = FLIGHT_NEW;
        }
        if (may_start && flight->state == FLIGHT_NEW) {
            may_start = start(w, flight, &extra->window[i], extra->window_count - i);
        }
    }
    if (may_start) {
        queue_reader_clear(&w->reader);
    }
}

// Goes on with the letters that have left the state, by this leader's command or by a purge.
static void finish_left(struct queue_forwarding *w)
{
    uint32_t pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        const bool has_left = flight->state == FLIGHT_LEAVING && flight->leaves_at <= w->replica->applied;
        if (has_left && flight->copy.len > 0) {
            send_copy(w, flight);
        } else if (has_left) {
            flight->state = FLIGHT_DONE;
        }
        if (flight->state == FLIGHT_DONE) {
            flight_free(w, flight);
        }
    }
}

static void propose_leaving(struct queue_forwarding *w)
{
    struct buf *body = &w->command;
    body->len = 0;
    buf_u32(body, w->lost);
    buf_u32(body, w->cycles);
    const size_t count_at = body->len;
    buf_u32(body, 0);
    uint32_t pos = 0, count = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        if (flight->seen != w->round && flight->state != FLIGHT_SENT && flight->state != FLIGHT_LEAVING) {
            flight_free(w, flight);  // It was purged.
        } else if (flight->state == FLIGHT_MAY_LEAVE) {
            buf_u64(body, flight->index);
            count++;
        }
    }
    buf_patch_u32(body, count_at, count);
    uint64_t index;
    if (count + w->lost + w->cycles == 0 ||
        queue_lead_propose(w->replica, QUEUE_COMMAND_FORWARDED, buf_span(body), &index) != RC_OK) {
        return;
    }
    w->lost = w->cycles = 0;
    pos = 0;
    for (struct flight *flight; count > 0 && (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        if (flight->state == FLIGHT_MAY_LEAVE) {
            flight->state = FLIGHT_LEAVING;
            flight->leaves_at = index;
        }
    }
}

static struct queue_forwarding *forwarding_create(struct queue_replica *r)
{
    const struct queue_hooks *hooks = &r->service->hooks;
    struct queue_forwarding *w = mem_zalloc(sizeof(*w));
    w->service = r->service;
    w->replica = r;
    map_init_keyed(&w->flights);
    w->forwarder = hooks->forwarder_open(hooks->ctx, r->owner, on_forwarded, w);
    return w;
}

uint64_t queue_forward_turn(struct queue_replica *r, uint64_t now)
{
    const struct queue_extra *extra = queue_fsm_extra(queue_replica_state(r));
    struct queue_forwarding *w = r->leading->duties ? r->leading->duties->forwarding : NULL;
    if (!w) {
        if (extra->window_count == 0 || !r->service->hooks.forwarder_open) {
            return UINT64_MAX;
        }
        w = queue_lead_duties(r)->forwarding = forwarding_create(r);
    }
    finish_left(w);
    start_window(w, extra, now);
    propose_leaving(w);
    if (map_count(&w->flights) + w->lost + w->cycles > 0) {
        w->busy_at = now;
        return w->retry_at != 0 ? w->retry_at : UINT64_MAX;
    }
    w->retry_at = w->retry_ns = 0;
    if (now < w->busy_at + IDLE_NS) {
        return w->busy_at + IDLE_NS;
    }
    queue_forward_stop(r, false);
    return UINT64_MAX;
}

// The hooks must not run here, inside whatever has ended the lead. queue_forward_finish does the rest.
void queue_forward_stop(struct queue_replica *r, bool is_deleted)
{
    struct queue_forwarding *w = r->leading->duties ? r->leading->duties->forwarding : NULL;
    if (!w) {
        return;
    }
    r->leading->duties->forwarding = NULL;
    w->replica = NULL;
    queue_reader_clear(&w->reader);
    // A copy may be sent only if no other leader can send the letter too.
    uint32_t pos = 0;
    for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
        if (!is_deleted && (flight->state != FLIGHT_LEAVING || flight->leaves_at > r->applied)) {
            buf_deinit(&flight->copy);
        }
    }
    list_add_tail(&r->service->stopped_forwardings, &w->stopped);
    r->service->wants_turn = true;
}

void queue_forward_finish(struct queue_service *q)
{
    for (struct list *item; (item = list_pop(&q->stopped_forwardings)) != NULL;) {
        struct queue_forwarding *w = list_entry(item, struct queue_forwarding, stopped);
        uint32_t pos = 0;
        for (struct flight *flight; (flight = map_next(&w->flights, &pos, NULL, NULL)) != NULL;) {
            if (flight->copy.len > 0) {
                send_copy(w, flight);
            }
            flight_free(w, flight);
        }
        q->hooks.forwarder_close(w->forwarder);
        map_deinit(&w->flights);
        buf_deinit(&w->keys);
        buf_deinit(&w->header);
        buf_deinit(&w->annotations);
        buf_deinit(&w->command);
        free(w);
    }
}
