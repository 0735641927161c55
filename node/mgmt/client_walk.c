// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/client_walk.h"
#include "node/session/session.h"

void client_walk_begin(struct client_walk *w, struct session_service *sessions,
                       const struct client_visitor *visitor, void *ctx)
{
    *w = (struct client_walk){.visitor = *visitor, .ctx = ctx};
    if (sessions) {
        session_cursor_open(sessions, &w->sessions);
    }
}

bool client_walk_step(struct client_walk *w)
{
    const struct client_visitor *f = &w->visitor;
    if (w->protocol && w->protocol->cursor_step(&w->channels, f->channel, f->consumer, w->ctx)) {
        return true;
    }
    w->protocol = NULL;
    struct session *session = map_cursor_next(&w->sessions);
    if (!session) {
        return false;
    }
    if (f->realm && strcmp(f->realm, auth_realm(&session->user)) != 0) {
        return true;
    }
    if (f->session) {
        f->session(w->ctx, session);
    }
    if ((f->channel || f->consumer) && session->protocol->cursor_open) {
        w->protocol = session->protocol;
        w->protocol->cursor_open(&w->channels, session);
    }
    if (f->lag && session->protocol->each_lag) {
        session->protocol->each_lag(session, f->lag, w->ctx);
    }
    return true;
}
