// SPDX-License-Identifier: Apache-2.0
#include "node/session/unroutable.h"
#include "node/base/mem.h"
#include "node/base/units.h"
#include "node/session/publisher.h"
#include "node/session/service.h"

#define PAUSE_NS (300 * NS_PER_S)

static void keep(struct unroutable_text *to, struct span text)
{
    to->len = text.len < UINT8_MAX ? (uint8_t)text.len : UINT8_MAX;
    if (to->len > 0) {
        memcpy(to->bytes, text.ptr, to->len);
    }
}

// A new exchange takes the place of the one that has been quiet for longest.
static struct unroutable *entry_of(struct session_service *s, struct span vhost, struct span exchange)
{
    if (!s->unroutable) {
        s->unroutable = mem_zalloc(UNROUTABLE_EXCHANGES_MAX * sizeof(*s->unroutable));
    }
    struct unroutable *spare = s->unroutable;
    for (uint32_t i = 0; i < s->unroutable_count; i++) {
        struct unroutable *u = &s->unroutable[i];
        if (span_equal(unroutable_span(&u->exchange), exchange) &&
            span_equal(unroutable_span(&u->vhost), vhost)) {
            return u;
        }
        if (u->last_ns < spare->last_ns) {
            spare = u;
        }
    }
    if (s->unroutable_count < UNROUTABLE_EXCHANGES_MAX) {
        spare = &s->unroutable[s->unroutable_count++];
    }
    keep(&spare->vhost, vhost);
    keep(&spare->exchange, exchange);
    spare->count = 0;
    return spare;
}

void unroutable_note(struct session_service *s, const struct publisher_config *from,
                     const struct queue_publish *m)
{
    const uint64_t now = clock_mono_ns(s->config.clock);
    struct unroutable *u = entry_of(s, from->vhost, m->exchange);
    if (now - u->last_ns > PAUSE_NS) {
        u->count = 0;
    }
    if (u->count == 0 || now - u->sampled_ns >= NS_PER_S) {
        keep(&u->routing_key, m->routing_keys_count > 0 ? m->routing_keys[0] : span_str(""));
        keep(&u->connection, span_str(from->session ? from->session->name : ""));
        struct session_details details = {0};
        if (from->session) {
            session_describe(from->session, &details);
        }
        keep(&u->client_name, details.client_name);
        u->protocol = from->protocol;
        u->sampled_ns = now;
    }
    u->count++;
    u->last_ns = now;
}

const struct unroutable *unroutable_exchanges(const struct session_service *s, uint32_t *count)
{
    *count = s->unroutable_count;
    return s->unroutable;
}
