// SPDX-License-Identifier: Apache-2.0
// Checks a whole document before any of it is imported (definitions.h).
//
// It goes through the entries in the order of the import and notes what each would add, so that a later entry
// is checked against the cluster as it will be by then. A max-queues that the document itself sets applies
// only to queues that are declared later, because a limit can be set below what a vhost already has.
#include "node/base/map.h"
#include "node/mgmt/definitions/definitions.h"
#include <stdlib.h>

// A vhost as it will be.
struct planned_vhost {
    struct broker_vhost *now;  // NULL if it is new.
    const char *queue_type;
    int64_t max_queues;
    struct map exchanges, queues;  // The new ones: name -> 1 + type.
};

struct plan {
    struct broker *broker;
    bool is_backup;
    struct map users;   // The names in the document.
    struct map vhosts;  // name -> struct planned_vhost, made on first use.
    struct buf arguments, why;
};

static const char *text_of(json_t *entry, const char *key)
{
    return json_string_value(json_object_get(entry, key));
}

static struct planned_vhost *plan_vhost(struct plan *p, const char *name, bool may_be_new)
{
    struct planned_vhost *v = map_get_bytes(&p->vhosts, span_str(name));
    struct broker_vhost *now = broker_vhost_find(p->broker, span_str(name));
    if (!v && (now || may_be_new)) {
        v = mem_alloc(sizeof(*v));
        *v = (struct planned_vhost){
            .now = now,
            .queue_type = now ? broker_vhost_queue_type(now) : broker_queue_type(p->broker),
            .max_queues = now && !p->is_backup ? broker_vhost_info(now)->max_queues : BROKER_NO_LIMIT};
        map_init_bytes(&v->exchanges);
        map_init_bytes(&v->queues);
        map_put_bytes(&p->vhosts, span_str(name), v);
    }
    return v;
}

static struct planned_vhost *vhost_of(struct plan *p, json_t *entry)
{
    const char *name = NULL;
    if (!entry_text(entry, "vhost", &name, &p->why)) {
        return NULL;
    }
    struct planned_vhost *v = plan_vhost(p, name, false);
    if (!v) {
        buf_printf(&p->why, "the vhost is neither in the definitions nor in the cluster");
    }
    return v;
}

static bool find_exchange(const struct planned_vhost *v, struct span name, enum exchange_type *type)
{
    const struct broker_exchange *now = v->now ? broker_exchange_find(v->now, name) : NULL;
    const uintptr_t planned = (uintptr_t)map_get_bytes(&v->exchanges, name);
    if (now || planned) {
        *type = now ? now->type : (enum exchange_type)(planned - 1);
    }
    return now || planned || broker_is_predeclared(name, type);
}

static bool find_queue(const struct planned_vhost *v, struct span name, enum queue_type *type)
{
    const struct broker_queue *now = v->now ? broker_queue_find(v->now, name) : NULL;
    const uintptr_t planned = (uintptr_t)map_get_bytes(&v->queues, name);
    if (now || planned) {
        *type = now ? now->type : (enum queue_type)(planned - 1);
    }
    return now || planned;
}

// ---- one function per section ----

static void note_vhost(struct plan *p, json_t *entry)
{
    struct planned_vhost *v = plan_vhost(p, text_of(entry, "name"), true);
    const char *type = text_of(entry_field(entry, "metadata"), "default_queue_type");
    type = type ? type : text_of(entry, "default_queue_type");
    enum queue_type parsed;
    if (type) {
        v->queue_type = queue_type_parse(span_str(type), &parsed) ? type : broker_queue_type(p->broker);
    }
    if (json_object_get(entry_field(entry, "limits"), "max-queues")) {
        v->max_queues = BROKER_NO_LIMIT;
    }
}

static bool check_permission(struct plan *p, struct planned_vhost *v, json_t *entry, bool is_topic)
{
    const struct span user = span_str(text_of(entry, "user"));
    enum exchange_type type;
    if (!map_get_bytes(&p->users, user) && !broker_user_exists(p->broker, user)) {
        buf_printf(&p->why, "the user is neither in the definitions nor in the cluster");
    } else if (is_topic && (text_of(entry, "exchange")[0] == '\0' ||
                            !find_exchange(v, span_str(text_of(entry, "exchange")), &type))) {
        buf_printf(&p->why, "the exchange '%s' is neither in the definitions nor in the cluster",
                   text_of(entry, "exchange"));
    }
    return p->why.len == 0;
}

static bool check_exchange(struct plan *p, struct planned_vhost *v, json_t *entry)
{
    struct broker_exchange_declare d;
    enum exchange_type type, existing;
    if (!entry_read_exchange(entry, &d, &type, &p->arguments, &p->why)) {
        return false;
    }
    if (!find_exchange(v, d.name, &existing)) {
        map_put_bytes(&v->exchanges, d.name, (void *)(uintptr_t)(1 + type));
    }
    return true;
}

