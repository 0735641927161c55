// SPDX-License-Identifier: Apache-2.0
// A connection that is the link of a standby (node/session/standby_port.h).
#include "node/protocol/amqp09/reply.h"
#include "node/protocol/amqp09/service.h"
#include "node/session/standby_port.h"

// Answers count as replies, so no further request is read while too many of them wait.
static void send_answer(struct session *session, struct span bytes)
{
    struct amqp09_client *c = container_of(session, struct amqp09_client, session);
    if (amqp09_is_open(c)) {
        amqp09_body(c, 0, block_of(bytes), bytes);
        amqp09_out_done(c);
    }
}

void amqp09_standby_input(struct amqp09_client *c, struct span bytes)
{
    const struct standby_port *port = c->service->shared->standby;
    if (!port) {
        amqp09_fail(c, REPLY_NOT_IMPLEMENTED, 0, "this node serves no standby");
        return;
    }
    if (!c->standby) {
        c->standby = port->open(&c->session, send_answer);
    }
    const char *refusal = port->input(c->standby, bytes);
    if (refusal) {
        amqp09_fail(c, REPLY_FRAME_ERROR, 0, "%s", refusal);
    }
}

void amqp09_standby_close(struct amqp09_client *c)
{
    if (c->standby) {
        c->service->shared->standby->close(c->standby);
        c->standby = NULL;
    }
}
