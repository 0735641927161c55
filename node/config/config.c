// SPDX-License-Identifier: Apache-2.0
// Loading a configuration: collect the settings, give each its verdict, fill in the defaults.
#include "node/base/mem.h"
#include "node/config/loader.h"
#include <stdlib.h>
#include <strings.h>

// Numbers within keys compare as numbers, so that auth_mechanisms.10 follows auth_mechanisms.9.
static int by_key(const void *a, const void *b)
{
    return strverscmp(((const struct config_setting *)a)->key, ((const struct config_setting *)b)->key);
}

static void sort_settings(struct node_config *c)
{
    if (c->settings_count > 0) {
        qsort(c->settings, c->settings_count, sizeof(c->settings[0]), by_key);
    }
}

static enum rc refuse_unknown(struct loader *l, const struct config_setting *s)
{
    struct buf nearest = {0};
    const enum rc rc = key_nearest(&l->sections, s->key, &nearest)
                           ? loader_fail(l, s->origin, "unknown key '%s'; did you mean '%.*s'?", s->key,
                                         (int)nearest.len, (const char *)nearest.ptr)
                           : loader_fail(l, s->origin, "unknown key '%s'", s->key);
    buf_deinit(&nearest);
    return rc;
}

static enum rc apply_foreign(struct loader *l, const struct foreign_key *k, struct config_setting *s)
{
    if (k->agreed) {
        TRY(syntax_expand(l, s));
        if (choice_index(span_str(k->agreed), span_of(s->value, strcspn(s->value, "#"))) >= 0) {
            return RC_OK;
        }
    }
    s->is_ignored = true;
    s->is_secret = true;  // The keys of absent plugins include passwords and tokens under many names.
    if (k->is_refused) {
        return loader_fail(l, s->origin, "'%s' cannot be honoured, because %s", s->key, k->reason);
    }
    loader_warn(l, s->origin, "'%s' has no effect in Warren, because %s", s->key, k->reason);
    return RC_OK;
}

static bool is_under_unused_backend(const struct loader *l, const char *key)
{
    const struct config_backend *b;
    for (uint32_t i = 0; l->sources->backends && (b = l->sources->backends(i)); i++) {
        if (!(l->config->auth.used >> i & 1) && b->sections && span_starts_with(span_str(key), b->sections->prefix)) {
            return true;
        }
    }
    return false;
}

static enum rc apply(struct loader *l, struct config_setting *s)
{
    static const struct foreign_key unused = {.reason = FOREIGN_UNUSED_BACKEND};
    static const struct foreign_key comparison = {.reason = "Warren takes a level but no comparison"};
    if (strcmp(s->key, "log.file.level") == 0 && strpbrk(s->value, "=<") == s->value + (s->value[0] == '!')) {
        return apply_foreign(l, &comparison, s);
    }
    struct key_match m;
    const bool is_known = key_find(&l->sections, s->key, &m);
    if (is_known ? config_section_is_unused(l->config, m.section) : is_under_unused_backend(l, s->key)) {
        return apply_foreign(l, &unused, s);
    }
    if (is_known) {
        return value_apply(l, &m, s);
    }
    const struct foreign_key *foreign = key_find_foreign(&l->sections, s->key);
    return foreign ? apply_foreign(l, foreign, s) : refuse_unknown(l, s);
}

// A row gets its default only if no setting matches it, so that a configured list replaces the default one.
static void apply_defaults(struct node_config *c, const struct config_sections *all)
{
    const uint32_t count = c->settings_count;
    struct key_match *matches = mem_zalloc((count + 1) * sizeof(*matches));
    for (uint32_t i = 0; i < count; i++) {
        if (!c->settings[i].is_ignored) {
            key_find(all, c->settings[i].key, &matches[i]);
        }
    }
    for (const struct config_section *section = all->rows; section->keys; section++) {
        for (const struct config_key *k = section->keys; k->name; k++) {
            bool is_set = false;
            for (uint32_t i = 0; i < count; i++) {
                is_set |= matches[i].section == section && matches[i].key == k;
            }
            if (k->initial && !is_set && !config_section_is_unused(c, section)) {
                value_apply_default(c, &(struct key_match){section, k, ""});
            }
        }
    }
    free(matches);
}

