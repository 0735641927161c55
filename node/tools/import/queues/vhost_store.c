// SPDX-License-Identifier: Apache-2.0
// Most of these files have no checksum, and after a crash an index may name messages that were never written.
// After a clean stop, recovery.dets says how many messages each queue had, and any that is missing is damage.
#include "node/tools/import/queues/vhost_store.h"
#include "node/base/map.h"
#include "node/base/mem.h"
#include "node/tools/import/queues/dets.h"
#include "node/tools/import/queues/shared_store.h"
#include <inttypes.h>
#include <stdlib.h>

// What a queue wrote when it was stopped.
struct summary {
    uint64_t messages;
    uint64_t first_undelivered;  // A sequence number.
    bool has_first_undelivered;  // From 3.10 on.
    bool is_of_v2;
    struct map returned;  // From 4.3 on: the sequence numbers, plus 1, of messages that came back.
};

struct vhost_store {
    struct reading *reading;
    struct import_path shared_folder;
    uint32_t segment_entries;  // Of version 1.
    bool is_clean;
    struct map summaries;         // By the name of the queue's folder.
    struct shared_store *shared;  // NULL until it is needed.
    struct term_arena arena;
    struct rabbit_buffers buffers;
};

// ---- the vhost ----

static void add_summary(void *ctx, const struct term *record)
{
    struct vhost_store *v = ctx;
    const struct term *terms = term_at(record, 1);
    struct summary s = {0};
    struct buf name = {0};
    if (term_put_text(term_at(record, 0), &name) && name.len > 0 &&
        term_u64(term_get(terms, "persistent_count"), &s.messages) &&
        !map_get_bytes(&v->summaries, buf_span(&name))) {
        s.has_first_undelivered =
            term_u64(term_get(terms, "next_deliver_seq_id"), &s.first_undelivered) ||
            term_u64(term_get(terms, "redeliver_seq_id"), &s.first_undelivered);  // From 4.3 on.
        s.is_of_v2 = term_get(terms, "v2_index_state") != NULL;
        map_init_u64(&s.returned);
        const struct term *counts = term_get(terms, "delivery_count");
        for (uint32_t i = 0; i < term_count(counts); i += 2) {
            uint64_t sequence;
            if (term_u64(term_at(counts, i), &sequence) && sequence < INT64_MAX) {
                map_put(&s.returned, sequence + 1, v);
            }
        }
        map_put_bytes(&v->summaries, buf_span(&name), memcpy(mem_alloc(sizeof(s)), &s, sizeof(s)));
    }
    buf_deinit(&name);
}

static void read_config(struct vhost_store *v, const char *path)
{
    const struct term *config;
    uint64_t count;
    if (import_dir_read_term(v->reading->dir, path, &v->arena, &config) != RC_OK) {
        return;
    }
    if (term_is_record(config, "segment_entry_count", 2) && term_u64(term_at(config, 1), &count) &&
        count > 0 && count <= INDEX_V1_SEGMENT_ENTRIES_MAX) {
        v->segment_entries = (uint32_t)count;
    } else {
        import_damage(v->reading->dir, path, 0, "it has no valid segment_entry_count");
    }
}

struct vhost_store *vhost_store_open(struct reading *reading, const char *folder)
{
    struct vhost_store *v = mem_alloc(sizeof(*v));
    *v = (struct vhost_store){.reading = reading,
                              .shared_folder = import_path(folder, "msg_store_persistent"),
                              .segment_entries = INDEX_V1_SEGMENT_ENTRIES_MAX};
    map_init_bytes(&v->summaries);
    read_config(v, import_path(folder, ".config").text);
    v->is_clean =
        import_dir_kind(reading->dir, import_path(v->shared_folder.text, "clean.dot").text) == IMPORT_FILE;
    if (v->is_clean) {
        dets_read(reading->dir, import_path(folder, "recovery.dets").text, add_summary, v);
    }
    return v;
}

