// SPDX-License-Identifier: Apache-2.0
// The list of settings, the memory that a configuration owns, and the loader's messages.
#include "node/base/mem.h"
#include "node/config/loader.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

// Arrays double when their count reaches a power of two, so they need no capacity field.
static bool is_full(uint32_t count)
{
    return (count & (count - 1)) == 0;
}

static void *own(struct node_config *c, size_t bytes)
{
    struct config_list *owned = &c->owned;
    if (is_full(owned->count)) {
        owned->items = mem_realloc(owned->items, (2 * owned->count + 1) * sizeof(char *));
    }
    return owned->items[owned->count++] = mem_alloc(bytes);
}

static char *text_of(struct node_config *c, const char *format, va_list args)
{
    va_list copy;
    va_copy(copy, args);
    const size_t bytes = (size_t)vsnprintf(NULL, 0, format, copy) + 1;
    va_end(copy);
    char *text = own(c, bytes);
    vsnprintf(text, bytes, format, args);
    return text;
}

char *config_text(struct node_config *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    char *text = text_of(c, format, args);
    va_end(args);
    return text;
}

void config_list_add(struct node_config *c, struct config_list *list, char *item)
{
    if (config_list_has(list, span_str(item))) {
        return;
    }
    if (is_full(list->count)) {
        char **items = own(c, (2 * list->count + 1) * sizeof(char *));
        for (uint32_t i = 0; i < list->count; i++) {
            items[i] = list->items[i];
        }
        list->items = items;
    }
    list->items[list->count++] = item;
}

void config_list_remove(struct config_list *list, const char *item)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < list->count; i++) {
        if (strcmp(list->items[i], item) != 0) {
            list->items[kept++] = list->items[i];
        }
    }
    list->count = kept;
}

void *config_group_named(struct node_config *c, struct config_groups *groups, char *name, size_t bytes)
{
    for (uint32_t i = groups->count; i > 0; i--) {
        if (strcmp(*(char **)groups->items[i - 1], name) == 0) {
            return groups->items[i - 1];
        }
    }
    if (is_full(groups->count)) {
        void **items = own(c, (2 * groups->count + 1) * sizeof(void *));
        for (uint32_t i = 0; i < groups->count; i++) {
            items[i] = groups->items[i];
        }
        groups->items = items;
    }
    char **group = memset(own(c, bytes), 0, bytes);
    *group = name;
    return groups->items[groups->count++] = group;
}

struct config_setting *setting_find(const struct node_config *c, const char *key)
{
    for (uint32_t i = 0; i < c->settings_count; i++) {
        if (strcmp(c->settings[i].key, key) == 0) {
            return &c->settings[i];
        }
    }
    return NULL;
}

struct config_setting *setting_put(struct node_config *c, const char *key, const char *value,
                                   const char *origin)
{
    struct config_setting *s = setting_find(c, key);
    if (!s) {
        if (is_full(c->settings_count)) {
            c->settings = mem_realloc(c->settings, (2 * c->settings_count + 1) * sizeof(*s));
        }
        s = &c->settings[c->settings_count++];
    }
    *s = (struct config_setting){.key = config_text(c, "%s", key),
                                 .value = config_text(c, "%s", value),
                                 .origin = config_text(c, "%s", origin),
                                 .order = c->owned.count,
                                 .is_literal = true};
    return s;
}

bool node_config_is_set(const struct node_config *c, const char *key)
{
    const struct config_setting *s = setting_find(c, key);
    return s && strcmp(s->origin, "default") != 0;
}

const char *node_config_origin(const struct node_config *c, const char *key)
{
    const struct config_setting *s = setting_find(c, key);
    return s ? s->origin : NULL;
}

const char *node_config_origin_under(const struct node_config *c, const char *prefix)
{
    for (uint32_t i = 0; i < c->settings_count; i++) {
        if (span_starts_with(span_str(c->settings[i].key), prefix)) {
            return c->settings[i].origin;
        }
    }
    return NULL;
}

const char *config_setting_shown(const struct config_setting *s)
{
    return s->is_secret ? "********" : s->value;
}

void node_config_deinit(struct node_config *c)
{
    for (uint32_t i = 0; i < c->owned.count; i++) {
        free(c->owned.items[i]);
    }
    free(c->owned.items);
    free(c->settings);
    *c = (struct node_config){0};
}

enum rc loader_fail(struct loader *l, const char *origin, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    l->error->len = 0;
    buf_printf(l->error, "%s%s%s", origin ? origin : "", origin ? ": " : "",
               text_of(l->config, format, args));
    va_end(args);
    return RC_INVALID;
}

void loader_add_obstacle(struct loader *l, struct obstacle obstacle)
{
    *(struct obstacle *)config_group_named(l->config, &l->obstacles, obstacle.name, sizeof(obstacle)) =
        obstacle;
}

void loader_warn(struct loader *l, const char *origin, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    buf_printf(l->warnings, "%s: %s\n", origin, text_of(l->config, format, args));
    va_end(args);
}
