// SPDX-License-Identifier: Apache-2.0
// Writing an Erlang term as keys and values of rabbitmq.conf. Whether a value is valid is left to its key. No
// message shows a value, which may be a password.
#include "node/base/escape.h"
#include "node/config/erlang_keys.h"
#include "node/config/erlang_settings.h"
#include <fnmatch.h>
#include <jansson.h>
#include <stdlib.h>

enum { NAME_BYTES_MAX = 255, PATH_BYTES_MAX = 1000 };

static const char wrong_form[] = "its value does not have a form that Warren can apply";

static struct node_config *config_of(const struct erlang_place *p)
{
    return p->source->loader->config;
}

// ---- places ----

static const char *with_escaped_dots(struct node_config *c, const char *name)
{
    struct buf out = {0};
    for (const char *at = name; *at; at++) {
        buf_bytes(&out, "\\", *at == '.');
        buf_u8(&out, (uint8_t)*at);
    }
    buf_u8(&out, 0);
    const char *text = config_text(c, "%s", (const char *)out.ptr);
    buf_deinit(&out);
    return text;
}

// The same path, with more added to its key.
static struct erlang_place extended(const struct erlang_place *p, const char *more)
{
    struct erlang_place longer = *p;
    if (p->key) {
        longer.key = config_text(config_of(p), "%s%s%s", p->key, p->key[0] && more[0] ? "." : "", more);
    }
    return longer;
}

static struct erlang_place numbered(const struct erlang_place *p, uint32_t index)
{
    return extended(p, config_text(config_of(p), "%u", index + 1));
}

struct erlang_place erlang_place_below(const struct erlang_place *outer, const char *name)
{
    name = with_escaped_dots(config_of(outer), name);
    const char *path = config_text(config_of(outer), "%s.%s", outer->path, name);
    const char *key = erlang_rule_find(path)->key;
    struct erlang_place p = extended(outer, key ? key : name);
    p.path = path;
    if (key && key[0] == '/') {
        p.key = key + 1;
    }
    return p;
}

const char *erlang_origin(const struct erlang_place *p, const struct erlang_term *t)
{
    const struct erlang_source *s = p->source;
    return s->has_lines ? config_text(config_of(p), "%s, line %u", s->name, t->line) : s->name;
}

static void warn_of_unused(const struct erlang_place *p, const struct erlang_term *t, const char *reason)
{
    loader_warn(p->source->loader, erlang_origin(p, t), "'%s' has no effect in Warren, because %s",
                escape_name(span_str(p->path)).text, reason);
}

static void refuse(const struct erlang_place *p, const struct erlang_term *t, const char *reason)
{
    loader_add_obstacle(
        p->source->loader,
        (struct obstacle){.name = config_text(config_of(p), "%s", escape_name(span_str(p->path)).text),
                          .origin = erlang_origin(p, t),
                          .reason = reason,
                          .key = p->key,
                          .substitute = erlang_path_substitute(p->path)});
}

void erlang_value_reject(const struct erlang_place *p, const struct erlang_term *t, const char *reason)
{
    if (erlang_path_is_critical(p->path)) {
        refuse(p, t, reason);
    } else {
        warn_of_unused(p, t, reason);
    }
}

// ---- single values ----

static bool is_key_of_rabbitmq(const struct erlang_place *p)
{
    const struct config_sections *all = &p->source->loader->sections;
    struct key_match m;
    return p->key && (key_find(all, key_canonical(p->key), &m) || key_find_foreign(all, p->key));
}

// `text` is NULL if the term could not be written as one.
static void put(const struct erlang_place *p, const struct erlang_term *t, const char *text)
{
    struct node_config *c = config_of(p);
    if (!is_key_of_rabbitmq(p)) {
        erlang_value_reject(p, t, "no key of its configuration says the same");
    } else if (!text) {
        erlang_value_reject(p, t, wrong_form);
    } else if (c->settings_count >= CONFIG_SETTINGS_MAX) {
        refuse(p, t, "there are too many settings");
    } else {
        const char *origin =
            config_text(c, "%s (%s)", erlang_origin(p, t), escape_name(span_str(p->path)).text);
        struct config_setting *s = setting_put(c, key_canonical(p->key), text, origin);
        // A limit that is not valid stops the start, as it does in rabbitmq.conf.
        s->is_optional =
            !erlang_path_is_critical(p->path) && !strstr(p->key, "max") && !strstr(p->key, "limit");
    }
}

static void put_below(const struct erlang_place *p, const char *more, const struct erlang_term *t,
                      const char *text)
{
    const struct erlang_place below = extended(p, more);
    put(&below, t, text);
}

