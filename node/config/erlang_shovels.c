// SPDX-License-Identifier: Apache-2.0
// RabbitMQ's static shovels, in their present form and in that of versions before 3.7.
//
// A shovel is collected whole or not at all, because half of one could move messages to the wrong place.
// node/link/shovel checks the values. No message shows a value, which may be a URI with a password.
#include "node/base/escape.h"
#include "node/config/erlang_settings.h"
#include <jansson.h>
#include <stdlib.h>

enum part { WHOLE = 1, SOURCE = 2, DESTINATION = 4, PUBLISH_FIELDS = 8 };

enum shape {
    PART,          // Further pairs, which are the part `inner`.
    TEXT,          // One value.
    WORD,          // An atom, whose underscores become hyphens.
    URIS,          // One text or a list of them.
    TABLE,         // [{Name, Value} | {Name, Type, Value}]
    DECLARATIONS,  // [Method | {Method, Fields}]
    OFF,           // Warren can only apply the value that turns it off.
};

static const struct field {
    unsigned parts;  // Where it may stand. The older form has most fields in the whole.
    const char *names;
    enum shape shape;
    const char *key;
    enum part inner;
} fields[] = {
    {WHOLE, "source|sources", PART, .inner = SOURCE},
    {WHOLE, "destination|destinations", PART, .inner = DESTINATION},
    {WHOLE, "ack_mode", WORD, .key = "ack-mode"},
    {WHOLE, "reconnect_delay", TEXT, .key = "reconnect-delay"},
    {SOURCE, "protocol", TEXT, .key = "src-protocol"},
    {SOURCE, "uris|broker|brokers", URIS, .key = "src-uri"},
    {SOURCE, "declarations", DECLARATIONS, .key = "src-declarations"},
    {SOURCE, "source_address", TEXT, .key = "src-address"},
    {SOURCE, "consumer_args", TABLE, .key = "src-consumer-args"},
    {SOURCE, "consumer_name", TEXT, .key = "src-consumer-name"},
    {SOURCE | WHOLE, "queue", TEXT, .key = "src-queue"},
    {SOURCE | WHOLE, "prefetch_count", TEXT, .key = "src-prefetch-count"},
    {SOURCE | WHOLE, "delete_after|delete_after_duration", .shape = OFF},
    {DESTINATION, "protocol", TEXT, .key = "dest-protocol"},
    {DESTINATION, "uris|broker|brokers", URIS, .key = "dest-uri"},
    {DESTINATION, "declarations", DECLARATIONS, .key = "dest-declarations"},
    {DESTINATION, "dest_exchange", TEXT, .key = "dest-exchange"},
    {DESTINATION, "dest_routing_key", TEXT, .key = "dest-exchange-key"},
    {DESTINATION, "target_address", TEXT, .key = "dest-address"},
    {DESTINATION, "properties", TABLE, .key = "dest-properties"},
    {DESTINATION, "application_properties", TABLE, .key = "dest-application-properties"},
    {DESTINATION, "message_annotations", TABLE, .key = "dest-message-annotations"},
    {DESTINATION | WHOLE, "publish_properties", TABLE, .key = "dest-publish-properties"},
    {DESTINATION | WHOLE, "publish_fields", PART, .inner = PUBLISH_FIELDS},
    {DESTINATION | WHOLE, "add_forward_headers", TEXT, .key = "dest-add-forward-headers"},
    {DESTINATION | WHOLE, "add_timestamp_header", TEXT, .key = "dest-add-timestamp-header"},
    {PUBLISH_FIELDS, "exchange", TEXT, .key = "dest-exchange"},
    {PUBLISH_FIELDS, "routing_key", TEXT, .key = "dest-exchange-key"},
};

struct reading {
    const struct erlang_place *place;
    const char *name;
    bool is_old_form;
    json_t *keys;
};

static bool is_atom(const struct erlang_term *t, const char *names)
{
    return t->type == ERLANG_ATOM && choice_index(span_str(names), span_str(t->text)) >= 0;
}

// ---- Values. Each function gives NULL if the term does not have its form. ----

