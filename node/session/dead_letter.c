// SPDX-License-Identifier: Apache-2.0
// Dead-lettering through a publisher (dead_letter.h).
//
// A publisher gives one answer for all queues of a message. A message that may be retried is therefore
// published to each target by itself, so that a full target does not cause duplicates in the others.
#include "node/session/dead_letter.h"
#include "proto/amqp09/content.h"
#include <stdlib.h>

enum {
    // Each publish routes the message anew. The last one takes all targets that are left.
    PUBLISHES_MAX = 8,
    // A purge leaves failed letters here that are never retried. Beyond this many, the oldest is forgotten.
    LETTERS_MAX = 4096,
};

struct target {
    uint64_t group;
    uint64_t number;  // Of the publish that is under way; 0: confirmed.
};

struct letter {
    uint64_t token;  // First: the key.
    uint32_t open;   // Publishes without an answer.
    bool is_retried, has_failed, has_cycle;
    struct buf targets;  // struct target. A target that has refused the letter is taken out.
};

struct forwarder {
    struct publisher *publisher;
    queue_forwarded_fn *done;
    void *ctx;
    struct map letters;    // By token.
    struct map by_number;  // The number of a publish -> struct letter.
};

static struct target *targets_of(const struct letter *l, size_t *count)
{
    *count = l->targets.len / sizeof(struct target);
    return (struct target *)(void *)l->targets.ptr;
}

static void letter_free(struct forwarder *f, struct letter *l)
{
    map_remove(&f->letters, l->token);
    buf_deinit(&l->targets);
    free(l);
}

static void report(struct forwarder *f, struct letter *l)
{
    const uint64_t token = l->token;
    enum queue_forwarded outcome = l->has_cycle ? QUEUE_FORWARD_CYCLE : QUEUE_FORWARDED;
    outcome = l->has_failed ? QUEUE_FORWARD_FAILED : outcome;
    if (!l->has_failed || !l->is_retried || l->targets.len == 0) {
        letter_free(f, l);
    }
    f->done(f->ctx, token, outcome);
}

static void on_confirmed(void *ctx, uint64_t number, bool is_multiple, bool is_rejected)
{
    struct forwarder *f = ctx;
    assert(!is_multiple);
    struct letter *l = map_remove(&f->by_number, number);
    if (!l) {
        return;  // It went to no queue.
    }
    size_t count, kept = 0;
    struct target *targets = targets_of(l, &count);
    for (size_t i = 0; i < count; i++) {
        if (targets[i].number != number) {
            targets[kept++] = targets[i];
        } else if (!is_rejected) {
            targets[kept++] = (struct target){.group = targets[i].group};
        }
    }
    l->targets.len = kept * sizeof(*targets);
    l->has_failed |= is_rejected;
    if (--l->open == 0) {
        report(f, l);
    }
}

// The targets of one publish.
struct choice {
    struct letter *letter;
    struct span annotations;
    size_t first;  // The place in letter->targets of the first one.
    bool takes_all;
    bool has_left_out;  // There are targets for a further publish.
    bool has_route;     // There is a target that is no cycle, in this publish or not.
};

static bool skip(void *ctx, const struct broker_queue *q)
{
    struct choice *c = ctx;
    if (message_is_cycle(c->annotations, q->name)) {
        c->letter->has_cycle = true;
        return true;
    }
    c->has_route = true;
    if (!c->letter->is_retried) {
        return false;
    }
    size_t count;
    const struct target *targets = targets_of(c->letter, &count);
    for (size_t i = 0; i < c->first; i++) {
        if (targets[i].group == q->target->group) {
            return true;
        }
    }
    if (count > c->first && !c->takes_all) {
        c->has_left_out = true;
        return true;
    }
    const struct target target = {.group = q->target->group};
    buf_bytes(&c->letter->targets, &target, sizeof(target));
    return false;
}

// Returns whether another publish is needed.
static bool publish(struct forwarder *f, struct letter *l, struct publication *p, bool takes_all)
{
    struct choice choice = {.letter = l, .annotations = p->message.annotations, .takes_all = takes_all};
    targets_of(l, &choice.first);
    p->skip = skip;
    p->skip_ctx = &choice;
    struct publish_result result;
    struct session_error error;
    const enum publish_status status = publisher_publish(f->publisher, p, &result, &error);
    // At least once, a letter that would only cycle stays in its queue, as one without a route does.
    l->has_failed |= status != PUBLISH_OK || (!choice.has_route && (l->is_retried || !l->has_cycle));
    if (result.routed > 0) {
        map_put(&f->by_number, result.number, l);
        l->open++;
    }
    size_t count;
    struct target *targets = targets_of(l, &count);
    for (size_t i = choice.first; i < count; i++) {
        targets[i].number = result.number;
    }
    return choice.has_left_out;
}

static void forget_oldest(struct forwarder *f)
{
    uint32_t pos = 0;
    for (struct letter *l; (l = map_next(&f->letters, &pos, NULL, NULL)) != NULL;) {
        if (l->open == 0) {
            letter_free(f, l);
            return;
        }
    }
}

void dead_letter_forward(void *forwarder, const struct stored_message *m, uint64_t token, bool is_retried)
{
    struct forwarder *f = forwarder;
    struct letter *l = map_get(&f->letters, token);
    if (!l) {
        if (map_count(&f->letters) >= LETTERS_MAX) {
            forget_oldest(f);
        }
        l = mem_zalloc(sizeof(*l));
        l->token = token;
        map_put(&f->letters, token, l);
    }
    assert(l->open == 0);
    l->is_retried = is_retried;
    l->has_failed = l->has_cycle = false;
    struct publication p = {.message = queue_publish_of(m)};
    // The source has promised to keep the message, so a classic target must have it on disk before it
    // confirms.
    p.message.is_persistent |= is_retried;
    (void)content_find_headers(m->header, &p.headers);  // Without the property the table stays empty.
    for (int n = 1; publish(f, l, &p, n == PUBLISHES_MAX); n++) {
    }
    if (l->open == 0) {
        report(f, l);
    }
}

void *dead_letter_open(struct session_service *s, struct span vhost, queue_forwarded_fn *done, void *ctx)
{
    struct forwarder *f = mem_zalloc(sizeof(*f));
    f->publisher =
        publisher_create(s, &(struct publisher_config){.vhost = vhost, .confirmed = on_confirmed, .ctx = f});
    f->done = done;
    f->ctx = ctx;
    map_init_keyed(&f->letters);
    map_init_u64(&f->by_number);
    return f;
}

void dead_letter_close(void *forwarder)
{
    struct forwarder *f = forwarder;
    publisher_destroy(f->publisher);
    uint32_t pos = 0;
    for (struct letter *l; (l = map_next(&f->letters, &pos, NULL, NULL)) != NULL;) {
        letter_free(f, l);
    }
    map_deinit(&f->letters);
    map_deinit(&f->by_number);
    free(f);
}
