// SPDX-License-Identifier: Apache-2.0
// The shovels and federation upstreams of a backup that connect to other brokers (docs/reference/backup.md).
//
// A restored link starts at once. In a copy of a cluster it would take live messages from the other broker,
// or send it old ones. Only the operator knows whether the cluster is a copy, so a restore has to be told.
#include "node/link/uri.h"
#include "node/mgmt/definitions/definitions.h"
#include "node/tools/ctl/backup.h"

// The keys of a parameter's value that name an end. A set of upstreams has none.
static const struct end_keys {
    const char *uri, *protocol, *role;
} ends[] = {
    {"src-uri", "src-protocol", "from"},
    {"dest-uri", "dest-protocol", "to"},
    {"uri", NULL, "from"},
};

// A URI that this program cannot parse may still lead somewhere.
static bool has_host(struct span text)
{
    struct link_uri uri;
    struct buf why = {0};
    const bool has = !link_uri_parse(text, &uri, &why) || uri.host;
    link_uri_deinit(&uri);
    buf_deinit(&why);
    return has;
}

// Appends the end's URIs that have a host, without their credentials and queries.
static void describe_end(json_t *value, const struct end_keys *keys, struct buf *text)
{
    if (keys->protocol && strcmp(text_at(value, keys->protocol), "local") == 0) {
        return;  // This protocol ignores the host.
    }
    json_t *uris = json_object_get(value, keys->uri);
    const char *word = keys->role;
    for (size_t i = 0; i < (json_is_array(uris) ? json_array_size(uris) : 1); i++) {
        json_t *uri = json_is_array(uris) ? json_array_get(uris, i) : uris;
        if (json_is_string(uri) && has_host(json_bytes(uri))) {
            buf_printf(text, "%s%s ", text->len > 0 ? " " : "", word);
            link_uri_put_shown(text, json_bytes(uri));
            word = "or";
        }
    }
}

// Gives an entry for backup_list, or NULL unless the parameter is a link to another broker.
static json_t *describe_link(json_t *parameter)
{
    struct buf text = {0};
    for (size_t i = 0; definitions_is_link(parameter) && i < sizeof(ends) / sizeof(ends[0]); i++) {
        describe_end(json_object_get(parameter, "value"), &ends[i], &text);
    }
    json_t *link = text.len > 0 ? backup_name(parameter, NULL) : NULL;
    if (link) {
        json_object_set(link, "section", json_object_get(parameter, "component"));
        json_object_set_new(link, "error", json_span(buf_span(&text)));
    }
    buf_deinit(&text);
    return link;
}

json_t *restore_links_choose(const struct target *t, json_t *definitions)
{
    const char *key = definitions_sections[SECTION_PARAMETERS].key;
    json_t *parameters = json_object_get(definitions, key), *links = json_array(), *others = json_array();
    for (size_t i = 0; i < json_array_size(parameters); i++) {
        json_t *link = describe_link(json_array_get(parameters, i));
        if (link) {
            json_array_append_new(links, link);
        } else {
            json_array_append(others, json_array_get(parameters, i));
        }
    }
    if (command_has_flag(t->command, "no-links")) {
        json_object_set(definitions, key, others);
    }
    json_decref(others);
    return links;
}

bool restore_links_need_option(const struct target *t, json_t *links)
{
    return json_array_size(links) > 0 && !command_has_flag(t->command, "links") &&
           !command_has_flag(t->command, "no-links");
}

void restore_links_ask(json_t *links, struct buf *text)
{
    buf_printf(text, "the backup has links to other brokers:");
    backup_list(text, links);
    buf_printf(text, "\nOnce restored, they take messages from those brokers or send messages to them. "
                     "Restore with --links if this cluster replaces the original, or with --no-links to "
                     "leave them out, as in a copy for tests.");
}