void vhost_store_close(struct vhost_store *v)
{
    uint32_t pos = 0;
    for (struct summary *s; (s = map_next(&v->summaries, &pos, NULL, NULL));) {
        map_deinit(&s->returned);
        free(s);
    }
    map_deinit(&v->summaries);
    if (v->shared) {
        shared_store_close(v->shared);
    }
    term_arena_deinit(&v->arena);
    rabbit_buffers_deinit(&v->buffers);
    free(v);
}

bool vhost_store_is_clean(const struct vhost_store *v)
{
    return v->is_clean;
}

// ---- both indexes as one ----

// A crash while a queue changes its version leaves both, and some entries are then in each.
struct indexes {
    struct index_v1 *v1;
    struct index_v2 *v2;
    struct index_entry of_v1, of_v2;
    bool has_v1, has_v2;  // That entry has been read, and not given yet.
    bool is_v1_abandoned;
};

static const struct summary *summary_of(const struct vhost_store *v, const char *folder)
{
    const char *slash = strrchr(folder, '/');
    return map_get_bytes(&v->summaries, span_str(slash ? slash + 1 : folder));
}

// If RabbitMQ goes to version 2 after a crash, it overlooks an index of version 1 that is only a journal. The
// file stays, and other messages get its sequence numbers.
static struct indexes indexes_open(const struct vhost_store *v, struct import_dir *dir, const char *folder)
{
    struct indexes x = {.v1 = index_v1_open(dir, folder, v->segment_entries),
                        .v2 = index_v2_open(dir, folder)};
    const struct summary *summary = summary_of(v, folder);
    if (summary) {
        x.is_v1_abandoned = summary->is_of_v2;
    } else {
        x.is_v1_abandoned = index_v2_has_segments(x.v2) && !index_v1_has_segments(x.v1);
    }
    if (x.is_v1_abandoned && index_v1_next(x.v1, &x.of_v1)) {
        import_note(dir, folder, 0,
                    "the messages of an old index are left out, as RabbitMQ no longer reads it");
    }
    return x;
}

// Of two copies it gives that of version 1, which does not depend on the queue's store.
static const struct index_entry *indexes_next(struct indexes *x)
{
    if (!x->has_v1 && !x->is_v1_abandoned) {
        x->has_v1 = index_v1_next(x->v1, &x->of_v1);
    }
    x->has_v2 = x->has_v2 || index_v2_next(x->v2, &x->of_v2);
    if (x->has_v2 && (!x->has_v1 || x->of_v2.sequence < x->of_v1.sequence)) {
        x->has_v2 = false;
        return &x->of_v2;
    }
    if (!x->has_v1) {
        return NULL;
    }
    x->has_v1 = false;
    x->has_v2 = x->has_v2 && x->of_v2.sequence != x->of_v1.sequence;
    return &x->of_v1;
}

static void indexes_close(struct indexes *x)
{
    index_v1_close(x->v1);
    index_v2_close(x->v2);
}

uint64_t vhost_store_first_expiry(const struct vhost_store *v, const char *folder)
{
    struct import_dir quiet = import_dir_quiet(v->reading->dir);
    struct indexes x = indexes_open(v, &quiet, folder);
    const struct index_entry *e = indexes_next(&x);
    while (e && !e->is_persistent) {
        e = indexes_next(&x);
    }
    const uint64_t at_us = e && e->expires_at_us != 0 ? e->expires_at_us : UINT64_MAX;
    indexes_close(&x);
    import_dir_close(&quiet);
    return at_us;
}

// ---- messages ----