static bool is_atom(const struct erlang_term *t, const char *names)
{
    return t->type == ERLANG_ATOM && choice_index(span_str(names), span_str(t->text)) >= 0;
}

static bool is_tuple(const struct erlang_term *t, uint32_t count)
{
    return t->type == ERLANG_TUPLE && t->count == count;
}

// {127, 0, 0, 1}, or the eight numbers of an IPv6 address.
static const char *address_text(struct node_config *c, const struct erlang_term *t)
{
    const char *text = "";
    for (uint32_t i = 0; i < t->count; i++) {
        if (t->items[i].type != ERLANG_INTEGER) {
            return NULL;
        }
        const long long n = strtoll(t->items[i].text, NULL, 10);
        text = t->count == 4 ? config_text(c, "%s.%lld", text, n) : config_text(c, "%s:%llx", text, n);
    }
    return text + 1;
}

// NULL if the term is not a single value.
static const char *text_of(const struct erlang_place *p, const struct erlang_term *t)
{
    if (is_tuple(t, 4) || is_tuple(t, 8)) {
        return address_text(config_of(p), t);
    }
    const bool is_text = t->text && t->type != ERLANG_FUNCTION && strlen(t->text) == t->text_len;
    return is_text && !is_atom(t, "undefined") ? t->text : NULL;
}

// ---- pairs and lists ----

static const char *name_of(const struct erlang_term *t)
{
    const bool is_name = t->type == ERLANG_ATOM || t->type == ERLANG_STRING;
    return is_name && t->text_len > 0 && t->text_len <= NAME_BYTES_MAX && strlen(t->text) == t->text_len
               ? t->text
               : NULL;
}

static bool has_pairs(const struct erlang_term *t)
{
    for (uint32_t i = 0; t->type == ERLANG_LIST && i < t->count; i++) {
        if (is_tuple(&t->items[i], 2)) {
            return true;
        }
    }
    return t->type == ERLANG_MAP;
}

const struct erlang_term *erlang_member(const struct erlang_term *t, const char *name)
{
    for (uint32_t i = 0; t && t->type == ERLANG_MAP && i < t->count; i += 2) {
        if (is_atom(&t->items[i], name)) {
            return &t->items[i + 1];
        }
    }
    for (uint32_t i = 0; t && t->type == ERLANG_LIST && i < t->count; i++) {
        if (is_tuple(&t->items[i], 2) && is_atom(&t->items[i].items[0], name)) {
            return &t->items[i].items[1];
        }
    }
    return NULL;
}

typedef void pair_fn(const struct erlang_place *p, const char *name, const struct erlang_term *value,
                     uint32_t index);

// Visits a map or a list of pairs. In a list, a bare name stands for {Name, true}.
static void each_pair(const struct erlang_place *p, const struct erlang_term *t, pair_fn *visit)
{
    if ((t->type != ERLANG_MAP && t->type != ERLANG_LIST) || t->count > CONFIG_SETTINGS_MAX) {
        erlang_value_reject(p, t, wrong_form);
        return;
    }
    struct config_list names = {0};
    for (uint32_t i = 0; i < t->count; i += t->type == ERLANG_MAP ? 2 : 1) {
        const struct erlang_term *item = &t->items[i];
        const struct erlang_term yes = {
            .type = ERLANG_ATOM, .line = item->line, .text = "true", .text_len = 4};
        const bool is_pair = t->type == ERLANG_LIST && is_tuple(item, 2);
        const struct erlang_term *value = t->type == ERLANG_MAP ? item + 1 : is_pair ? &item->items[1] : &yes;
        const char *name = name_of(is_pair ? &item->items[0] : item);
        if (!name || strlen(p->path) > PATH_BYTES_MAX) {
            erlang_value_reject(p, item, wrong_form);
        } else if (config_list_has(&names, span_str(name))) {
            const struct erlang_place below = erlang_place_below(p, name);
            erlang_value_reject(&below, item, "it is given twice");
        } else {
            config_list_add(config_of(p), &names, (char *)name);
            visit(p, name, value, names.count - 1);
        }
    }
}

static void collect_pair(const struct erlang_place *p, const char *name, const struct erlang_term *value,
                         uint32_t index)
{
    (void)index;
    const struct erlang_place below = erlang_place_below(p, name);
    erlang_value_collect(&below, value);
}