static json_t *text_of(const struct erlang_term *t)
{
    const bool is_text = t->text && t->type != ERLANG_FUNCTION && strlen(t->text) == t->text_len;
    return is_text ? json_string(t->text) : NULL;
}

static json_t *array_of(const struct erlang_term *t, json_t *(*item_of)(const struct erlang_term *))
{
    json_t *array = t->type == ERLANG_LIST ? json_array() : NULL;
    for (uint32_t i = 0; array && i < t->count; i++) {
        if (json_array_append_new(array, item_of(&t->items[i])) != 0) {
            json_decref(array);
            return NULL;
        }
    }
    return array;
}

static json_t *table_of(const struct erlang_term *t);

// A tuple ends with an AMQP type and a value.
static json_t *value_of(const struct erlang_term *t)
{
    if (t->type == ERLANG_TUPLE && t->count >= 2) {
        const struct erlang_term *type = &t->items[t->count - 2], *value = type + 1;
        if (is_atom(type, "encrypted|decimal")) {
            return NULL;
        }
        return is_atom(type, "array") ? array_of(value, value_of) : value_of(value);
    }
    switch (t->type) {
    case ERLANG_INTEGER:
        return json_integer(strtoll(t->text, NULL, 10));
    case ERLANG_FLOAT:
        return json_real(strtod(t->text, NULL));
    case ERLANG_LIST:
        return table_of(t);
    default:
        return is_atom(t, "true|false") ? json_boolean(is_atom(t, "true")) : text_of(t);
    }
}

// A bare atom stands for {Atom, true}.
static bool add_member(json_t *table, const struct erlang_term *t)
{
    if (t->type == ERLANG_ATOM) {
        return json_object_set_new(table, t->text, json_true()) == 0;
    }
    if (t->type != ERLANG_TUPLE || t->count < 2 || t->count > 3) {
        return false;
    }
    return json_object_set_new(table, t->items[0].text, value_of(t->count == 2 ? &t->items[1] : t)) == 0;
}

static json_t *table_of(const struct erlang_term *t)
{
    json_t *table = t->type == ERLANG_LIST ? json_object() : NULL;
    for (uint32_t i = 0; table && i < t->count; i++) {
        if (!add_member(table, &t->items[i])) {
            json_decref(table);
            return NULL;
        }
    }
    return table;
}

static json_t *declaration_of(const struct erlang_term *t)
{
    const bool has_fields = t->type == ERLANG_TUPLE && t->count == 2;
    json_t *declaration = has_fields ? table_of(&t->items[1]) : json_object();
    if (json_object_set_new(declaration, "method", text_of(has_fields ? &t->items[0] : t)) != 0) {
        json_decref(declaration);
        return NULL;
    }
    json_object_del(declaration, "ticket");  // These two do not change what is declared.
    json_object_del(declaration, "nowait");
    return declaration;
}

static json_t *uris_of(const struct erlang_term *t)
{
    json_t *uris = array_of(t, text_of);
    if (!uris) {
        return text_of(t);
    }
    struct buf joined = {0};
    for (size_t i = 0; i < json_array_size(uris); i++) {
        buf_printf(&joined, "%s%s", i > 0 ? " " : "", json_string_value(json_array_get(uris, i)));
    }
    json_t *text = joined.len > 0 ? json_stringn((const char *)joined.ptr, joined.len) : NULL;
    buf_deinit(&joined);
    json_decref(uris);
    return text;
}

static json_t *word_of(const struct erlang_term *t)
{
    const char *underscore = t->type == ERLANG_ATOM ? strchr(t->text, '_') : NULL;
    if (!underscore) {
        return NULL;
    }
    return json_sprintf("%.*s-%s", (int)(underscore - t->text), t->text, underscore + 1);
}

static json_t *shaped(const struct erlang_term *t, enum shape shape)
{
    switch (shape) {
    case WORD:
        return word_of(t);
    case URIS:
        return uris_of(t);
    case TABLE:
        return table_of(t);
    case DECLARATIONS:
        return array_of(t, declaration_of);
    default:
        return text_of(t);
    }
}

// ---- The definition ----

