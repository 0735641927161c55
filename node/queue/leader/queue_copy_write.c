// SPDX-License-Identifier: Apache-2.0
// Writing the link's batches to a passive queue (queue_standby_write).
//
// The leader turns a batch into commands, as its log has room. The state machine checks the position of each.
// Ranges of ids become lists of those that the copy has, so a command's work is bounded, and a view that
// changes nothing logs nothing.
#include "node/base/steps.h"
#include "node/queue/leader/queue_copies.h"
#include "node/queue/wire/queue_copy_batch.h"
#include <stdlib.h>

enum {
    WAITING_BYTES_MAX = 64 << 20,  // Of a worker. A further write gets RC_FULL.
    TURN_STEPS = 2 * STEPS_PER_MS,
    STEPS_FOR_COMMAND = 32,
    BYTES_PER_STEP = 16,
};

enum write_state { WRITE_NEW, WRITE_PROPOSING, WRITE_PROPOSED, WRITE_ENDED };

struct copy_write {
    struct list link;  // In its writer, and then in copies->ended_writes.
    enum write_state state;
    struct queue_copy_head_wire head;
    int64_t clock_base_ms;  // As in struct queue_leading, by the time in the head.
    struct buf bytes;
    struct reader records;             // Those that are not proposed yet.
    uint64_t removed_through;          // The last id that is dealt with, of the ranges in the first of them.
    uint64_t first_index, last_index;  // Of its commands so far.
    enum rc rc;
    struct queue_copy_position position;
    queue_copy_write_fn *done;
    void *ctx;
};

// It exists while its queue has writes.
struct copy_writer {
    uint64_t group;  // First: the key.
    struct queue_replica *replica;
    struct list writes;
    struct list due;  // In copies->due_writers while it may have something to propose.
};

static void write_move(struct copy_write *w, enum write_state next)
{
    assert(next > w->state);
    w->state = next;
}

static struct copy_write *first_write(const struct copy_writer *writer)
{
    return list_entry(writer->writes.next, struct copy_write, link);
}

static void writer_wake(struct copy_writer *writer)
{
    struct queue_service *q = writer->replica->service;
    q->wants_turn = true;
    if (list_is_empty(&writer->due)) {
        list_add_tail(&q->copies->due_writers, &writer->due);
    }
}

// Ends the first write, or after an error all of them. That may free the writer.
static void writer_end(struct copy_writer *writer, enum rc rc)
{
    struct queue_service *q = writer->replica->service;
    do {
        struct copy_write *w = first_write(writer);
        write_move(w, WRITE_ENDED);
        w->rc = rc;
        list_remove(&w->link);
        list_add_tail(&q->copies->ended_writes, &w->link);
    } while (rc != RC_OK && !list_is_empty(&writer->writes));
    writer_wake(writer);
    if (list_is_empty(&writer->writes)) {
        list_remove(&writer->due);
        map_remove(&q->copies->writers, writer->group);
        free(writer);
    }
}

// Returns true if the first write has ended.
static bool end_if_applied(struct copy_writer *writer)
{
    struct copy_write *w = first_write(writer);
    if (w->state != WRITE_PROPOSED || w->last_index > writer->replica->applied) {
        return false;
    }
    const struct queue_copy *copy = queue_fsm_extra(queue_replica_state(writer->replica))->copy;
    if (copy) {
        w->position = copy->position;
    }
    writer_end(writer, copy ? RC_OK : RC_CONFLICT);
    return true;
}

// ---- proposing ----

// These return RC_BUSY to be called again in each turn, and RC_PENDING to wait until a command is applied.
static enum rc propose(struct queue_replica *r, struct copy_write *w, struct span payload, bool is_reserved)
{
    uint64_t index;
    if (queue_replica_propose(r, payload, is_reserved, &index) != RC_OK) {
        return RC_BUSY;
    }
    steps_add(STEPS_FOR_COMMAND + payload.len / BYTES_PER_STEP);
    w->first_index = w->first_index != 0 ? w->first_index : index;
    w->last_index = index;
    return RC_OK;
}

static enum rc propose_op(struct queue_replica *r, struct copy_write *w, uint8_t op, struct span body)
{
    const struct queue_session_id position = {.incarnation = queue_copy_digest(&w->head.follows),
                                              .counter = w->head.follows.stored};
    struct buf command = {0};
    queue_command_head(&command, QUEUE_COMMAND_COPY, 0, position, 0, 0);
    buf_u8(&command, op);
    buf_span_bytes(&command, body);
    const enum rc rc = propose(r, w, buf_span(&command), w->head.step == QUEUE_COPY_REMOVE);
    buf_deinit(&command);
    return rc;
}