static bool check_queue(struct plan *p, struct planned_vhost *v, json_t *entry)
{
    struct broker_queue_declare d;
    enum queue_type type, existing;
    if (!entry_read_queue(entry, v->queue_type, &d, &type, &p->arguments, &p->why)) {
        return false;
    }
    if (find_queue(v, d.name, &existing)) {
        return true;
    }
    map_put_bytes(&v->queues, d.name, (void *)(uintptr_t)(1 + type));
    const int64_t count = (int64_t)map_count(&v->queues) + (v->now ? broker_vhost_queue_count(v->now) : 0);
    if (v->max_queues >= 0 && count > v->max_queues) {
        buf_printf(&p->why, "it would exceed the vhost's limit of %lld queues", (long long)v->max_queues);
        return false;
    }
    return true;
}

// A binding with a missing end is no error: RabbitMQ exports the bindings of objects that it leaves out.
static bool check_binding(struct plan *p, struct planned_vhost *v, json_t *entry)
{
    struct broker_bind d;
    enum exchange_type source, destination;
    enum queue_type queue;
    if (!entry_read_binding(entry, &d, &p->arguments, &p->why)) {
        return false;
    }
    if (d.source.len == 0 || d.destination.len == 0) {
        buf_printf(&p->why, "the default exchange cannot be bound");
        return false;
    }
    const bool has_both_ends =
        find_exchange(v, d.source, &source) &&
        (d.to_queue ? find_queue(v, d.destination, &queue) : find_exchange(v, d.destination, &destination));
    return !has_both_ends ||
           exchange_type_check_binding(source, d.key, d.arguments, d.to_queue ? &queue : NULL, &p->why);
}

// For the sections whose entry_put function can check without writing.
static bool check_alone(struct plan *p, enum definitions_section s, json_t *entry)
{
    struct entry_put put = {.broker = p->broker, .why = p->why};
    const bool ok = definitions_sections[s].put(&put, entry);
    p->why = put.why;
    return ok;
}

static bool check_in_vhost(struct plan *p, enum definitions_section s, json_t *entry)
{
    struct planned_vhost *v = vhost_of(p, entry);
    if (!v) {
        return false;
    }
    p->arguments.len = 0;
    switch (s) {
    case SECTION_EXCHANGES:
        return check_exchange(p, v, entry);
    case SECTION_QUEUES:
        return check_queue(p, v, entry);
    case SECTION_BINDINGS:
        return check_binding(p, v, entry);
    case SECTION_PERMISSIONS:
    case SECTION_TOPIC_PERMISSIONS:
        return check_alone(p, s, entry) && check_permission(p, v, entry, s == SECTION_TOPIC_PERMISSIONS);
    default:
        if (!check_alone(p, s, entry)) {
            return false;
        }
        if (s == SECTION_PARAMETERS && strcmp(text_of(entry, "component"), "vhost-limits") == 0) {
            v->max_queues = BROKER_NO_LIMIT;
        }
        return true;
    }
}

static bool check_entry(struct plan *p, enum definitions_section s, json_t *entry)
{
    if (s != SECTION_USERS && s != SECTION_VHOSTS && s != SECTION_GLOBAL_PARAMETERS) {
        return check_in_vhost(p, s, entry);
    }
    if (!check_alone(p, s, entry)) {
        return false;
    }
    if (s == SECTION_USERS) {
        map_put_bytes(&p->users, span_str(text_of(entry, "name")), entry);
    } else if (s == SECTION_VHOSTS) {
        note_vhost(p, entry);
    }
    return true;
}

static void plan_deinit(struct plan *p)
{
    uint32_t pos = 0;
    for (struct planned_vhost *v; (v = map_next(&p->vhosts, &pos, NULL, NULL));) {
        map_deinit(&v->exchanges);
        map_deinit(&v->queues);
        free(v);
    }
    map_deinit(&p->vhosts);
    map_deinit(&p->users);
    buf_deinit(&p->arguments);
    buf_deinit(&p->why);
}

// Without `refused` it stops at the first mistake, and explains it in `why`.
static bool check_all(struct broker *b, json_t *document, bool is_backup, definitions_refused_fn *refused,
                      void *ctx, struct buf *why)
{
    struct plan p = {.broker = b, .is_backup = is_backup};
    map_init_bytes(&p.users);
    map_init_bytes(&p.vhosts);
    bool ok = true;
    for (int s = 0; ok && s < SECTIONS; s++) {
        json_t *section = json_object_get(document, definitions_sections[s].key);
        for (size_t i = 0; ok && i < json_array_size(section); i++) {
            json_t *entry = json_array_get(section, i);
            ok = json_is_null(entry) || check_entry(&p, s, entry);
            if (!ok && refused) {
                refused(ctx, s, entry, buf_span(&p.why));
                json_array_set_new(section, i, json_null());
                p.why.len = 0;
                ok = true;
            } else if (!ok) {
                definitions_describe(s, i, entry, why);
                buf_span_bytes(why, buf_span(&p.why));
            }
        }
    }
    plan_deinit(&p);
    return ok;
}

bool definitions_check(struct broker *b, json_t *document, struct buf *why)
{
    return check_all(b, document, false, NULL, NULL, why);
}

void definitions_remove_refused(struct broker *b, json_t *document, bool is_backup,
                                definitions_refused_fn *refused, void *ctx)
{
    check_all(b, document, is_backup, refused, ctx, NULL);
}
