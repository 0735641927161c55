// SPDX-License-Identifier: Apache-2.0
// The bound rises with each enqueue, and falls only where a message must have left. RabbitMQ's state machine
// is not replayed, so what expires or exceeds a limit is still counted.
//
// A channel settles only what it was sent. So a settlement removes a message unless that delivery has ended
// before: by a settlement or a return of its id, by the end of the consumer, or by a timeout. The log does
// not say which deliveries a timeout ends, but they are no more than the queue's messages. So many later
// settlements are passed over.
#include "node/tools/import/schema/quorum_bound.h"
#include "node/base/mem.h"
#include "node/base/minmax.h"
#include <stdlib.h>

#define HOLDS_ANY ((uint64_t)1 << 32)  // More than a consumer can hold.

struct consumer {
    struct consumer *next;  // Of its process.
    struct open_ids ids;
    uint64_t held;  // 0, 1 after a get, or HOLDS_ANY.
    bool has_ended;
    bool has_reused_id;  // A command that names it by {Tag, Pid} may be meant for its predecessor.
};

struct process {
    struct consumer *consumers;
};

// Returns whether it was open.
static bool close_id(struct open_ids *ids, uint64_t id)
{
    if (id < ids->first) {
        return map_remove(&ids->exceptions, id) != NULL;
    }
    if (map_get(&ids->exceptions, id)) {
        return false;
    }
    if (id > ids->first) {
        map_put(&ids->exceptions, id, ids);
        return true;
    }
    do {
        ids->first++;
    } while (map_remove(&ids->exceptions, ids->first));
    return true;
}

static void count_removal(struct quorum_bound *b, uint64_t *doubtful)
{
    if (*doubtful > 0) {
        --*doubtful;
    } else if (b->count > 0) {
        b->count--;
    } else {
        b->has_count = false;  // The log contradicts the reasoning above.
    }
}

// ---- consumers ----

static struct span key_of(struct quorum_bound *b, const struct term *t)
{
    b->key.len = 0;
    term_encode(t, &b->key);
    return buf_span(&b->key);
}

static struct consumer *find(struct quorum_bound *b, const struct term *key)
{
    return map_get_bytes(&b->consumers, key_of(b, key));
}

static void set_held(struct quorum_bound *b, struct consumer *c, uint64_t held)
{
    assert(b->held >= c->held);
    b->held = b->held - c->held + held;
    c->held = held;
    b->doubtful = min_u64(b->doubtful, b->held);
}

static void end_consumer(struct quorum_bound *b, struct consumer *c)
{
    c->has_ended = true;
    set_held(b, c, 0);
}

// A tag that is used again after a cancel keeps its closed ids, since RabbitMQ may have kept the consumer.
static struct consumer *subscribe(struct quorum_bound *b, const struct term *id, uint64_t held)
{
    struct consumer *c = find(b, id);
    if (!c || c->has_ended) {
        const struct span pid = key_of(b, term_at(id, 1));
        struct process *p = map_get_bytes(&b->processes, pid);
        if (!p) {
            p = mem_zalloc(sizeof(*p));
            map_put_bytes(&b->processes, pid, p);
        }
        const struct consumer fresh = {.next = p->consumers, .has_reused_id = c != NULL};
        c = p->consumers = mem_alloc(sizeof(*c));
        *c = fresh;
        map_init_u64(&c->ids.exceptions);
        map_put_bytes(&b->consumers, key_of(b, id), c);
    }
    set_held(b, c, max_u64(c->held, held));
    return c;
}

struct open_ids *quorum_bound_add_consumer(struct quorum_bound *b, const struct term *id,
                                           const struct term *key)
{
    const bool is_new = !find(b, id);
    struct consumer *c = subscribe(b, id, HOLDS_ANY);
    map_put_bytes(&b->consumers, key_of(b, key), c);
    return is_new ? &c->ids : NULL;
}

