// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/queues/ask_leader.h"
#include "node/mgmt/internal.h"
#include <stdio.h>
#include <stdlib.h>

enum { SEARCH_MS = 9000, AGAIN_MS = 50 };
#define PATIENCE_NS UINT64_C(25000000000)

struct question {
    struct mgmt *mgmt;
    struct queue_target target;
    json_t *request;
    uint32_t node_id;
    uint64_t give_up_ns;
    struct mgmt_timer timer;
    mgmt_done_fn *done;
    void *ctx;
};

static void finish(struct question *q, json_t *answer)
{
    json_decref(q->request);
    q->done(q->ctx, answer);
    free(q);
}

static void find_leader(void *arg);

static void on_answer(void *ctx, json_t *answer)
{
    struct question *q = ctx;
    const char *cause = json_string_value(json_object_get(answer, "cause"));
    const bool is_down = cause && strcmp(cause, "unavailable") == 0 && !json_object_get(answer, "is_final");
    if ((is_down || json_object_get(answer, "again")) && host_now(q->mgmt->config.host) < q->give_up_ns) {
        json_decref(answer);
        mgmt_after(q->mgmt, AGAIN_MS, find_leader, q, &q->timer);
    } else if (json_integer_value(json_object_get(answer, "exit")) == EXIT_USAGE) {
        json_decref(answer);
        finish(q, error_answer(RC_UNSUPPORTED, EXIT_UNAVAILABLE,
                               "the node that leads the queue runs an older version of Warren"));
    } else {
        json_object_set_new(answer, "leader", json_integer(q->node_id));
        finish(q, answer);
    }
}

static void on_leader(void *ctx, enum rc rc, const struct queue_info *info)
{
    struct question *q = ctx;
    if (rc == RC_NOT_FOUND) {
        finish(q, error_answer(rc, EXIT_DATAERR, "the queue was deleted"));
    } else if (rc != RC_OK) {
        finish(q, error_answer(RC_NOT_CONNECTED, EXIT_UNAVAILABLE,
                               "the queue has no leader: too few of its members are up"));
    } else {
        q->node_id = info->leader_node;
        mgmt_ask(q->mgmt, q->node_id, json_deep_copy(q->request), LEADER_ANSWER_MS, on_answer, q);
    }
}

static void find_leader(void *arg)
{
    struct question *q = arg;
    queue_info_get(q->mgmt->queues, &q->target, SEARCH_MS, on_leader, q);
}

void mgmt_ask_leader(struct mgmt *c, const struct queue_target *target, json_t *request, mgmt_done_fn *done,
                     void *ctx)
{
    struct question *q = mem_alloc(sizeof(*q));
    *q = (struct question){.mgmt = c,
                           .request = request,
                           .give_up_ns = host_now(c->config.host) + PATIENCE_NS,
                           .done = done,
                           .ctx = ctx};
    queue_target_copy(&q->target, target);
    find_leader(q);
}

json_t *scan_error_answer(enum rc rc)
{
    const bool is_passing = rc == RC_NOT_LEADER || rc == RC_BUSY || rc == RC_TIMEOUT;
    char text[200];
    snprintf(text, sizeof(text), "the queue cannot be read: %s", rc_text(rc));
    json_t *answer = error_answer(RC_NOT_CONNECTED, is_passing ? EXIT_TEMPFAIL : EXIT_UNAVAILABLE,
                                  rc == RC_BUSY ? "another operation is removing messages from the queue"
                                  : rc == RC_NOT_LEADER ? "the queue has lost its leader"
                                  : rc == RC_TIMEOUT    ? "the queue did not answer in time"
                                                        : text);
    json_object_set_new(answer, is_passing ? "again" : "is_final", json_true());
    return answer;
}
