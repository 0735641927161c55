// SPDX-License-Identifier: Apache-2.0
// The runtime parameters of a vhost that are stored as they were given (parameters.h).
#include "node/broker/parameters.h"
#include "node/broker/record.h"
#include <stdlib.h>

struct parameter {
    struct broker_parameter pub;  // Points into the other fields.
    char *component, *name, *author;
    json_t *value;
};

static void parameter_free(struct parameter *p)
{
    if (p) {
        free(p->component);
        free(p->name);
        free(p->author);
        json_decref(p->value);
        free(p);
    }
}

// Returns NULL if the record cannot be read.
static struct parameter *parameter_create(struct span component, struct span name,
                                          const struct meta_change *c)
{
    Warren__ParameterRecord *r = warren__parameter_record__unpack(NULL, c->payload.len, c->payload.ptr);
    json_t *value = r ? json_loads(r->json, JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL) : NULL;
    struct parameter *p = value ? mem_alloc(sizeof(*p)) : NULL;
    if (p) {
        *p = (struct parameter){.component = mem_strndup(component.ptr, component.len),
                                .name = mem_strndup(name.ptr, name.len),
                                .author = mem_strndup(r->author, strlen(r->author)),
                                .value = value};
        p->pub = (struct broker_parameter){p->component,          p->name,   value, p->author,
                                           r->is_author_external, c->version};
    }
    warren__parameter_record__free_unpacked(r, NULL);
    return p;
}

void vhost_parameter_told(struct broker_vhost *v, const struct meta_change *c)
{
    const struct span component = c->path->names[3], name = c->path->names[4];
    struct map *by_name = map_get_bytes(&v->parameters, component);
    if (!by_name) {
        by_name = mem_alloc(sizeof(*by_name));
        map_init_bytes(by_name);
        map_put_bytes(&v->parameters, component, by_name);
    }
    parameter_free(map_remove_bytes(by_name, name));
    struct parameter *p = c->is_deleted ? NULL : parameter_create(component, name, c);
    if (p) {
        map_put_bytes(by_name, name, p);
    }
}

void vhost_parameters_deinit(struct broker_vhost *v)
{
    uint32_t pos = 0;
    for (struct map *by_name; (by_name = map_next(&v->parameters, &pos, NULL, NULL));) {
        uint32_t at = 0;
        for (struct parameter *p; (p = map_next(by_name, &at, NULL, NULL));) {
            parameter_free(p);
        }
        map_deinit(by_name);
        free(by_name);
    }
    map_deinit(&v->parameters);
}

// ---- lookups ----

const struct broker_parameter *broker_vhost_parameter_find(struct broker_vhost *v, const char *component,
                                                           const char *name)
{
    const struct map *by_name = map_get_bytes(&v->parameters, span_str(component));
    const struct parameter *p = by_name ? map_get_bytes(by_name, span_str(name)) : NULL;
    return p ? &p->pub : NULL;
}

// The parameters of the next component that matches, or NULL.
static const struct map *next_component(const struct broker_vhost *v, const char *component, uint32_t *pos)
{
    struct span name;
    const struct map *by_name;
    do {
        by_name = map_next(&v->parameters, pos, NULL, &name);
    } while (by_name && component && !span_equal(name, span_str(component)));
    return by_name;
}

void broker_vhost_parameter_each(struct broker_vhost *v, const char *component, broker_parameter_fn *each,
                                 void *ctx)
{
    uint32_t pos = 0;
    for (const struct map *by_name; (by_name = next_component(v, component, &pos));) {
        uint32_t at = 0;
        for (const struct parameter *p; (p = map_next(by_name, &at, NULL, NULL));) {
            each(ctx, &p->pub);
        }
    }
}

uint32_t broker_vhost_parameter_count(const struct broker_vhost *v, const char *component)
{
    uint32_t pos = 0, count = 0;
    for (const struct map *by_name; (by_name = next_component(v, component, &pos));) {
        count += map_count(by_name);
    }
    return count;
}

// ---- changes ----

void broker_vhost_parameter_put(struct broker *b, const char *vhost, const struct broker_parameter *p,
                                broker_done_fn *done, void *ctx)
{
    char *json = json_dumps(p->value, JSON_ENCODE_ANY | JSON_COMPACT);
    Warren__ParameterRecord r = WARREN__PARAMETER_RECORD__INIT;
    r.json = record_text(json);
    r.author = record_text(p->author);
    r.is_author_external = p->is_author_external;
    const struct record_edit edit = {.path = path_vhost_parameter(vhost, p->component, span_str(p->name)),
                                     .fields = &r.base,
                                     .needs = {path_vhost(span_str(vhost))},
                                     .feature = "shovels and federation upstreams",
                                     .is_of_fourth_level = true};
    record_edit(b, &edit, done, ctx);
    free(json);
}

static void on_deleted(struct op *op, const struct meta_result *r)
{
    if (r->rc == RC_OK) {
        op_ok(op);
    } else {
        op_refuse(op, r->rc, 406, "the parameter was not deleted: %s", rc_text(r->rc));
    }
}

void broker_vhost_parameter_delete(struct broker *b, const char *vhost, const char *component,
                                   const char *name, uint64_t version, broker_done_fn *done, void *ctx)
{
    const struct meta_path path = path_vhost_parameter(vhost, component, span_str(name));
    if (version == 0) {
        record_edit(b, &(struct record_edit){.path = path, .how = PUT_EXISTING}, done, ctx);
        return;
    }
    struct op *op = op_create(b, NULL, span_str(""), done, ctx);
    op->committed = on_deleted;
    struct meta_command c;
    meta_command_init(&c);
    meta_delete(&c, &path, META_IF_VERSION, version);
    op_submit(op, &c);
}