static enum index_fetch fetch(struct vhost_store *v, struct indexes *x, const struct index_entry *e,
                              const struct term **out, struct index_position *at)
{
    term_arena_reset(&v->arena);
    switch (e->place) {
    case INDEX_EMBEDDED:
        if (term_decode(&v->arena, e->term, out) != RC_OK ||
            !span_equal(rabbit_message_id(*out), span_of(e->id, sizeof(e->id)))) {
            return FETCH_DAMAGED;
        }
        reading_advance(v->reading, e->term.len);
        return FETCH_FOUND;
    case INDEX_IN_QUEUE_STORE:
        reading_advance(v->reading, e->store_bytes);
        return index_v2_fetch(x->v2, e, &v->arena, out, at);
    case INDEX_IN_SHARED_STORE:
        if (!v->shared) {
            v->shared = shared_store_open(v->reading, v->shared_folder.text);
        }
        reading_advance(v->reading, e->body_bytes);
        return shared_store_fetch(v->shared, e->id, &v->arena, out, at);
    default:
        return FETCH_ABSENT;
    }
}

// After a crash there is no summary, and any message may have been delivered.
static bool was_delivered(const struct summary *summary, const struct index_entry *e)
{
    if (!summary || map_get(&summary->returned, e->sequence + 1)) {
        return true;
    }
    return summary->has_first_undelivered ? e->sequence < summary->first_undelivered : e->is_marked_delivered;
}

static bool read_message(struct vhost_store *v, struct indexes *x, const struct index_entry *e,
                         const struct summary *summary, struct stored_message *out)
{
    struct import_dir *dir = v->reading->dir;
    struct index_position at = e->at;
    const struct term *term = NULL;
    const enum index_fetch result = fetch(v, x, e, &term, &at);
    if (v->reading->failure.len > 0) {
        return false;
    }
    if (result == FETCH_ABSENT && !summary) {
        import_note(dir, at.path, at.offset,
                    "a message was dropped, because the crash left it without content");
        return false;
    }
    const char *why = "its record is malformed, or fails its check";
    if (result == FETCH_ABSENT) {
        why = e->place == INDEX_IN_SHARED_STORE ? "it is not in msg_store_persistent, or only in part"
                                                : "it is missing or cut short";
    } else if (result == FETCH_FOUND) {
        why = rabbit_message_read(term, was_delivered(summary, e), &v->buffers, out);
    }
    if (why) {
        import_damage(dir, at.path, at.offset, "a message cannot be read: %s", why);
    }
    return !why;
}

static int64_t ttl_of(const struct index_entry *e, int64_t now_ms)
{
    if (e->expires_at_us == 0) {
        return -1;
    }
    const int64_t at_ms = (int64_t)(e->expires_at_us / 1000);
    return at_ms > now_ms ? at_ms - now_ms : 0;
}

void vhost_store_read(struct vhost_store *v, const char *folder, vhost_store_message_fn *each, void *ctx,
                      struct reading_counts *counts)
{
    struct reading *r = v->reading;
    const struct summary *summary = summary_of(v, folder);
    struct indexes x = indexes_open(v, r->dir, folder);
    uint64_t indexed = 0;
    for (const struct index_entry *e; r->failure.len == 0 && (e = indexes_next(&x));) {
        if (!e->is_persistent) {
            counts->transient++;
            continue;
        }
        indexed++;
        struct stored_message m = {0};
        if (each && !read_message(v, &x, e, summary, &m)) {
            counts->dropped++;
            continue;
        }
        const int64_t ttl_ms = ttl_of(e, r->now_ms);
        counts->messages++;
        counts->bytes += each ? m.body.len : e->body_bytes;
        counts->expired += ttl_ms == 0;
        if (each) {
            each(ctx, &m, ttl_ms);
        }
    }
    indexes_close(&x);
    if (summary && indexed < summary->messages && r->failure.len == 0) {
        counts->dropped += summary->messages - indexed;
        import_error(r->dir, folder,
                     "its index has %" PRIu64 " messages, but RabbitMQ had %" PRIu64 " when it stopped",
                     indexed, summary->messages);
    } else if (summary && indexed > summary->messages) {
        import_note(r->dir, folder, 0, "its index lacks acknowledgements, so %" PRIu64 " messages come again",
                    indexed - summary->messages);
    }
}
