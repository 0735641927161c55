// SPDX-License-Identifier: Apache-2.0
// Files of Erlang terms, and the precedence of one setting over what has been collected before it.
#include "node/config/erlang_settings.h"
#include "node/base/escape.h"
#include "node/base/mem.h"
#include "node/config/erlang_keys.h"
#include <stdlib.h>

// ---- precedence ----

struct erlang_place erlang_place_of(const struct erlang_source *s, const char *application, const char *name)
{
    struct node_config *c = s->loader->config;
    const struct erlang_place outer = {s, config_text(c, "%.255s", application),
                                       erlang_application_prefix(application)};
    return erlang_place_below(&outer, config_text(c, "%.255s", name));
}

static const struct config_setting *first_from_files(const struct loader *l, const char *scope)
{
    for (uint32_t i = 0; i < l->config->settings_count; i++) {
        const struct config_setting *s = &l->config->settings[i];
        if (s->order > l->defaults_order && s->order <= l->files_order && erlang_scope_has(scope, s->key)) {
            return s;
        }
    }
    return NULL;
}

// Moves the settings of the scope to `taken`, and returns their number.
static uint32_t take_scope(struct node_config *c, const char *scope, struct config_setting *taken)
{
    uint32_t kept = 0, count = 0;
    for (uint32_t i = 0; i < c->settings_count; i++) {
        if (erlang_scope_has(scope, c->settings[i].key)) {
            taken[count++] = c->settings[i];
        } else {
            c->settings[kept++] = c->settings[i];
        }
    }
    c->settings_count = kept;
    return count;
}

static void replace_scope(const struct erlang_place *p, const struct erlang_term *value, const char *scope)
{
    struct loader *l = p->source->loader;
    struct config_setting *taken = mem_alloc((l->config->settings_count + 1) * sizeof(*taken));
    const uint32_t count = take_scope(l->config, scope, taken);
    erlang_value_collect(p, value);
    for (uint32_t i = 0; i < count; i++) {
        const struct config_setting *now = setting_find(l->config, taken[i].key);
        if (taken[i].order > l->defaults_order && (!now || strcmp(now->value, taken[i].value) != 0)) {
            loader_warn(l, taken[i].origin, "'%s' has no effect, because '%s' replaces it (%s)", taken[i].key,
                        escape_name(span_str(p->path)).text, erlang_origin(p, value));
        }
    }
    free(taken);
}

void erlang_setting_collect(const struct erlang_place *p, const struct erlang_term *value)
{
    const struct erlang_rule *rule = erlang_rule_find(p->path);
    if (rule->form == FORM_NONE_IS_UNSET && value->type == ERLANG_ATOM &&
        choice_index(span_str("none|undefined"), span_str(value->text)) >= 0) {
        return;
    }
    if (!p->key || p->key[0] == '\0' || rule->form == FORM_UNUSED) {
        erlang_value_collect(p, value);
        return;
    }
    const char *scope = rule->scope ? rule->scope : key_canonical(p->key);
    const struct config_setting *stronger =
        p->source->yields ? first_from_files(p->source->loader, scope) : NULL;
    if (stronger) {
        loader_warn(p->source->loader, erlang_origin(p, value),
                    "'%s' has no effect, because '%s' replaces it (%s)", escape_name(span_str(p->path)).text,
                    stronger->key, stronger->origin);
    } else {
        replace_scope(p, value, scope);
    }
}

// ---- files ----

static enum rc fail_at(const struct erlang_source *s, uint32_t line, const char *message)
{
    return loader_fail(s->loader, config_text(s->loader->config, "%s, line %u", s->name, line), "%s",
                       message);
}

static bool is_named_pair(const struct erlang_term *t)
{
    return t->type == ERLANG_TUPLE && t->count == 2 && t->items[0].type == ERLANG_ATOM;
}

static enum rc read_application(const struct erlang_source *s, const struct erlang_term *t)
{
    if (!is_named_pair(t) || t->items[1].type != ERLANG_LIST) {
        return fail_at(s, t->line, "expected {application, [settings]}");
    }
    for (uint32_t i = 0; i < t->items[1].count; i++) {
        const struct erlang_term *setting = &t->items[1].items[i];
        if (!is_named_pair(setting)) {
            return fail_at(s, setting->line, "expected {key, value}");
        }
        const struct erlang_place place = erlang_place_of(s, t->items[0].text, setting->items[0].text);
        erlang_setting_collect(&place, &setting->items[1]);
    }
    return RC_OK;
}

enum rc erlang_settings_read_text(struct loader *l, const char *path, struct span text, bool yields)
{
    const struct erlang_source source = {l, text, path, .has_lines = true, .yields = yields};
    struct erlang_term all;
    struct erlang_error error;
    if (text.len == 0) {
        loader_warn(l, path, "the file is empty");
    }
    if (erlang_is_blank(text)) {
        return RC_OK;
    }
    if (!erlang_parse(text, &all, &error)) {
        return fail_at(&source, error.line, error.message);
    }
    enum rc rc = RC_OK;
    if (all.type != ERLANG_LIST) {
        rc = fail_at(&source, all.line, "expected a list: [{application, [settings]}].");
    }
    for (uint32_t i = 0; rc == RC_OK && i < all.count; i++) {
        rc = read_application(&source, &all.items[i]);
    }
    erlang_term_deinit(&all);
    return rc;
}

enum rc erlang_settings_read_file(struct loader *l, const char *path, const char *origin, bool yields)
{
    struct buf text = {0};
    const int failure = files_read_whole(path, &text);
    config_list_add(l->config, &l->config->files, config_text(l->config, "%s", path));
    const enum rc rc = failure ? files_fail_to_read(l, origin, path, failure)
                               : erlang_settings_read_text(l, path, buf_span(&text), yields);
    buf_deinit(&text);
    return rc;
}
