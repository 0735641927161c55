// SPDX-License-Identifier: Apache-2.0
#include "node/mgmt/settings/snapshot.h"
#include "node/auth/backend.h"
#include "node/base/base64.h"
#include "node/base/escape.h"
#include "node/config/key.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"
#include "node/protocol/registry.h"
#include <openssl/hmac.h>
#include <openssl/sha.h>

// HMAC-SHA256 (RFC 2104), in base64.
static json_t *digest_of(const char *secret, struct span text)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    char encoded[BASE64_TEXT_BYTES(sizeof(digest))];
    const bool is_made = HMAC(EVP_sha256(), secret, (int)strlen(secret), text.ptr, text.len, digest, NULL);
    assert(is_made);
    base64_write(span_of(digest, sizeof(digest)), encoded);
    return json_string(encoded);
}

static void add_setting(json_t *all, const struct config_setting *s, const struct key_match *m)
{
    const bool is_item = m->key->type.kind == CONFIG_LIST;
    struct buf name = {0}, value = {0};
    const size_t stem = strlen(s->key) - (is_item ? key_wildcard(m, true).len : 0);
    buf_printf(&name, "%.*s%s", (int)stem, s->key, is_item ? "*" : "");
    json_t *key = json_span(buf_span(&name)), *earlier = json_object_get(all, json_string_value(key));
    json_t *digest = json_array_get(json_object_get(earlier, "digests"), 0);
    if (earlier) {
        buf_printf(&value, "%s, ", digest ? json_string_value(digest) : text_at(earlier, "value"));
    }
    value_normalise(&m->key->type, s->value, &value);
    json_t *entry = json_pack("{s:b, s:i}", "is_set", strcmp(s->origin, "default") != 0, "scope",
                              key_scope(m->section, m->key));
    if (s->is_secret || digest) {
        json_object_set_new(entry, "digests", json_pack("[o]", digest_of("", buf_span(&value))));
    } else {
        json_object_set_new(entry, "value", json_span(buf_span(&value)));
    }
    json_object_set_new(all, json_string_value(key), entry);
    json_decref(key);
    buf_deinit(&name);
    buf_deinit(&value);
}

json_t *snapshot_take(const struct node_config *c)
{
    struct config_sections sections;
    config_sections_init(&sections, protocol_config_at, auth_backend_config_at);
    json_t *all = json_object();
    for (uint32_t i = 0; i < c->settings_count; i++) {
        struct key_match m;
        if (!c->settings[i].is_ignored && key_find(&sections, c->settings[i].key, &m)) {
            add_setting(all, &c->settings[i], &m);
        }
    }
    return all;
}

json_t *snapshot_with_plugins(json_t *snapshot, plugin_set plugins)
{
    json_t *all = json_copy(snapshot);
    for (; plugins != 0; plugins &= plugins - 1) {
        json_t *key = json_sprintf("plugins.%s", plugin_at((uint32_t)__builtin_ctzll(plugins))->name);
        json_object_set_new(
            all, json_string_value(key),
            json_pack("{s:b, s:i, s:s}", "is_set", true, "scope", CONFIG_ALIKE, "value", "enabled"));
        json_decref(key);
    }
    return all;
}

// Two nodes that are connected have a cluster secret in common, also while it is being changed. The key's
// name is part of the text, so that equal passwords under two keys do not show.
static json_t *keyed_digests(const struct node_config *c, const char *key, const char *digest)
{
    const char *const secrets[] = {c->cluster_secret, c->cluster_secret_accepted};
    json_t *digests = json_array();
    struct buf text = {0};
    buf_printf(&text, "warren setting %s = %s", key, digest);
    for (size_t i = 0; i < sizeof(secrets) / sizeof(secrets[0]); i++) {
        if (secrets[i] && secrets[i][0] != '\0') {
            json_array_append_new(digests, digest_of(secrets[i], buf_span(&text)));
        }
    }
    buf_deinit(&text);
    return digests;
}

json_t *snapshot_for_peers(json_t *snapshot, const struct node_config *c)
{
    json_t *shared = json_object(), *entry;
    const char *key;
    json_object_foreach(snapshot, key, entry)
    {
        const char *digest = json_string_value(json_array_get(json_object_get(entry, "digests"), 0));
        if (number_or(entry, "scope", CONFIG_ALIKE) == CONFIG_PER_NODE || (digest && !c)) {
            continue;
        }
        json_object_set_new(shared, key, digest ? json_copy(entry) : json_incref(entry));
        if (digest) {
            json_object_set_new(json_object_get(shared, key), "digests", keyed_digests(c, key, digest));
        }
    }
    return shared;
}

static bool have_common_item(const json_t *a, const json_t *b)
{
    for (size_t i = 0; i < json_array_size(a); i++) {
        for (size_t k = 0; k < json_array_size(b); k++) {
            if (json_equal(json_array_get(a, i), json_array_get(b, k))) {
                return true;
            }
        }
    }
    return false;
}

bool snapshot_entries_differ(const json_t *a, const json_t *b)
{
    if (!a || !b) {
        return flag_at(a ? a : b, "is_set");
    }
    return a != b && !json_equal(json_object_get(a, "value"), json_object_get(b, "value")) &&
           !have_common_item(json_object_get(a, "digests"), json_object_get(b, "digests"));
}

void snapshot_entry_describe(const json_t *entry, struct buf *out)
{
    if (!entry) {
        buf_printf(out, "not set");
    } else if (!json_object_get(entry, "value")) {
        buf_printf(out, "%s", flag_at(entry, "is_set") ? "a secret" : "the default");
    } else {
        buf_printf(out, "'%s'%s", escape_name(span_str(text_at(entry, "value"))).text,
                   flag_at(entry, "is_set") ? "" : " (the default)");
    }
}

static void add_change(json_t *changes, const char *key, const json_t *before, const json_t *after)
{
    if (!snapshot_entries_differ(before, after)) {
        return;
    }
    struct buf old = {0}, new = {0};
    snapshot_entry_describe(before, &old);
    snapshot_entry_describe(after, &new);
    const bool is_other_secret =
        json_object_get(after, "digests") && span_equal(buf_span(&old), buf_span(&new));
    json_array_append_new(
        changes, json_pack("{s:s, s:o, s:o}", "key", key, "old", json_span(buf_span(&old)), "new",
                           is_other_secret ? json_string("another secret") : json_span(buf_span(&new))));
    buf_deinit(&old);
    buf_deinit(&new);
}

json_t *snapshot_changes(json_t *before, json_t *after)
{
    json_t *changes = json_array(), *entry;
    const char *key;
    json_object_foreach(after, key, entry)
    {
        add_change(changes, key, json_object_get(before, key), entry);
    }
    json_object_foreach(before, key, entry)
    {
        if (!json_object_get(after, key)) {
            add_change(changes, key, entry, NULL);
        }
    }
    return changes;
}
