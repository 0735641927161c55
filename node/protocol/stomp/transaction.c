// SPDX-License-Identifier: Apache-2.0
// BEGIN, COMMIT and ABORT. A transaction keeps its frames as they came. The commit handles the SENDs first,
// and the ACKs and NACKs only when those are confirmed, so a job stays in its queue if its result is refused.
#include "node/base/escape.h"
#include "node/base/reader.h"
#include "node/protocol/stomp/client.h"
#include <stdlib.h>

enum { TRANSACTION_OVERHEAD_BYTES = 512 };  // The struct, the id and the place in the map.

enum transaction_state {
    TRANSACTION_OPEN,
    TRANSACTION_SENDING,
    TRANSACTION_CONFIRMING,
    TRANSACTION_SETTLING,
    TRANSACTION_APPLYING,  // It waits for the queues to apply its ACKs and NACKs.
};

struct stomp_transaction {
    enum transaction_state state;
    struct buf sends, settles;  // Each frame has its length in front.
    struct span rest;           // The frames of the present state that the commit has not handled.
    uint64_t charged;
    uint64_t sends_count;
};

// A transaction goes through the states in their order, and may be dropped in any.
static void move(struct stomp_client *c, struct stomp_transaction *t, enum transaction_state next)
{
    assert(next == t->state + 1);
    assert(c->committing == t);
    assert(t->rest.len == 0);
    assert(next != TRANSACTION_SETTLING || t->settles.len == 0 ||
           c->receipts.confirmed == c->receipts.published);
    t->state = next;
    if (next == TRANSACTION_SENDING || next == TRANSACTION_SETTLING) {
        t->rest = buf_span(next == TRANSACTION_SENDING ? &t->sends : &t->settles);
    }
}

static void charge(struct stomp_client *c, struct stomp_transaction *t)
{
    const uint64_t bytes = TRANSACTION_OVERHEAD_BYTES + t->sends.cap + t->settles.cap;
    c->uncommitted_bytes += bytes - t->charged;
    budget_set(c->service->shared->budget, BUDGET_TRANSACTIONS, &t->charged, bytes);
}

// One connection may take the whole share. Waiting would not help, because only a commit frees the memory.
static bool has_room(struct stomp_client *c, size_t bytes)
{
    const uint64_t share = c->service->shared->budget->accounts[BUDGET_TRANSACTIONS].limit;
    const uint64_t wanted = c->uncommitted_bytes + bytes;
    if (wanted > share || !connection_may_hold_uncommitted(&c->conn, c->uncommitted_bytes, wanted)) {
        stomp_fail(c, "resource_error", "the node has no memory left for uncommitted transactions");
    }
    return stomp_is_open(c);
}

static void transaction_free(struct stomp_client *c, struct stomp_transaction *t)
{
    c->uncommitted_bytes -= t->charged;
    budget_release(c->service->shared->budget, BUDGET_TRANSACTIONS, t->charged);
    buf_deinit(&t->sends);
    buf_deinit(&t->settles);
    free(t);
}

static bool read_id(struct stomp_client *c, const struct stomp_frame *f, struct span *id)
{
    *id = stomp_header(f, "transaction");
    if (!id->ptr) {
        stomp_fail(c, "Missing transaction", "\"%.*s\" must include a 'transaction' header\n",
                   SPAN_TEXT(f->command));
    } else if (id->len > STOMP_ID_MAX) {
        stomp_fail(c, "Missing transaction", "'transaction' may have at most %d bytes", STOMP_ID_MAX);
    }
    return stomp_is_open(c);
}

static struct stomp_transaction *find(struct stomp_client *c, const struct stomp_frame *f, struct span *id)
{
    struct stomp_transaction *t = read_id(c, f, id) ? map_get_bytes(&c->transactions, *id) : NULL;
    if (!t) {
        stomp_fail(c, "Bad transaction", "Invalid transaction identifier: \"%s\"\n", escape_name(*id).text);
    }
    return t;
}

bool stomp_begin(struct stomp_client *c, const struct stomp_frame *f)
{
    struct span id;
    if (read_id(c, f, &id) && map_get_bytes(&c->transactions, id)) {
        stomp_fail(c, "Bad transaction", "the transaction '%s' has begun already", escape_name(id).text);
    } else if (has_room(c, TRANSACTION_OVERHEAD_BYTES)) {
        struct stomp_transaction *t = mem_zalloc(sizeof(*t));
        map_put_bytes(&c->transactions, id, t);
        charge(c, t);
    }
    return true;
}

void stomp_transaction_add(struct stomp_client *c, const struct stomp_frame *f, struct span bytes)
{
    struct span id;
    struct stomp_transaction *t = find(c, f, &id);
    if (!t) {
        return;
    }
    assert(t->state == TRANSACTION_OPEN);
    struct buf *frames = stomp_is_word(f->command, "SEND") ? &t->sends : &t->settles;
    if (frames->len + sizeof(uint32_t) + bytes.len <= frames->cap || has_room(c, bytes.len)) {
        buf_str32(frames, bytes);
        t->sends_count += frames == &t->sends;
        charge(c, t);
    }
}

bool stomp_commit(struct stomp_client *c, const struct stomp_frame *f)
{
    struct span id;
    const struct stomp_transaction *t = find(c, f, &id);
    if (t && t->sends.len > 0 && admission_refuses(c->session.admission)) {
        admission_count_refused(c->session.admission, t->sends_count);
        stomp_fail(c, "Message refused", "%s", admission_status_of(c->session.admission).reason);
    } else if (t) {
        c->committing = map_remove_bytes(&c->transactions, id);
        move(c, c->committing, TRANSACTION_SENDING);
    }
    return true;
}

bool stomp_roll_back(struct stomp_client *c, const struct stomp_frame *f)
{
    struct span id;
    if (find(c, f, &id)) {
        transaction_free(c, map_remove_bytes(&c->transactions, id));
    }
    return true;
}

bool stomp_commit_peek(struct stomp_client *c, struct span *frame)
{
    struct stomp_transaction *t = c->committing;
    if (t->state == TRANSACTION_SENDING && t->rest.len == 0) {
        move(c, t, TRANSACTION_CONFIRMING);
    }
    if (t->state == TRANSACTION_CONFIRMING) {
        if (t->settles.len > 0 && c->receipts.confirmed < c->receipts.published) {
            return false;
        }
        move(c, t, TRANSACTION_SETTLING);
    }
    if (t->state == TRANSACTION_SETTLING && t->rest.len == 0 && t->settles.len > 0) {
        move(c, t, TRANSACTION_APPLYING);
        stomp_subscriptions_await_settles(c);
    }
    struct reader r = reader_of(t->rest);
    *frame = t->rest.len > 0 ? reader_str32(&r) : t->rest;
    return c->committing_count == 0;
}

void stomp_commit_advance(struct stomp_client *c)
{
    struct reader r = reader_of(c->committing->rest);
    reader_str32(&r);
    c->committing->rest = reader_span(&r, reader_left(&r));
}

void stomp_commit_end(struct stomp_client *c)
{
    transaction_free(c, c->committing);
    c->committing = NULL;
}

void stomp_transactions_free(struct stomp_client *c)
{
    struct stomp_transaction *t;
    for (uint32_t pos = 0; (t = map_next(&c->transactions, &pos, NULL, NULL));) {
        transaction_free(c, t);
    }
    if (c->committing) {
        stomp_commit_end(c);
    }
}