static bool give_up(const struct reading *r, const struct erlang_term *t, const char *what, const char *why)
{
    loader_warn(r->place->source->loader, erlang_origin(r->place, t),
                "the shovel '%s' is left out, because '%s' %s", escape_name(span_str(r->name)).text,
                escape_name(span_str(what)).text, why);
    return false;
}

static const struct field *field_named(const struct reading *r, enum part part,
                                       const struct erlang_term *name)
{
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++) {
        unsigned parts = fields[i].parts;
        if ((parts & WHOLE) && parts != WHOLE) {
            parts = r->is_old_form ? WHOLE : parts - WHOLE;
        }
        if ((parts & part) && is_atom(name, fields[i].names)) {
            return &fields[i];
        }
    }
    return NULL;
}

static bool read_part(struct reading *r, enum part part, const char *name, const struct erlang_term *t);

static bool read_pair(struct reading *r, enum part part, const struct erlang_term *pair)
{
    const struct erlang_term *value = &pair->items[1];
    const char *name = pair->items[0].text;
    const struct field *f = field_named(r, part, &pair->items[0]);
    if (!f) {
        loader_warn(r->place->source->loader, erlang_origin(r->place, pair),
                    "'%s' has no effect in this place of the shovel '%s'", escape_name(span_str(name)).text,
                    escape_name(span_str(r->name)).text);
        return true;
    }
    if (f->shape == PART) {
        return read_part(r, f->inner, name, value);
    }
    if (f->shape == OFF) {
        return is_atom(value, "never|undefined") || give_up(r, pair, name, "is only for dynamic shovels");
    }
    if (json_object_get(r->keys, f->key)) {
        return give_up(r, pair, name, "is given twice");
    }
    return json_object_set_new(r->keys, f->key, shaped(value, f->shape)) == 0 ||
           give_up(r, pair, name, "is encrypted or does not have a form that Warren can apply");
}

static bool read_part(struct reading *r, enum part part, const char *name, const struct erlang_term *t)
{
    if (t->type != ERLANG_LIST) {
        return give_up(r, t, name, "is not a list of pairs");
    }
    for (uint32_t i = 0; i < t->count; i++) {
        const struct erlang_term *pair = &t->items[i];
        if (pair->type != ERLANG_TUPLE || pair->count != 2 || pair->items[0].type != ERLANG_ATOM) {
            return give_up(r, pair, name, "is not a list of pairs");
        }
        if (!read_pair(r, part, pair)) {
            return false;
        }
    }
    return true;
}

static void put_keys(const struct reading *r, const char *origin)
{
    struct node_config *c = r->place->source->loader->config;
    // An empty name stands for the queue that was declared last. RabbitMQ declares only what is listed.
    if (json_string_length(json_object_get(r->keys, "src-queue")) == 0) {
        json_object_del(r->keys, "src-queue");
    } else {
        json_object_set_new(r->keys, "src-predeclared", json_true());
    }
    const char *key;
    json_t *value;
    json_object_foreach(r->keys, key, value)
    {
        char *json = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);
        const char *text = json_is_string(value) ? json_string_value(value) : json;
        setting_put(c, config_text(c, "%s.%s", r->place->key, key), text, origin)->is_optional = true;
        free(json);
    }
    struct config_shovel *shovel =
        config_group_named(c, &c->shovels.statics, config_text(c, "%s", r->name), sizeof(*shovel));
    shovel->erlang_origin = config_text(c, "%s", origin);
}

void erlang_shovel_collect(const struct erlang_place *p, const char *name, const struct erlang_term *t)
{
    struct node_config *c = p->source->loader->config;
    struct reading r = {p, name, .is_old_form = !erlang_member(t, "source"), .keys = json_object()};
    if (node_config_origin_under(c, config_text(c, "%s.", p->key))) {
        give_up(&r, t, p->key, "is defined already");
    } else if (c->settings_count + CONFIG_SHOVEL_KEYS > CONFIG_SETTINGS_MAX) {
        give_up(&r, t, name, "would make too many settings");
    } else if (read_part(&r, WHOLE, name, t)) {
        put_keys(&r, erlang_origin(p, t));
    }
    json_decref(r.keys);
}
