// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/standby/other_site.h"
#include "node/base/escape.h"
#include "node/link/end.h"
#include "node/link/supervisor.h"
#include "node/mgmt/fields.h"
#include "node/standby/uncopied.h"
#include "node/standby/wire.h"
#include <stdlib.h>

enum { NAMED_QUEUES_MAX = 50 };

static bool check_uri(struct mgmt *m, struct span text, struct buf *shown, struct buf *vhost, struct buf *why)
{
    struct link_uri uri;
    if (!link_end_check_uri(m->broker, LINK_AMQP09, text, BROKER_ITSELF, why) ||
        !link_uri_parse(text, &uri, why)) {
        return false;
    }
    if (!uri.host) {
        buf_printf(why, "the URI of a primary needs a host");
    } else if (shown->len == 0) {
        buf_printf(shown, "%.*s%c", VHOST_PEER_BYTES_MAX, uri.shown, '\0');
        buf_span_bytes(vhost, link_uri_vhost(&uri));
    } else if (!span_equal(buf_span(vhost), link_uri_vhost(&uri))) {
        buf_printf(why, "all URIs must name the same vhost");
    }
    link_uri_deinit(&uri);
    return why->len == 0;
}

bool other_site_check_uris(struct mgmt *m, const char *text, struct buf *shown, struct buf *why)
{
    struct span uris[STANDBY_URIS_MAX];
    const uint32_t count = standby_split_uris(text, uris);
    if (count == 0 || count > STANDBY_URIS_MAX) {
        buf_printf(why, "give 1 to %d URIs", STANDBY_URIS_MAX);
        return false;
    }
    struct buf vhost = {0}, reason = {0};
    bool is_valid = true;
    for (uint32_t i = 0; is_valid && i < count; i++) {
        is_valid = check_uri(m, uris[i], shown, &vhost, &reason);
        if (!is_valid) {
            buf_printf(why, "URI %u cannot be used: %.*s", i + 1, SPAN_TEXT(reason));
        }
    }
    buf_deinit(&vhost);
    buf_deinit(&reason);
    return is_valid;
}

void other_site_open(struct other_site *o, struct mgmt *m, const char *uris)
{
    *o = (struct other_site){.uris = mem_strndup(uris, strlen(uris))};
    o->client = standby_client_open(
        &(struct standby_dial){.mgmt = m,
                               .ends = links_context(m->config.links(m->config.ctx, 0))->ends,
                               .uris = o->uris,
                               .turn = &o->uri_turn});
}

static void on_deadline(void *ctx)
{
    standby_client_fail(((struct other_site *)ctx)->client, "it has not answered in time");
}

void other_site_set_deadline(struct other_site *o, struct mgmt *m, uint32_t ms)
{
    mgmt_timer_cancel(&o->timer);
    mgmt_after(m, ms, on_deadline, o, &o->timer);
}

void other_site_close(struct other_site *o)
{
    mgmt_timer_cancel(&o->timer);
    if (o->client) {
        standby_client_destroy(o->client);
    }
    free(o->uris);
    *o = (struct other_site){0};
}

const char *other_site_error(const json_t *answer)
{
    return answer_exit(answer) == EXIT_USAGE ? "it " STANDBY_TOO_OLD : text_at(answer, "error");
}

uint64_t other_site_describe_queues(struct span queues, struct buf *text, uint64_t *uncounted)
{
    uint64_t messages = 0, count = 0;
    *uncounted = 0;
    struct reader rows = reader_of(queues);
    for (struct uncopied_queue q; uncopied_queue_read(&rows, &q);) {
        messages += q.messages;
        *uncounted += !q.is_counted;
        if (++count > NAMED_QUEUES_MAX) {
            continue;
        }
        buf_printf(text, "  %s (%s): ", escape_name(q.name).text, escape_name(q.type).text);
        if (q.is_counted) {
            buf_printf(text, "%llu\n", (unsigned long long)q.messages);
        } else {
            buf_printf(text, "unknown, because it does not answer\n");
        }
    }
    if (count > NAMED_QUEUES_MAX) {
        buf_printf(text, "  and %llu more queues\n", (unsigned long long)(count - NAMED_QUEUES_MAX));
    }
    return messages;
}
