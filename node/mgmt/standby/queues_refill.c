// SPDX-License-Identifier: Apache-2.0
// Replaces the copies that lack a message below their position (queue_standby_status.lacks_messages).
//
// A message cannot be put back between others, so the copy is deleted, and the next connection declares and
// fills it. That happens only in the last step of a sound round, which has shown that the primary still has
// the queue's messages. The round then does not count, so no planned promotion ends with it.
#include "node/base/escape.h"
#include "node/mgmt/standby/follower.h"
#include "node/mgmt/standby/queues.h"
#include <stdlib.h>

enum { REFILLS_MAX = 256 };  // In one round. The next finds the others.

struct refill {
    struct standby_copy *standby;
    struct map lacking;  // A set of local groups.
    struct buf names;    // Of those to delete, as by buf_str8.
    uint32_t deleting;
};

static void end(struct refill *r)
{
    standby_step_done(r->standby);
    map_deinit(&r->lacking);
    buf_deinit(&r->names);
    free(r);
}

// A copy that is still there is found again.
static void on_deleted(void *ctx, const struct broker_result *result)
{
    (void)result;
    struct refill *r = ctx;
    if (--r->deleting == 0) {
        follower_fail(r->standby->follower, STANDBY_IS(COPYING),
                      "a copy lacks messages, and is filled again");
        end(r);
    }
}

static void delete_copies(void *ctx)
{
    struct refill *r = ctx;
    struct broker_vhost *v = follower_vhost(r->standby->follower);
    if (!v || standby_has_failed(r->standby)) {
        end(r);
        return;
    }
    standby_act(r->standby);
    for (struct reader names = reader_of(buf_span(&r->names)); reader_left(&names) > 0; r->deleting++) {
        const struct broker_queue_delete queue = {.name = reader_str8(&names), .is_operator = true};
        broker_queue_delete(standby_mgmt(r->standby)->broker, v, BROKER_ITSELF, &queue, on_deleted, r);
    }
    standby_act_no_more(r->standby);
}

// The round says nothing about a queue that it has left alone, so only its own copies are chosen.
static void choose_copies(void *ctx)
{
    struct refill *r = ctx;
    uint32_t count, chosen = 0;
    const struct standby_queue *queues = standby_queues(r->standby, &count);
    for (uint32_t i = 0; i < count && chosen < REFILLS_MAX; i++) {
        if (map_get(&r->lacking, queues[i].group)) {
            standby_notice(r->standby,
                           "queue '%s' is copied again, because a message was damaged here or its transient "
                           "messages have become replicated",
                           escape_name(queues[i].name).text);
            buf_str8(&r->names, queues[i].name);
            chosen++;
        }
    }
    if (chosen > 0 && !standby_has_failed(r->standby)) {
        standby_become_incomplete(r->standby, delete_copies, r);
    } else {
        end(r);
    }
}

static void add_node(void *ctx, uint32_t node_id, json_t *answer)
{
    (void)node_id;
    struct refill *r = ctx;
    struct reader rows = reader_of(json_attachment(answer));
    for (uint64_t group; queue_row_read(&rows, &group, sizeof(group));) {
        map_put(&r->lacking, group, r);
    }
}

void queues_refill(struct standby_copy *standby)
{
    struct refill *r = mem_alloc(sizeof(*r));
    *r = (struct refill){.standby = standby};
    map_init_u64(&r->lacking);
    mgmt_ask_all(standby_mgmt(standby), standby_request("local_standby_lacking", standby_vhost(standby)),
                 STANDBY_NODE_ANSWER_MS, add_node, choose_copies, r);
}
