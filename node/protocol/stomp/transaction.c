// SPDX-License-Identifier: Apache-2.0
// BEGIN, COMMIT and ABORT. A transaction keeps its frames as they came, and the commit handles them in order.
#include "node/base/escape.h"
#include "node/base/reader.h"
#include "node/protocol/stomp/client.h"
#include <stdlib.h>

enum { TRANSACTION_OVERHEAD_BYTES = 512 };  // The struct, the id and the place in the map.

struct stomp_transaction {
    struct buf frames;  // Each with its length in front.
    size_t pos;
    uint64_t charged;
};

static void charge(struct stomp_client *c, struct stomp_transaction *t)
{
    budget_set(c->service->shared->budget, BUDGET_TRANSACTIONS, &t->charged,
               TRANSACTION_OVERHEAD_BYTES + t->frames.cap);
}

// Waiting would not help, because only the commit frees the memory.
static bool has_room(struct stomp_client *c, size_t bytes)
{
    if (budget_left(c->service->shared->budget, BUDGET_TRANSACTIONS) < bytes) {
        stomp_fail(c, "resource_error", "the node has no memory left for uncommitted transactions");
    }
    return stomp_is_open(c);
}

static void transaction_free(struct stomp_client *c, struct stomp_transaction *t)
{
    budget_release(c->service->shared->budget, BUDGET_TRANSACTIONS, t->charged);
    buf_deinit(&t->frames);
    free(t);
}

static bool read_id(struct stomp_client *c, const struct stomp_frame *f, struct span *id)
{
    *id = stomp_header(f, "transaction");
    if (!id->ptr || id->len > STOMP_ID_MAX) {
        stomp_fail(c, "Missing transaction", "%.*s needs the header 'transaction', with at most %d bytes",
                   SPAN_TEXT(f->command), STOMP_ID_MAX);
    }
    return stomp_is_open(c);
}

static struct stomp_transaction *find(struct stomp_client *c, const struct stomp_frame *f, struct span *id)
{
    struct stomp_transaction *t = read_id(c, f, id) ? map_get_bytes(&c->transactions, *id) : NULL;
    if (!t) {
        stomp_fail(c, "Bad transaction", "there is no transaction '%s'", escape_name(*id).text);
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
    if (t && (t->frames.len + sizeof(uint32_t) + bytes.len <= t->frames.cap || has_room(c, bytes.len))) {
        buf_str32(&t->frames, bytes);
        charge(c, t);
    }
}

bool stomp_commit(struct stomp_client *c, const struct stomp_frame *f)
{
    struct span id;
    c->committing = find(c, f, &id) ? map_remove_bytes(&c->transactions, id) : NULL;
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

struct span stomp_commit_peek(const struct stomp_client *c)
{
    const struct stomp_transaction *t = c->committing;
    if (t->pos == t->frames.len) {
        return (struct span){0};
    }
    struct reader r = reader_of(span_of(t->frames.ptr + t->pos, t->frames.len - t->pos));
    return reader_str32(&r);
}

void stomp_commit_advance(struct stomp_client *c)
{
    c->committing->pos += sizeof(uint32_t) + stomp_commit_peek(c).len;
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
