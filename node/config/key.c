// SPDX-License-Identifier: Apache-2.0
// Looking up a key in the tables, and finding the nearest one for a misspelt key.
#include "node/config/key.h"
#include "node/base/edit_distance.h"

enum { KEY_BYTES_MAX = 200 };  // No suggestion is made for a longer key.

#define AT(field) offsetof(struct node_config, field)

static const struct config_section before_protocols[] = {
    {"Node", "", 0, .keys = config_node_keys, .scope = CONFIG_PER_NODE},
    {"Cluster", "", 0, .keys = config_cluster_keys},
    {NULL, "warren.cluster.tls.", 0, .keys = config_cluster_tls_keys},
    {"Client connections", "", AT(amqp), .keys = config_listener_keys},
    {NULL, "", 0, .keys = config_client_keys},
    {"TLS for AMQP and streams", "ssl_options.", AT(tls), .keys = config_tls_keys},
};
static const struct config_section before_backends[] = {
    {"Users and access", "", 0, .keys = config_access_keys},
    {"Authentication back ends", "auth_backends.", AT(auth.clients.entries), .keys = config_chain_keys,
     sizeof(struct config_chain_entry)},
    {NULL, "http_dispatch.auth_backends.", AT(auth.http.entries), .keys = config_chain_keys,
     sizeof(struct config_chain_entry)},
    {NULL, "auth_cache.", AT(auth), .keys = config_cached_backend_keys},
    {NULL, "", AT(auth), .keys = config_auth_keys},
};
static const struct config_section after_backends[] = {
    {"Cluster limits and password rules", "", AT(rules), .keys = config_rule_keys},
    {"Defaults for new virtual hosts", "default_users.", AT(rules.users), .keys = config_default_user_keys,
     sizeof(struct config_default_user)},
    {NULL, "default_policies.operator.", AT(rules.policies), .keys = config_default_policy_keys,
     sizeof(struct config_default_policy)},
    {NULL, "default_limits.vhosts.", AT(rules.limits), .keys = config_default_limits_keys,
     sizeof(struct config_default_limits)},
    {NULL, "default_quotas.", AT(rules.quotas), .keys = config_default_quota_keys,
     sizeof(struct config_default_quota)},
    {"Queues", "", 0, .keys = config_queue_keys},
    {"RabbitMQ 3", "", 0, .keys = config_compatibility_keys},
    {"Shovels", "", AT(shovels), .keys = config_shovels_keys},
    {NULL, "warren.shovels.", AT(shovels.statics), .keys = config_shovel_keys, sizeof(struct config_shovel),
     .scope = CONFIG_ALIKE_WHERE_SET},
    {"Memory and disk", "", 0, .keys = config_resource_keys, .scope = CONFIG_PER_NODE},
    {"Logging", "log.", 0, .keys = config_log_keys, .scope = CONFIG_PER_NODE},
    {"Events and tracing", "", AT(events), .keys = config_event_keys},
    {"HTTP API and Prometheus", "", 0, .keys = config_operator_keys},
    {NULL, "management.", AT(management), .keys = config_http_keys, .scope = CONFIG_PER_NODE},
    {NULL, "management.ssl.", AT(management.tls), .keys = config_tls_keys},
    {NULL, "prometheus.", AT(prometheus), .keys = config_http_keys, .scope = CONFIG_PER_NODE},
    {NULL, "prometheus.ssl.", AT(prometheus.tls), .keys = config_tls_keys},
    {.keys = NULL},
};

const struct config_protocol *config_protocol_with_keys(config_protocol_fn *protocols, uint32_t number)
{
    const struct config_protocol *p = protocols ? protocols(number) : NULL;
    return p && p->prefix && p->prefix[0] != '\0' ? p : NULL;
}

static void mount_backend(const struct config_backend *b, uint32_t number, struct config_section **row,
                          struct foreign_section **foreign)
{
    assert(b->bytes <= CONFIG_BACKEND_BYTES);
    for (size_t i = 0; b->sections && b->sections[i].keys; i++, (*row)++) {
        assert(i < CONFIG_BACKEND_SECTIONS_MAX);
        **row = b->sections[i];
        (*row)->offset += AT(auth.settings) + (size_t)number * CONFIG_BACKEND_BYTES;
    }
    if (b->foreign_keys) {
        *(*foreign)++ = (struct foreign_section){"", b->foreign_keys};
    }
}

bool config_section_is_unused(const struct node_config *c, const struct config_section *section)
{
    const size_t at = section->offset - AT(auth.settings);
    return at < sizeof(c->auth.settings) && !(c->auth.used >> at / CONFIG_BACKEND_BYTES & 1);
}

