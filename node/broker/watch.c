// SPDX-License-Identifier: Apache-2.0
// From the paths of the metadata store to the subjects of watch.h.
#include "node/broker/watch.h"
#include "node/broker/internal.h"

void broker_watch(struct broker *b, struct broker_watcher *w)
{
    list_add_tail(&b->watchers, &w->link);
}

bool broker_is_complete(const struct broker *b)
{
    return b->is_loaded && !b->is_resetting;
}

static bool has_name(const struct meta_path *p, uint32_t level, const char *name)
{
    return level < p->depth && span_equal(p->names[level], span_str(name));
}

static bool describe_in_vhost(const struct meta_change *c, struct broker_change *out)
{
    const struct meta_path *p = c->path;
    out->vhost = p->names[1];
    if (p->depth == 2) {
        out->subject = BROKER_VHOST;
    } else if (has_name(p, 2, PATH_POLICY_VERSION)) {
        out->subject = BROKER_POLICIES;
    } else if (p->depth == 5 && has_name(p, 2, PATH_PARAMETERS)) {
        out->subject = BROKER_PARAMETER;
        out->component = p->names[3];
        out->name = p->names[4];
    } else if (p->depth >= 4 && has_name(p, 2, "exchanges")) {
        out->subject = p->depth == 4 ? BROKER_EXCHANGE : BROKER_BINDING;
        out->name = p->names[3];
    } else if (p->depth == 4 && has_name(p, 2, "queues") && (c->is_created || c->is_deleted)) {
        out->subject = BROKER_QUEUE;
        out->name = p->names[3];
    } else {
        return false;
    }
    return true;
}

// Returns false if no watcher needs to know of the change.
static bool describe(const struct meta_change *c, struct broker_change *out)
{
    const struct meta_path *p = c->path;
    if (p->depth >= 2 && has_name(p, 0, "vhosts")) {
        return describe_in_vhost(c, out);
    }
    if (p->depth != 2) {
        return false;
    }
    out->subject = has_name(p, 0, PATH_LINKS) ? BROKER_LINK : BROKER_NODE;
    out->name = p->names[1];
    return out->subject == BROKER_LINK || span_starts_with(p->names[0], "node");
}

void watchers_tell(struct broker *b, const struct meta_change *c)
{
    struct broker_change change = {.subject = BROKER_EVERYTHING};
    if (!broker_is_complete(b) || (c && !describe(c, &change))) {
        return;
    }
    list_each(item, &b->watchers)
    {
        const struct broker_watcher *w = list_entry(item, struct broker_watcher, link);
        w->changed(w->ctx, &change);
    }
}
