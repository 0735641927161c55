// SPDX-License-Identifier: Apache-2.0
// A session whose frame waits for the node of a classic queue. That may take a minute, so the frame and those
// that follow it on the session are put aside, and the connection's other sessions go on.
#include "node/protocol/amqp10/client.h"

enum { PARKED_BYTES_MAX = 8 << 20 };  // Of a connection. Beyond that, its input waits.

static void on_waited(struct topology_call *call, const struct broker_result *r)
{
    struct amqp10_session *s = container_of(call, struct amqp10_session, node_wait);
    s->node_wait.awaits_nodes = r->rc == RC_OK;  // After the deadline the frame gets its refusal.
    connection_wake(&s->client->conn);
}

bool amqp10_awaits_node(struct amqp10_session *s, struct span queue)
{
    return topology_queue_await(&s->node_wait, &s->client->session, queue, 0, on_waited);
}

static bool is_parked(const struct amqp10_session *s)
{
    return !list_is_empty(&s->parked_link);
}

static void set_parked_bytes(struct amqp10_client *c, uint64_t bytes)
{
    c->parked_bytes = bytes;
    amqp10_charge(c);
}

void amqp10_park(struct amqp10_session *s, struct span frame)
{
    if (!is_parked(s)) {
        list_add_tail(&s->client->parked, &s->parked_link);
    }
    buf_str32(&s->parked, frame);
    set_parked_bytes(s->client, s->client->parked_bytes + sizeof(uint32_t) + frame.len);
}

bool amqp10_may_park(const struct amqp10_client *c)
{
    return c->parked_bytes < budget_window(c->service->shared->budget, BUDGET_INPUT, PARKED_BYTES_MAX);
}

void amqp10_unpark(struct amqp10_session *s)
{
    topology_abandon(&s->node_wait);
    list_remove(&s->parked_link);
    set_parked_bytes(s->client, s->client->parked_bytes - s->parked.len);
    buf_deinit(&s->parked);
}

void amqp10_stop_awaiting_nodes(struct amqp10_client *c)
{
    list_each(item, &c->parked)
    {
        list_entry(item, struct amqp10_session, parked_link)->node_wait.awaits_nodes = false;
    }
}

// Moves the frames of a session that waits no longer to the connection. They may free the session.
static bool resume_session(struct amqp10_client *c)
{
    list_each(item, &c->parked)
    {
        struct amqp10_session *s = list_entry(item, struct amqp10_session, parked_link);
        if (!topology_is_waiting(&s->node_wait)) {
            list_remove(&s->parked_link);
            c->resumed = s->parked;
            s->parked = (struct buf){0};
            return true;
        }
    }
    return false;
}

bool amqp10_resume_parked(struct amqp10_client *c, bool (*handle)(struct amqp10_client *c, struct span frame))
{
    while (c->resumed.len > 0 || resume_session(c)) {
        struct reader r = reader_of(buf_span(&c->resumed));
        (void)reader_span(&r, c->resumed_pos);  // These frames have been handled.
        if (c->state == AMQP10_RUNNING && !handle(c, reader_str32(&r))) {
            return false;
        }
        c->resumed_pos = r.pos;
        c->conn.is_admitted = false;  // The quotas are asked about each frame.
        if (reader_left(&r) == 0 || c->state != AMQP10_RUNNING) {
            set_parked_bytes(c, c->parked_bytes - c->resumed.len);
            buf_deinit(&c->resumed);
            c->resumed_pos = 0;
        }
    }
    return true;
}
