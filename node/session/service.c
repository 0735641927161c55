// SPDX-License-Identifier: Apache-2.0
// The registry of one worker's sessions, and the work that is done for them once per loop turn.
//
// Every worker of every node watches its own projection for deleted users and vhosts. No message has to
// reach it, so a node that was cut off closes the affected connections as soon as it catches up.
#include "node/session/service.h"
#include <stdlib.h>

struct session_service *session_service_create(const struct session_service_config *config)
{
    struct session_service *s = mem_zalloc(sizeof(*s));
    s->config = *config;
    rng_seed(&s->rng, config->rng_seed);
    list_init(&s->sessions);
    list_init(&s->dirty);
    list_init(&s->destroyed);
    list_init(&s->dying);
    return s;
}

void session_service_destroy(struct session_service *s)
{
    assert(list_is_empty(&s->sessions));
    publishers_turn(s);
    buf_deinit(&s->headers);
    buf_deinit(&s->properties);
    free(s->keys);
    free(s->bcc);
    free(s);
}

const struct session_service_config *session_service_config(const struct session_service *s)
{
    return &s->config;
}

bool session_service_has_level(const struct session_service *s, enum cluster_level level)
{
    return !s->config.level || s->config.level(s->config.ctx) >= level;
}

static void recheck(void *ctx, struct session *session)
{
    (void)ctx;
    session_recheck(session);
}

uint64_t session_service_turn(struct session_service *s)
{
    const uint64_t version = broker_access_version(s->config.broker);
    if (version != s->access_version) {
        s->access_version = version;
        session_each(s, recheck, NULL);
    }
    publishers_turn(s);
    return list_is_empty(&s->dirty) ? UINT64_MAX : 0;
}

static void tell_alarms(void *ctx, struct session *session)
{
    (void)ctx;
    if (session->protocol->alarms_changed) {
        session->protocol->alarms_changed(session, session->service->alarms);
    }
}

void session_service_set_alarms(struct session_service *s, uint32_t alarms)
{
    s->alarms = alarms;
    session_each(s, tell_alarms, NULL);
}

uint32_t session_service_alarms(const struct session_service *s)
{
    return s->alarms;
}

// ---- listing and closing ------------------------------------------------------------------------

void session_describe(const struct session *session, struct session_details *out)
{
    *out = (struct session_details){.state = "running"};
    session->protocol->describe(session, out);
}

void session_each(struct session_service *s, void (*each)(void *ctx, struct session *session), void *ctx)
{
    list_each(item, &s->sessions)
    {
        each(ctx, list_entry(item, struct session, link));
    }
}

uint32_t session_count(const struct session_service *s)
{
    return s->sessions_count;
}

static bool matches(const struct session *session, const struct session_filter *f)
{
    return (!f->name || span_equal(*f->name, span_str(session->name))) &&
           (!f->user || (session->is_logged_in && span_equal(*f->user, session->user_name))) &&
           (!f->vhost || (session->is_open && span_equal(*f->vhost, session->vhost_name)));
}

uint32_t session_close_matching(struct session_service *s, const struct session_filter *filter,
                                const char *reason)
{
    uint32_t closed = 0;
    list_each(item, &s->sessions)
    {
        struct session *session = list_entry(item, struct session, link);
        if (filter->limit > 0 && closed == filter->limit) {
            break;
        }
        closed += matches(session, filter) && session_close(session, reason);
    }
    return closed;
}
