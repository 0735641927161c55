// SPDX-License-Identifier: Apache-2.0
#include "node/auth/sources.h"
#include <ctype.h>
#include <stddef.h>
#include <stdio.h>

static struct login_source *entry_for(struct login_sources *s, const struct login_source *key)
{
    struct login_source *all = (struct login_source *)s->entries.ptr;
    const size_t count = s->entries.len / sizeof(*key);
    for (size_t i = 0; i < count && i < LOGIN_SOURCES_MAX; i++) {
        if (memcmp(&all[i], key, offsetof(struct login_source, succeeded)) == 0) {
            return &all[i];
        }
    }
    static const struct login_source others = {.address = "(others)"};
    if (count <= LOGIN_SOURCES_MAX) {
        buf_bytes(&s->entries, count < LOGIN_SOURCES_MAX ? key : &others, sizeof(*key));
    }
    return (struct login_source *)(s->entries.ptr + s->entries.len) - 1;
}

void login_sources_count(struct login_sources *s, const char *protocol, const char *address, struct span user,
                         bool has_succeeded)
{
    if (!s->is_tracking || !protocol) {
        return;
    }
    struct login_source key = {0};
    for (size_t len = 0; *protocol != '\0' && len + 1 < sizeof(key.protocol); protocol++) {
        if (isalnum((unsigned char)*protocol)) {
            key.protocol[len++] = (char)tolower((unsigned char)*protocol);
        }
    }
    snprintf(key.address, sizeof(key.address), "%s", address);
    const size_t user_len = user.len < sizeof(key.user) ? user.len : sizeof(key.user) - 1;
    snprintf(key.user, sizeof(key.user), "%.*s", (int)user_len, user_len > 0 ? (const char *)user.ptr : "");
    struct login_source *entry = entry_for(s, &key);
    entry->succeeded += has_succeeded;
    entry->failed += !has_succeeded;
}

const struct login_source *login_sources_at(const struct login_sources *s, size_t i)
{
    return i < s->entries.len / sizeof(struct login_source) ? (const struct login_source *)s->entries.ptr + i
                                                            : NULL;
}

void login_sources_clear(struct login_sources *s)
{
    buf_deinit(&s->entries);
    s->entries = (struct buf){0};
}