// A batch's time is behind by as long as it has travelled. Removals may also have waited for other queues.
static void follow_clock(struct queue_replica *r, const struct copy_write *w)
{
    if (w->head.step == QUEUE_COPY_ADD || !queue_fsm_is_copy(queue_replica_state(r)) ||
        w->clock_base_ms > r->leading->clock_base_ms) {
        r->leading->clock_base_ms = w->clock_base_ms;
    }
}

// Only additions that continue the writes before them do not wait for those.
static enum rc begin(struct copy_writer *writer, struct copy_write *w)
{
    struct queue_replica *r = writer->replica;
    const struct queue_fsm *f = queue_replica_state(r);
    const struct copy_write *first = first_write(writer);
    if (queue_replica_wants_settings(r)) {
        return RC_PENDING;
    }
    if (w == first && !queue_passive_is_at(f, &w->head.follows)) {
        return RC_CONFLICT;
    }
    if (w != first && (w->head.step != QUEUE_COPY_ADD || queue_fsm_role(f) != QUEUE_COPY ||
                       w->head.follows.source != first->head.follows.source)) {
        return RC_PENDING;
    }
    follow_clock(r, w);
    const struct queue_copy_begin_wire body = {.source = w->head.follows.source,
                                               .damaged = w->head.follows.damaged,
                                               .clock_offset_ms = queue_clock_now(r) -
                                                                  host_time_ms(r->service->config.host)};
    TRY(propose_op(r, w, QUEUE_COPY_OP_BEGIN, span_of(&body, sizeof(body))));
    write_move(w, WRITE_PROPOSING);
    return RC_OK;
}

// Appends the ids in the ranges that the map has above `after`. Returns the last one if more may follow, or
// 0.
static uint64_t find_ids(const struct queue_id_map *map, struct span ranges, uint64_t after, struct buf *ids)
{
    struct queue_id_cursor cursor = {0};
    struct reader r = reader_of(ranges);
    for (struct queue_id_range range = {0}; queue_id_range_next(&r, &range);) {
        steps_add(1);
        uint64_t id = queue_id_map_seek(map, &cursor, max_u64(range.first, after + 1));
        for (; id <= range.last; id = queue_id_map_seek(map, &cursor, id + 1)) {
            buf_u64(ids, id);
            if (ids->len == QUEUE_COPY_ITEMS_MAX * sizeof(id)) {
                return id;
            }
        }
    }
    return 0;
}

static enum rc propose_removal(struct queue_replica *r, struct copy_write *w, struct span ranges)
{
    const struct queue_copy *copy = queue_fsm_extra(queue_replica_state(r))->copy;
    struct buf ids = {0};
    const uint64_t through = copy ? find_ids(&copy->map, ranges, w->removed_through, &ids) : 0;
    const enum rc rc = ids.len > 0 ? propose_op(r, w, QUEUE_COPY_OP_REMOVE, buf_span(&ids)) : RC_OK;
    buf_deinit(&ids);
    if (rc == RC_OK) {
        w->removed_through = through;
    }
    return rc;
}

static enum rc propose_if_lacking(struct queue_replica *r, struct copy_write *w, struct span expected)
{
    const struct queue_copy *copy = queue_fsm_extra(queue_replica_state(r))->copy;
    struct queue_id_cursor cursor = {0};
    struct reader ranges = reader_of(expected);
    for (struct queue_id_range range = {0}; copy && queue_id_range_next(&ranges, &range);) {
        if (queue_id_map_seek(&copy->map, &cursor, range.first) != range.first) {
            return propose_op(r, w, QUEUE_COPY_OP_LACKING, span_str(""));
        }
    }
    return RC_OK;
}

static enum rc propose_record(struct queue_replica *r, struct copy_write *w)
{
    // A command of removals may take milliseconds to apply, so only a few are committed together.
    enum { REMOVALS_AHEAD_MAX = 4 };
    if (w->head.step == QUEUE_COPY_REMOVE && w->last_index >= r->applied + REMOVALS_AHEAD_MAX) {
        return RC_PENDING;
    }
    struct reader rest = w->records;
    const uint8_t type = reader_u8(&rest);
    const struct span body = reader_str32(&rest);
    if (type == QUEUE_COPY_RECORD_MESSAGE) {
        TRY(propose(r, w, body, false));
    } else if (type == QUEUE_COPY_RECORD_GONE) {
        TRY(propose_removal(r, w, body));
    } else if (type == QUEUE_COPY_RECORD_EXPECTED) {
        TRY(propose_if_lacking(r, w, body));
    } else {
        TRY(propose_op(r, w, type, body));
    }
    if (w->removed_through == 0) {
        w->records = rest;
    }
    return RC_OK;
}