void config_sections_init(struct config_sections *all, config_protocol_fn *protocols,
                          config_backend_fn *backends)
{
    static_assert(
        sizeof(before_protocols) + sizeof(before_backends) + sizeof(after_backends) +
                sizeof(struct config_section) *
                    (5 * CONFIG_PROTOCOLS_MAX + CONFIG_BACKENDS_MAX * CONFIG_BACKEND_SECTIONS_MAX) <=
            sizeof(all->rows),
        "every table has a row");
    memcpy(all->rows, before_protocols, sizeof(before_protocols));
    struct config_section *row = all->rows + sizeof(before_protocols) / sizeof(*row);
    struct foreign_section *foreign = all->foreign;
    for (uint32_t i = 0; i < CONFIG_PROTOCOLS_MAX; i++) {
        const struct config_protocol *p = config_protocol_with_keys(protocols, i);
        const size_t step = i * sizeof(struct config_protocol_values);
        if (p) {
            *row++ = (struct config_section){p->title, p->prefix, AT(protocols[0].listeners) + step,
                                             .keys = config_listener_keys};
        }
        if (p && p->keys) {
            assert(p->bytes <= CONFIG_PROTOCOL_BYTES);
            *row++ = (struct config_section){NULL, p->prefix, AT(protocols[0].own) + step, .keys = p->keys};
        }
        if (p && p->foreign_keys) {
            *foreign++ = (struct foreign_section){p->prefix, p->foreign_keys};
        }
        p = protocols ? protocols(i) : NULL;
        if (p && p->websocket.prefix) {
            const size_t at = AT(protocols[0].websocket) + step;
            *row++ = (struct config_section){p->websocket.title, p->websocket.prefix, at,
                                             .keys = config_websocket_keys};
            if (p->websocket.has_text) {
                *row++ = (struct config_section){NULL, p->websocket.prefix, at,
                                                 .keys = config_websocket_text_keys};
            }
            *row++ =
                (struct config_section){NULL, p->websocket.tls_prefix,
                                        AT(protocols[0].websocket.ports.tls) + step, .keys = config_tls_keys};
            *foreign++ = (struct foreign_section){p->websocket.prefix, foreign_websocket_keys};
        }
    }
    memcpy(row, before_backends, sizeof(before_backends));
    row += sizeof(before_backends) / sizeof(*row);
    for (uint32_t i = 0; backends && backends(i); i++) {
        mount_backend(backends(i), i, &row, &foreign);
    }
    memcpy(row, after_backends, sizeof(after_backends));
    foreign[0] = (struct foreign_section){"", foreign_keys};
    foreign[1] = (struct foreign_section){0};
}

const struct key_alias key_aliases[] = {
    {"max_channels_per_connection", "channel_max"},
    {"max_channels", "channel_max"},
    {"connection_max", "max_connections"},
    {"queue_master_locator", "queue_leader_locator"},
    {"management.load_definitions", "load_definitions"},
    {"definitions.local.path", "load_definitions"},
    {"management.enable_uaa", "management.oauth_enabled"},
    {"management.uaa_client_id", "management.oauth_client_id"},
    {"management.uaa_client_secret", "management.oauth_client_secret"},
    {"management.uaa_location", "management.oauth_provider_url"},
    {NULL, NULL},
};

const char *key_canonical(const char *name)
{
    for (const struct key_alias *alias = key_aliases; alias->older; alias++) {
        if (strcmp(name, alias->older) == 0) {
            return alias->current;
        }
    }
    return name;
}

// Removes the text up to the next `separator` from the front of `rest`. A backslash escapes the separator.
static struct span take(struct span *rest, uint8_t separator)
{
    size_t n = 0;
    while (n < rest->len && rest->ptr[n] != separator) {
        n += rest->ptr[n] == '\\' && n + 1 < rest->len ? 2 : 1;
    }
    const struct span front = span_of(rest->ptr, n);
    const size_t used = n < rest->len ? n + 1 : n;
    *rest = span_of(rest->ptr + used, rest->len - used);
    return front;
}

int choice_index(struct span choices, struct span word)
{
    for (int i = 0; choices.len > 0; i++) {
        if (span_equal(take(&choices, '|'), word)) {
            return i;
        }
    }
    return -1;
}