static void end_deliveries(struct quorum_bound *b, const struct term *key, const struct term *ids,
                           bool removes)
{
    struct consumer *c = find(b, key);
    b->is_known &= term_is(ids, TERM_LIST);
    for (uint32_t i = 0; c && !c->has_ended && i < term_count(ids); i++) {
        uint64_t id = 0;
        b->is_known &= term_u64(term_at(ids, i), &id);
        if (!close_id(&c->ids, id) || (c->has_reused_id && !term_is(key, TERM_INTEGER))) {
            continue;
        }
        if (removes) {
            count_removal(b, &b->doubtful);
        }
        if (c->held == 1) {
            set_held(b, c, 0);
        }
    }
}

// ---- commands; each has been checked for its number of fields ----

struct command {
    const struct term *fields;  // The first is the tag.
    uint64_t index;
};

static void on_enqueue(struct quorum_bound *b, struct command c)
{
    (void)c;
    b->count++;
    b->arrivals++;
}

static void on_settle(struct quorum_bound *b, struct command c)
{
    end_deliveries(b, &c.fields[1], &c.fields[2], true);
}

static void on_discard(struct quorum_bound *b, struct command c)
{
    end_deliveries(b, &c.fields[1], &c.fields[2], !b->keeps_dead_letters);
}

static void on_return(struct quorum_bound *b, struct command c)
{
    end_deliveries(b, &c.fields[1], &c.fields[2], false);
}

// {modify, Consumer, Ids, HasFailed, IsUndeliverable, Annotations}. An annotation can delay the message.
static void on_modify(struct quorum_bound *b, struct command c)
{
    b->may_hide = true;
    end_deliveries(b, &c.fields[1], &c.fields[2],
                   term_is_atom(&c.fields[4], "true") && !b->keeps_dead_letters);
}

// A return that writes the message to the log again.
static void on_requeue(struct quorum_bound *b, struct command c)
{
    const struct term ids = term_of(TERM_LIST, 1, &c.fields[2]);
    end_deliveries(b, &c.fields[1], &ids, false);
    b->arrivals++;
}

// A get without an acknowledgement takes a message, unless consumers hold all of them.
static void get_and_settle(struct quorum_bound *b, const struct consumer *same_tag)
{
    if (!b->may_hide && !b->refuses_gets && !(same_tag && same_tag->held > 0) && b->count > b->held) {
        b->count--;
    }
}

static void on_checkout(struct quorum_bound *b, struct command c)
{
    const struct term *id = &c.fields[1], *how = &c.fields[2];
    struct consumer *known = find(b, id);
    if (!term_is_tuple(id, 2) ||
        !(term_is(how, TERM_TUPLE) || term_is_atom(how, "cancel") || term_is_atom(how, "remove"))) {
        b->has_count = false;
    } else if (term_is_record(how, "dequeue", 2) && term_is_atom(term_at(how, 1), "settled")) {
        get_and_settle(b, known);
    } else if (term_is_record(how, "dequeue", 2)) {
        if (b->count > 0) {
            subscribe(b, id, 1);
        }
    } else if (term_is(how, TERM_TUPLE)) {
        quorum_bound_add_consumer(b, id, &(struct term){.type = TERM_INTEGER, .integer = (int64_t)c.index});
    } else if (known && term_is_atom(how, "remove")) {
        end_consumer(b, known);
    }
}

static void on_purge(struct quorum_bound *b, struct command c)
{
    (void)c;
    if (!b->may_hide) {
        b->count = min_u64(b->count, b->held);
    }
}

static void on_any_delivery_ended(struct quorum_bound *b, struct command c)
{
    (void)c;
    b->doubtful = min_u64(b->doubtful + b->count, b->held);
}

static void on_timeout(struct quorum_bound *b, struct command c)
{
    if (!term_is_atom(&c.fields[1], "expire_msgs") && !term_is_record(&c.fields[1], "expire_msgs", 2)) {
        on_any_delivery_ended(b, c);
    }
}

static void on_down(struct quorum_bound *b, struct command c)
{
    if (term_is_atom(&c.fields[2], "noconnection")) {
        on_any_delivery_ended(b, c);  // It concerns a whole node, whose consumers may come back.
        return;
    }
    const struct process *p = map_get_bytes(&b->processes, key_of(b, &c.fields[1]));
    for (struct consumer *consumer = p ? p->consumers : NULL; consumer; consumer = consumer->next) {
        end_consumer(b, consumer);
    }
}