static enum rc propose_all(struct copy_writer *writer, uint64_t steps_end)
{
    list_each(item, &writer->writes)
    {
        struct copy_write *w = list_entry(item, struct copy_write, link);
        if (w->state == WRITE_NEW) {
            TRY(begin(writer, w));
        }
        while (reader_left(&w->records) > 0) {
            TRY(steps_taken < steps_end ? propose_record(writer->replica, w) : RC_BUSY);
        }
        if (w->state == WRITE_PROPOSING) {
            write_move(w, WRITE_PROPOSED);
        }
    }
    return RC_OK;
}

// ---- the service's calls ----

static void answer(struct queue_copies *c, struct copy_write *w)
{
    c->write_bytes -= w->bytes.len + sizeof(*w);
    buf_deinit(&w->bytes);
    w->done(w->ctx, w->rc, w->rc == RC_OK ? &w->position : NULL);
    free(w);
}

void queue_copy_writes_turn(struct queue_service *q)
{
    struct queue_copies *c = q->copies;
    const uint64_t steps_end = steps_taken + TURN_STEPS, proposed = q->metrics.commands_proposed;
    struct list without_room;
    list_init(&without_room);
    while (steps_taken < steps_end && !list_is_empty(&c->due_writers)) {
        struct copy_writer *writer = list_entry(list_pop(&c->due_writers), struct copy_writer, due);
        const enum rc rc = propose_all(writer, steps_end);
        if (rc == RC_CONFLICT) {
            writer_end(writer, rc);
        } else if (!end_if_applied(writer) && rc == RC_BUSY) {
            list_add_tail(&without_room, &writer->due);  // Whatever makes room brings the next turn.
        }
    }
    list_splice(&c->due_writers, &without_room);
    q->wants_turn |= q->metrics.commands_proposed != proposed;
    q->is_unfinished |= steps_taken >= steps_end;
    for (struct list *item; (item = list_pop(&c->ended_writes)) != NULL;) {
        answer(c, list_entry(item, struct copy_write, link));
    }
}

void queue_copy_writes_applied(struct queue_replica *r, bool is_refused)
{
    struct copy_writer *writer = map_get(&r->service->copies->writers, r->group);
    if (!writer) {
        return;
    }
    const struct copy_write *w = first_write(writer);
    if (is_refused && w->state != WRITE_NEW && r->applied >= w->first_index) {
        writer_end(writer, RC_CONFLICT);
    } else if (!end_if_applied(writer)) {
        writer_wake(writer);
    }
}

void queue_copy_writes_forget(struct queue_replica *r)
{
    struct copy_writer *writer = map_get(&r->service->copies->writers, r->group);
    if (writer) {
        writer_end(writer, RC_NOT_LEADER);
    }
}

static struct copy_writer *writer_of(struct queue_replica *r)
{
    struct copy_writer *writer = map_get(&r->service->copies->writers, r->group);
    if (!writer) {
        writer = mem_alloc(sizeof(*writer));
        *writer = (struct copy_writer){.group = r->group, .replica = r};
        list_init(&writer->writes);
        list_init(&writer->due);
        map_put(&r->service->copies->writers, r->group, writer);
    }
    return writer;
}

enum rc queue_standby_write(struct queue_service *q, const struct queue_target *t, enum queue_copy_step step,
                            struct span batch, queue_copy_write_fn *done, void *ctx)
{
    struct queue_replica *r = map_get(&q->replicas, t->group);
    if (!r || !queue_replica_serves(r)) {
        return RC_NOT_LEADER;
    }
    if (queue_copies_of(q)->write_bytes >= WAITING_BYTES_MAX) {
        return RC_FULL;
    }
    struct queue_copy_head_wire head;
    TRY(queue_copy_batch_check(batch, step, &head));
    host_forget_time(q->config.host);
    struct copy_write *w = mem_alloc(sizeof(*w));
    *w = (struct copy_write){.head = head,
                             .clock_base_ms = head.now_ms - (int64_t)(queue_service_now(q) / QUEUE_NS_PER_MS),
                             .done = done,
                             .ctx = ctx};
    buf_span_bytes(&w->bytes, batch);
    w->records = reader_of(buf_span(&w->bytes));
    reader_take(&w->records, sizeof(head));
    q->copies->write_bytes += w->bytes.len + sizeof(*w);
    struct copy_writer *writer = writer_of(r);
    list_add_tail(&writer->writes, &w->link);
    writer_wake(writer);
    return RC_OK;
}