// An empty list must not fall back to a default that allows more, as with auth_mechanisms. An empty group of
// options says nothing.
static void collect_empty(const struct erlang_place *p, const struct erlang_term *t)
{
    const struct erlang_place first = numbered(p, 0);
    struct key_match m;
    const struct config_sections *all = &p->source->loader->sections;
    const bool is_list = p->key && key_find(all, first.key, &m) && m.key->type.kind != CONFIG_MAP;
    if (is_list || (p->key && key_find(all, p->key, &m)) ||
        strcmp(p->path, "rabbitmq_stomp.default_user") == 0) {
        erlang_value_reject(p, t, "Warren cannot leave it empty");
    } else if (fnmatch("*_options", p->path, 0) != 0 && fnmatch("*_config", p->path, 0) != 0) {
        warn_of_unused(p, t, "it is empty");
    }
}

static void collect_plain(const struct erlang_place *p, const struct erlang_term *t)
{
    const struct erlang_place first = numbered(p, 0);
    if (t->type >= ERLANG_LIST && t->count == 0) {
        collect_empty(p, t);
    } else if (p->key && has_pairs(t)) {
        each_pair(p, t, collect_pair);
    } else if (t->type == ERLANG_LIST && is_key_of_rabbitmq(&first)) {
        for (uint32_t i = 0; i < t->count; i++) {
            const struct erlang_place item = numbered(p, i);
            put(&item, &t->items[i], text_of(p, &t->items[i]));
        }
    } else if (!is_atom(t, "undefined") || erlang_path_is_critical(p->path)) {
        put(p, t, text_of(p, t));
    }
}

// NULL if a word is no text, or has white space.
static const char *words_of(const struct erlang_place *p, const struct erlang_term *t)
{
    if (t->type != ERLANG_LIST) {
        return text_of(p, t);
    }
    struct buf words = {0};
    bool is_valid = true;
    for (uint32_t i = 0; is_valid && i < t->count; i++) {
        const char *word = text_of(p, &t->items[i]);
        is_valid = word && !strpbrk(word, " \t\r\n");
        buf_printf(&words, "%s%s", i > 0 ? " " : "", is_valid ? word : "");
    }
    buf_u8(&words, 0);
    const char *text = is_valid ? config_text(config_of(p), "%s", (const char *)words.ptr) : NULL;
    buf_deinit(&words);
    return text;
}

// ---- forms ----

static const char *listener_text(const struct erlang_place *p, const struct erlang_term *t)
{
    if (!is_tuple(t, 2) && !is_tuple(t, 3)) {
        return t->type == ERLANG_INTEGER ? t->text : NULL;
    }
    const char *host = text_of(p, &t->items[0]), *port = text_of(p, &t->items[1]);
    if (!host || !port) {
        return NULL;
    }
    return strcmp(host, "auto") == 0 ? port : config_text(config_of(p), "%s:%s", host, port);
}

// The first is the default listener, whose halves RABBITMQ_NODE_PORT and RABBITMQ_NODE_IP_ADDRESS stand for.
static void collect_listener(const struct erlang_place *p, const struct erlang_term *t, uint32_t index)
{
    const struct erlang_place item = index == 0 ? extended(p, "default") : numbered(p, index);
    put(&item, t, listener_text(p, t));
}

static void collect_name(const struct erlang_place *p, const struct erlang_term *t, uint32_t index)
{
    if (index == 0) {
        put_below(p, erlang_rule_find(p->path)->detail, t, "false");
    }
    if (name_of(t)) {
        put_below(p, with_escaped_dots(config_of(p), t->text), t, "true");
    } else {
        erlang_value_reject(p, t, wrong_form);
    }
}

static void collect_step(const struct erlang_place *p, const struct erlang_term *t)
{
    if (!is_tuple(t, 2)) {
        put(p, t, text_of(p, t));
        return;
    }
    const struct erlang_term *authz = &t->items[1];
    if (authz->type == ERLANG_LIST && authz->count == 1) {
        authz = &authz->items[0];
    }
    put_below(p, "authn", t, text_of(p, &t->items[0]));
    put_below(p, "authz", t, text_of(p, authz));
}

static void collect_chain_step(const struct erlang_place *p, const struct erlang_term *t, uint32_t index)
{
    const struct erlang_place step = numbered(p, index);
    collect_step(&step, t);
}

static void collect_permission(const struct erlang_place *p, const struct erlang_term *t, uint32_t index)
{
    static const char *const names[] = {"configure", "write", "read"};
    put_below(p, names[index], t, text_of(p, t));
}

typedef void item_fn(const struct erlang_place *p, const struct erlang_term *t, uint32_t index);