// management.listener.* is the older way to describe one HTTP listener, with a switch for TLS.
static void rename_old_http_keys(struct node_config *c)
{
    static const char old[] = "management.listener.";
    const struct config_setting *use_tls = setting_find(c, "management.listener.ssl");
    const bool is_tls = use_tls && strcasecmp(use_tls->value, "true") == 0;
    for (uint32_t i = 0; i < c->settings_count; i++) {
        struct config_setting *s = &c->settings[i];
        const char *rest = span_starts_with(span_str(s->key), old) ? s->key + strlen(old) : "";
        char *key = NULL;
        if (strcmp(rest, "port") == 0 || strcmp(rest, "ip") == 0) {
            key = config_text(c, "management.%s.%s", is_tls ? "ssl" : "tcp", rest);
        } else if (span_starts_with(span_str(rest), "ssl_opts.")) {
            key = config_text(c, "management.ssl.%s", rest + strlen("ssl_opts."));
        }
        if (key && !setting_find(c, key)) {
            s->key = key;
        }
    }
    if (is_tls && !setting_find(c, "management.ssl.port")) {
        setting_put(c, "management.ssl.port", "15671", use_tls->origin);
    }
}

static enum rc judge_obstacle(struct loader *l, const struct obstacle *o)
{
    const bool is_unused = o->key && is_under_unused_backend(l, o->key);
    if (is_unused || (o->substitute && node_config_origin_under(l->config, o->substitute))) {
        loader_warn(l, o->origin, "'%s' has no effect in Warren, because %s", o->name,
                    is_unused ? FOREIGN_UNUSED_BACKEND : config_text(l->config, "%s* is set", o->substitute));
        return RC_OK;
    }
    return loader_fail(l, o->origin,
                       "'%s' bears on access, durability or membership, and cannot be honoured, because %s%s", o->name,
                       o->reason, o->substitute ? config_text(l->config, "; set %s*", o->substitute) : "");
}

// Turns the error of a setting that need not stop the start into a warning.
static void drop_optional(struct loader *l, uint32_t index)
{
    struct node_config *c = l->config;
    buf_printf(l->warnings, "%.*s; it has no effect\n", (int)l->error->len, (const char *)l->error->ptr);
    l->error->len = 0;
    c->settings_count--;
    memmove(&c->settings[index], &c->settings[index + 1], (c->settings_count - index) * sizeof(c->settings[0]));
}

// Applies either the keys that make up the chains of back ends, or all others.
static enum rc apply_all(struct loader *l, bool is_of_chain)
{
    struct node_config *c = l->config;
    for (uint32_t i = 0; i < c->settings_count;) {
        const enum rc rc = key_is_of_chain(c->settings[i].key) == is_of_chain ? apply(l, &c->settings[i]) : RC_OK;
        if (rc != RC_OK && c->settings[i].is_optional && !c->settings[i].is_ignored) {
            drop_optional(l, i);
            continue;
        }
        if (rc != RC_OK && !l->sources->is_lenient) {
            return rc;
        }
        c->settings[i++].is_ignored |= rc != RC_OK;
    }
    return RC_OK;
}

enum rc loader_finish(struct loader *l)
{
    struct node_config *c = l->config;
    config_sections_init(&l->sections, l->sources->protocols, l->sources->backends);
    alarm_limits_default(&c->alarm_limits);
    config_list_add(c, &c->loopback_users, config_text(c, "guest"));
    rename_old_http_keys(c);
    if (l->dev) {
        dev_settings_put(l);
    }
    sort_settings(c);
    TRY(apply_all(l, true));
    TRY(derive_chains(l));
    for (uint32_t i = 0; i < l->obstacles.count && !l->sources->is_lenient; i++) {
        TRY(judge_obstacle(l, l->obstacles.items[i]));
    }
    TRY(apply_all(l, false));
    apply_defaults(c, &l->sections);
    const enum rc rc = derive_all(l);
    sort_settings(c);
    return l->sources->is_lenient ? RC_OK : rc;
}

static enum rc load(struct loader *l)
{
    struct node_config *c = l->config;
    const struct config_sources *sources = l->sources;
    TRY(other_sources_read_variables(l));
    TRY(files_read_all(l));
    TRY(other_sources_read_terms(l));
    TRY(environment_read(l));
    if (sources->node_name) {
        setting_put(c, "nodename", sources->node_name, "command line");
    }
    if (sources->data_dir) {
        setting_put(c, "warren.data_dir", sources->data_dir, "command line");
    }
    if (sources->has_no_console) {
        setting_put(c, "log.console", "false", "command line");
    }
    return loader_finish(l);
}

enum rc loader_load(struct node_config *c, const struct config_sources *sources,
                    void (*after_service_file)(const struct loader *l), struct buf *warnings, struct buf *error)
{
    *c = (struct node_config){0};
    struct loader l = {.config = c, .sources = sources, .warnings = warnings, .error = error};
    char **environment = service_file_read(&l);
    if (after_service_file) {
        after_service_file(&l);
    }
    struct config_sources as_service = *sources;
    as_service.environment = environment;
    l.sources = &as_service;
    const enum rc rc = load(&l);
    free(environment);
    return rc;
}

enum rc node_config_load(struct node_config *c, const struct config_sources *sources, struct buf *warnings,
                         struct buf *error)
{
    return loader_load(c, sources, NULL, warnings, error);
}