// Returns the part of `name` from the first wildcard on ("" if there is none), or NULL if it does not match.
static const char *match(const char *pattern_text, const char *name)
{
    struct span pattern = span_str(pattern_text);
    struct span rest = span_str(name);
    const char *wild = NULL;
    if (rest.len == 0 || name[rest.len - 1] == '.') {
        return NULL;
    }
    while (pattern.len > 0 && rest.len > 0) {
        const struct span wanted = take(&pattern, '.');
        const struct span segment = take(&rest, '.');
        if (wanted.ptr[0] == '*') {
            wild = wild ? wild : (const char *)segment.ptr;
            if (wanted.len == 2) {
                return wild;
            }
        } else if (choice_index(wanted, segment) < 0) {
            return NULL;
        }
    }
    if (pattern.len > 0 || rest.len > 0) {
        return NULL;
    }
    return wild ? wild : "";
}

enum config_scope key_scope(const struct config_section *section, const struct config_key *key)
{
    return key->type.scope != CONFIG_ALIKE ? key->type.scope : section->scope;
}

bool key_matches(const char *pattern, const char *name)
{
    return match(pattern, name) != NULL;
}

struct span key_wildcard(const struct key_match *m, bool is_last)
{
    struct span pattern = span_str(strchr(m->key->name, '*')), rest = span_str(m->rest), found = {0};
    while (pattern.len > 0 && (is_last || !found.ptr)) {
        const struct span segment = take(&rest, '.');
        found = take(&pattern, '.').ptr[0] == '*' ? segment : found;
    }
    return found;
}

bool key_find(const struct config_sections *all, const char *name, struct key_match *out)
{
    for (const struct config_section *s = all->rows; s->keys; s++) {
        if (!span_starts_with(span_str(name), s->prefix)) {
            continue;
        }
        for (const struct config_key *k = s->keys; k->name; k++) {
            const char *rest = match(k->name, name + strlen(s->prefix));
            if (rest) {
                *out = (struct key_match){s, k, rest};
                return true;
            }
        }
    }
    return false;
}

const struct foreign_key *key_find_foreign(const struct config_sections *all, const char *name)
{
    for (const struct foreign_section *s = all->foreign; s->keys; s++) {
        if (!span_starts_with(span_str(name), s->prefix)) {
            continue;
        }
        for (const struct foreign_key *k = s->keys; k->name; k++) {
            if (match(k->name, name + strlen(s->prefix))) {
                return k;
            }
        }
    }
    return NULL;
}

static struct span nearest_choice(struct span choices, struct span word)
{
    struct span best = take(&choices, '|');
    while (choices.len > 0) {
        const struct span other = take(&choices, '|');
        best = edit_distance(other, word) < edit_distance(best, word) ? other : best;
    }
    return best;
}

struct suggestion {
    struct span name;
    struct buf best;
    size_t distance;
};

// Spells a key's pattern as closely to the misspelt name as it allows, and keeps it if it is the best so far.
static void consider(struct suggestion *s, const char *prefix, const char *name)
{
    struct buf whole = {0};
    buf_printf(&whole, "%s%s", prefix, name);
    struct span pattern = buf_span(&whole);
    struct span rest = s->name;
    struct buf spelt = {0};
    size_t copied = 0;  // What a wildcard takes from the name says nothing about how alike they are.
    while (pattern.len > 0) {
        const struct span wanted = take(&pattern, '.');
        const struct span segment = wanted.len == 2 && wanted.ptr[0] == '*' ? rest : take(&rest, '.');
        if (wanted.ptr[0] == '*') {
            buf_span_bytes(&spelt, segment.len > 0 ? segment : span_str("NAME"));
            copied += segment.len;
        } else {
            buf_span_bytes(&spelt, nearest_choice(wanted, segment));
        }
        buf_bytes(&spelt, ".", pattern.len > 0);
    }
    const size_t d = edit_distance(buf_span(&spelt), s->name);
    if (d < s->distance && d < (s->name.len - copied) / 3 + 2) {
        s->distance = d;
        s->best.len = 0;
        buf_span_bytes(&s->best, buf_span(&spelt));
    }
    buf_deinit(&spelt);
    buf_deinit(&whole);
}

bool key_nearest(const struct config_sections *all, const char *name, struct buf *out)
{
    struct suggestion s = {.name = span_str(name), .distance = SIZE_MAX};
    if (s.name.len > KEY_BYTES_MAX) {
        return false;
    }
    for (const struct config_section *section = all->rows; section->keys; section++) {
        for (const struct config_key *k = section->keys; k->name; k++) {
            consider(&s, section->prefix, k->name);
        }
    }
    for (const struct foreign_section *section = all->foreign; section->keys; section++) {
        for (const struct foreign_key *k = section->keys; k->name; k++) {
            consider(&s, section->prefix, k->name);
        }
    }
    const bool is_found = s.best.len > 0;
    buf_span_bytes(out, buf_span(&s.best));
    buf_deinit(&s.best);
    return is_found;
}