static void each_item(const struct erlang_place *p, const struct erlang_term *t, item_fn *visit)
{
    if (t->type != ERLANG_LIST || t->count == 0) {
        erlang_value_reject(p, t, wrong_form);
        return;
    }
    for (uint32_t i = 0; i < t->count; i++) {
        visit(p, &t->items[i], i);
    }
}

static void collect_account(const struct erlang_place *p, const struct erlang_term *t)
{
    if (is_tuple(t, 2)) {
        put_below(p, "user_dn", t, text_of(p, &t->items[0]));
        put_below(p, "password", t, text_of(p, &t->items[1]));
    } else {
        put(p, t, text_of(p, t));
    }
}

static void collect_nodes(const struct erlang_place *p, const struct erlang_term *t)
{
    const struct erlang_term *nodes = is_tuple(t, 2) ? &t->items[0] : t;
    if (nodes->type != ERLANG_LIST || nodes->count > 0) {
        collect_plain(p, nodes);
    }
    if (is_tuple(t, 2) && !is_atom(&t->items[1], "disc")) {
        const struct erlang_place type = {p->source, p->path, "cluster_formation.node_type"};
        put(&type, t, text_of(p, &t->items[1]));
    }
}

// A role's name may have any characters, so it becomes a value.
static void collect_alias(const struct erlang_place *p, const char *name, const struct erlang_term *value,
                          uint32_t index)
{
    const struct erlang_place alias = numbered(p, index);
    const char *scopes = words_of(p, value);
    if (!scopes || scopes[0] != '\0') {
        put_below(&alias, "alias", value, name);
        put_below(&alias, "scope", value, scopes);
    }
}

// A JSON Web Key from a map of texts and lists of texts.
static const char *web_key_text(const struct erlang_place *p, const struct erlang_term *t)
{
    json_t *key = json_object();
    bool is_valid = t->type == ERLANG_MAP;
    for (uint32_t i = 0; is_valid && i < t->count; i += 2) {
        const struct erlang_term *value = &t->items[i + 1];
        json_t *member = value->type == ERLANG_LIST ? json_array() : json_string(text_of(p, value));
        for (uint32_t j = 0; value->type == ERLANG_LIST && j < value->count; j++) {
            is_valid &= json_array_append_new(member, json_string(text_of(p, &value->items[j]))) == 0;
        }
        is_valid &= json_object_set_new(key, name_of(&t->items[i]), member) == 0;
    }
    char *json = is_valid ? json_dumps(key, JSON_COMPACT) : NULL;
    const char *text = json ? config_text(config_of(p), "%s", json) : NULL;
    free(json);
    json_decref(key);
    return text;
}

static void collect_signing_key(const struct erlang_place *p, const char *name,
                                const struct erlang_term *value, uint32_t index)
{
    (void)index;
    if (!is_tuple(value, 2) || !is_atom(&value->items[0], "pem_file|pem|json|map")) {
        erlang_value_reject(p, value, wrong_form);
        return;
    }
    const struct erlang_term *format = &value->items[0], *key = &value->items[1];
    const struct erlang_place keys =
        extended(p, is_atom(format, "pem_file") ? "signing_keys" : "signing_key_texts");
    put_below(&keys, with_escaped_dots(config_of(p), name), value,
              is_atom(format, "map") ? web_key_text(p, key) : text_of(p, key));
}

static const char *formatter_text(const struct erlang_term *t)
{
    if (is_tuple(t, 2) && is_atom(&t->items[0], "rabbit_logger_json_fmt")) {
        return "json";
    }
    return is_tuple(t, 2) && is_atom(&t->items[0], "rabbit_logger_text_fmt") ? "plaintext" : NULL;
}

static void collect_size(const struct erlang_place *p, const struct erlang_term *t, const char *bare_kind)
{
    if (is_tuple(t, 2) && t->items[0].type == ERLANG_ATOM) {
        collect_pair(p, t->items[0].text, &t->items[1], 0);
    } else {
        put_below(p, bare_kind, t, text_of(p, t));
    }
}

static void collect_prefetch(const struct erlang_place *p, const struct erlang_term *t)
{
    if (is_tuple(t, 2)) {
        put_below(p, "global", t, text_of(p, &t->items[0]));
        put_below(p, "count", t, text_of(p, &t->items[1]));
    } else {
        erlang_value_reject(p, t, wrong_form);
    }
}

static void collect_cipher(const struct erlang_place *p, const struct erlang_term *t, uint32_t index)
{
    const struct erlang_place item = numbered(p, index);
    put(&item, t, erlang_cipher_name(config_of(p), t));
}