static void configure(struct quorum_bound *b, const struct term *settings)
{
    const struct term *handler = term_get(settings, "dead_letter_handler"),
                      *retry = term_get(settings, "delayed_retry");
    b->keeps_dead_letters = !term_is_atom(handler, "undefined") && !term_is(handler, TERM_TUPLE);
    b->may_hide |= b->keeps_dead_letters || (retry && !term_is_atom(retry, "disabled"));
    b->refuses_gets = term_is_atom(term_get(settings, "single_active_consumer_on"), "true");
    if (b->has_worker && !term_is_atom(handler, "at_least_once")) {
        b->has_worker = false;
        b->worker_doubtful += b->count;
    }
}

static void on_update_config(struct quorum_bound *b, struct command c)
{
    configure(b, &c.fields[1]);
}

// A settlement does not name its worker, and each worker's ids start at 0.
static void on_worker(struct quorum_bound *b, struct command c)
{
    if (term_is_record(&c.fields[1], "checkout", 3)) {
        b->worker_doubtful += b->has_worker ? b->count : 0;
        b->has_worker = b->keeps_dead_letters;
        b->worker.first = 0;
        map_deinit(&b->worker.exceptions);
        map_init_u64(&b->worker.exceptions);
        return;
    }
    const struct term *ids = term_at(&c.fields[1], 1);
    b->is_known &= term_is_record(&c.fields[1], "settle", 2);
    for (uint32_t i = 0; b->has_worker && i < term_count(ids); i++) {
        uint64_t id;
        if (term_u64(term_at(ids, i), &id) && close_id(&b->worker, id)) {
            count_removal(b, &b->worker_doubtful);
        }
    }
}

static const struct {
    const char *tag;
    uint32_t fields;
    void (*apply)(struct quorum_bound *b, struct command c);  // NULL if it changes nothing that counts.
} commands[] = {
    {"e", 4, on_enqueue},
    {"enqueue", 4, on_enqueue},
    {"settle", 3, on_settle},
    {"discard", 3, on_discard},
    {"return", 3, on_return},
    {"modify", 6, on_modify},
    {"requeue", 6, on_requeue},
    {"checkout", 4, on_checkout},
    {"purge", 1, on_purge},
    {"down", 3, on_down},
    {"timeout", 2, on_timeout},
    {"eval_consumer_timeouts", 2, on_any_delivery_ended},
    {"purge_nodes", 2, on_any_delivery_ended},
    {"update_config", 2, on_update_config},
    {"dlx", 2, on_worker},
    {"credit", 5, NULL},
    {"delayed_cmd", 2, NULL},
    {"garbage_collection", 1, NULL},
    {"machine_version", 3, NULL},
    {"nodedown", 2, NULL},
    {"nodeup", 2, NULL},
    {"register_enqueuer", 2, NULL},
};

void quorum_bound_apply(struct quorum_bound *b, uint64_t index, const struct term *entry)
{
    if (!term_is_atom(term_at(entry, 0), "$usr")) {
        return;
    }
    const struct term *command = term_at(entry, 2);
    for (size_t i = 0; i < sizeof(commands) / sizeof(commands[0]); i++) {
        if (term_is_record(command, commands[i].tag, commands[i].fields)) {
            if (commands[i].apply) {
                commands[i].apply(b, (struct command){command->items, index});
            }
            return;
        }
    }
    b->is_known = false;
}

void quorum_bound_init(struct quorum_bound *b, const struct term *config)
{
    *b = (struct quorum_bound){.is_known = true, .has_count = true};
    map_init_bytes(&b->processes);
    map_init_bytes(&b->consumers);
    map_init_u64(&b->worker.exceptions);
    configure(b, term_at(term_get(config, "machine"), 2));
}

void quorum_bound_deinit(struct quorum_bound *b)
{
    struct process *p;
    for (uint32_t pos = 0; (p = map_next(&b->processes, &pos, NULL, NULL));) {
        while (p->consumers) {
            struct consumer *c = p->consumers;
            p->consumers = c->next;
            map_deinit(&c->ids.exceptions);
            free(c);
        }
        free(p);
    }
    map_deinit(&b->processes);
    map_deinit(&b->consumers);
    map_deinit(&b->worker.exceptions);
    buf_deinit(&b->key);
}
