// SPDX-License-Identifier: Apache-2.0
// Requests to the broker on behalf of a session (topology.h).
#include "node/session/topology.h"
#include "node/session/service.h"
#include <stdio.h>
#include <stdlib.h>

// Freed by the broker's answer, which may come after the connection has ended.
struct topology_request {
    struct topology_call *call;  // NULL once it is abandoned.
    topology_done_fn *done;
    struct session *session;
    const char *deed;  // For the audit log, with `name`. May be NULL.
    struct buf name;
    bool is_vhost_gone;
};

static struct broker *broker_of(const struct session *session)
{
    return session->service->config.broker;
}

static void answered(void *ctx, const struct broker_result *answer)
{
    struct topology_request request = *(struct topology_request *)ctx;
    free(ctx);
    if (request.call) {
        struct broker_result r = *answer;
        if (request.is_vhost_gone) {
            r = (struct broker_result){.rc = RC_NOT_FOUND, .code = 320, .text = "the vhost is deleted"};
        } else if (r.rc == RC_OK && request.deed) {
            session_audit(request.session, request.deed, buf_span(&request.name));
        } else if (r.rc != RC_OK && r.code == 0) {
            r.code = 541;
        }
        if (r.rc != RC_OK && r.text[0] == '\0') {
            snprintf(r.text, sizeof(r.text), "%s", rc_text(r.rc));
        }
        request.call->request = NULL;
        request.done(request.call, &r);
    }
    buf_deinit(&request.name);
}

static struct topology_request *begin(struct topology_call *call, struct session *session,
                                      topology_done_fn *done)
{
    assert(!call->request);
    call->request = mem_alloc(sizeof(*call->request));
    *call->request = (struct topology_request){.call = call, .done = done, .session = session};
    return call->request;
}

// Returns NULL if the vhost is gone. The request then fails by itself.
static struct broker_vhost *begin_in_vhost(struct topology_call *call, struct session *session,
                                           topology_done_fn *done)
{
    struct topology_request *request = begin(call, session, done);
    struct broker_vhost *v = session_vhost(session);
    if (!v) {
        request->is_vhost_gone = true;
        broker_read_barrier(broker_of(session), answered, request);
    }
    return v;
}

void topology_abandon(struct topology_call *call)
{
    if (call->request) {
        call->request->call = NULL;
        call->request = NULL;
    }
}

void topology_queue_declare(struct topology_call *call, struct session *session,
                            struct broker_queue_declare d, topology_done_fn *done)
{
    struct broker_vhost *v = begin_in_vhost(call, session, done);
    if (v) {
        d.connection = session->id;
        broker_queue_declare(broker_of(session), v, session_caller(session), &d, answered, call->request);
    }
}

void topology_queue_delete(struct topology_call *call, struct session *session, struct broker_queue_delete d,
                           topology_done_fn *done)
{
    struct broker_vhost *v = begin_in_vhost(call, session, done);
    if (v) {
        d.connection = session->id;
        call->request->deed = "deleted queue";
        buf_span_bytes(&call->request->name, d.name);
        broker_queue_delete(broker_of(session), v, session_caller(session), &d, answered, call->request);
    }
}

void topology_bind(struct topology_call *call, struct session *session, struct broker_bind d,
                   topology_done_fn *done)
{
    struct broker_vhost *v = begin_in_vhost(call, session, done);
    if (v) {
        d.connection = session->id;
        broker_bind(broker_of(session), v, session_caller(session), &d, answered, call->request);
    }
}

static void succeeded(void *ctx, const struct broker_result *r)
{
    (void)r;
    answered(ctx, &(struct broker_result){.rc = RC_OK});
}

void topology_read_barrier(struct topology_call *call, struct session *session, topology_done_fn *done)
{
    broker_read_barrier(broker_of(session), succeeded, begin(call, session, done));
}

const struct broker_queue *topology_queue_find(struct session *session, struct span name,
                                               struct session_error *error)
{
    struct broker_vhost *v = session_vhost(session);
    const struct broker_queue *q = v ? broker_queue_find(v, name) : NULL;
    struct broker_result why;
    if (!q) {
        session_refuse(error, 404, "no queue '%.*s' in vhost '%.*s'", SPAN_TEXT(name),
                       SPAN_TEXT(session->vhost_name));
    } else if (broker_queue_refuses(broker_of(session), q, session->id, &why)) {
        session_refuse(error, why.code, "%s", why.text);
        return NULL;
    }
    return q;
}

void topology_await_auto_delete(struct topology_call *call, struct session *session,
                                const struct broker_queue *q, topology_done_fn *done)
{
    broker_queue_consumer_cancelled(broker_of(session), q, succeeded, begin(call, session, done));
}

bool topology_release(struct topology_call *call, struct session *session, topology_done_fn *done)
{
    struct topology_request *request = call ? begin(call, session, done) : NULL;
    if (broker_connection_closed(broker_of(session), session->id, call ? succeeded : NULL, request)) {
        return call != NULL;
    }
    if (call) {
        call->request = NULL;
        free(request);
    }
    return false;
}