static void collect_ciphers(const struct erlang_place *p, const struct erlang_term *t)
{
    if (t->type != ERLANG_STRING || t->text[0] == '\0') {
        each_item(p, t, collect_cipher);
        return;
    }
    uint32_t index = 0;
    for (const char *at = t->text; *at != '\0'; at += strspn(at, ":")) {
        const struct erlang_place item = numbered(p, index++);
        const int len = (int)strcspn(at, ":");
        put(&item, t, config_text(config_of(p), "%.*s", len, at));
        at += len;
    }
}

static void collect_shovel(const struct erlang_place *p, const char *name, const struct erlang_term *value,
                           uint32_t index)
{
    (void)index;
    const struct erlang_place all = {p->source, p->path, "warren.shovels"};
    const struct erlang_place one = erlang_place_below(&all, name);
    erlang_shovel_collect(&one, name, value);
}

static void collect_as_empty(const struct erlang_place *p, const struct erlang_term *t, const char *meaning)
{
    const char *equals = strchr(meaning, '=');
    if (equals) {
        const char *key = config_text(config_of(p), "%s%.*s", p->key, (int)(equals - meaning), meaning);
        put(&(struct erlang_place){p->source, p->path, key}, t, equals + 1);
    }
}

static void collect_form(const struct erlang_place *p, const struct erlang_term *t,
                         const struct erlang_rule *rule)
{
    switch (rule->form) {
    case FORM_PLAIN:
    case FORM_NONE_IS_UNSET:
        collect_plain(p, t);
        break;
    case FORM_TIMEOUT:
        put(p, t, is_atom(t, "undefined|false") ? "infinity" : text_of(p, t));
        break;
    case FORM_SERVER_NAME:
        put(p, t, is_atom(t, "disable") ? "none" : text_of(p, t));
        break;
    case FORM_SIZE:
        collect_size(p, t, rule->detail);
        break;
    case FORM_LISTENERS:
        each_item(p, t, collect_listener);
        break;
    case FORM_NAMES:
        each_item(p, t, collect_name);
        break;
    case FORM_WORDS:
        put(p, t, words_of(p, t));
        break;
    case FORM_SOURCE:
        put(p, t,
            config_text(config_of(p), "%.*s", (int)(t->end - t->at),
                        (const char *)p->source->text.ptr + t->at));
        break;
    case FORM_CHAIN:
        each_item(p, t, collect_chain_step);
        break;
    case FORM_STEP:
        collect_step(p, t);
        break;
    case FORM_ACCOUNT:
        collect_account(p, t);
        break;
    case FORM_PERMISSIONS:
        if (t->count == 3) {
            each_item(p, t, collect_permission);
        } else {
            erlang_value_reject(p, t, wrong_form);
        }
        break;
    case FORM_NODES:
        collect_nodes(p, t);
        break;
    case FORM_ALIASES:
        each_pair(p, t, collect_alias);
        break;
    case FORM_SIGNING_KEYS:
        each_pair(p, t, collect_signing_key);
        break;
    case FORM_FORMATTER:
        put(p, t, formatter_text(t));
        break;
    case FORM_PREFETCH:
        collect_prefetch(p, t);
        break;
    case FORM_CIPHERS:
        collect_ciphers(p, t);
        break;
    case FORM_SHOVELS:
        each_pair(p, t, collect_shovel);
        break;
    case FORM_AGREED:
        if (!is_atom(t, rule->detail)) {
            erlang_value_reject(p, t,
                                config_text(config_of(p), "Warren always behaves as with %s", rule->detail));
        }
        break;
    case FORM_UNUSED:
        warn_of_unused(p, t, rule->detail);
        break;
    }
}

static bool is_encrypted(const struct erlang_term *t)
{
    return is_tuple(t, 2) && is_atom(&t->items[0], "encrypted");
}

// Many start scripts write the word of rabbitmq.conf for an empty list of loopback users.
static bool is_empty(const struct erlang_place *p, const struct erlang_term *t)
{
    if (t->type >= ERLANG_LIST) {
        return t->count == 0;
    }
    return strcmp(p->path, "rabbit.loopback_users") == 0 && name_of(t) && strcmp(t->text, "none") == 0;
}

void erlang_value_collect(const struct erlang_place *p, const struct erlang_term *t)
{
    const struct erlang_rule *rule = erlang_rule_find(p->path);
    if (is_encrypted(t) || (is_tuple(t, 2) && is_encrypted(&t->items[1]))) {
        erlang_value_reject(p, t, "Warren cannot decrypt RabbitMQ's encrypted values");
    } else if (rule->if_empty && is_empty(p, t)) {
        collect_as_empty(p, t, rule->if_empty);
    } else {
        collect_form(p, t, rule);
    }
}
