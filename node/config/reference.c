// SPDX-License-Identifier: Apache-2.0
// The key reference of docs/reference/configuration.md, generated from the tables.
#include "node/config/loader.h"

static void put_name(struct buf *out, const char *prefix, const char *name)
{
    buf_printf(out, "`%s", prefix);
    for (size_t n; *name; name += n + strspn(name + n, "*")) {
        n = strcspn(name, "*");
        buf_printf(out, "%.*s%s", (int)n, name, name[n] ? "NAME" : "");
    }
    buf_u8(out, '`');
}

static void put_row(struct buf *out, const struct config_section *section, const struct config_key *k)
{
    buf_printf(out, "| ");
    put_name(out, section->prefix, k->name);
    buf_printf(out, " | ");
    value_describe(&k->type, out);
    if (k->initial) {
        buf_printf(out, " | `%s`", k->initial);
    } else {
        buf_printf(out, " |");
    }
    buf_printf(out, " | %s |\n", k->help);
}

// The first section that mounts the same table, which is `section` itself if there is no earlier one.
static const struct config_section *first_mount(const struct config_sections *all,
                                                const struct config_section *section)
{
    const struct config_section *s = all->rows;
    while (s->keys != section->keys) {
        s++;
    }
    return s;
}

static void put_section(struct buf *out, const struct config_sections *all,
                        const struct config_section *section)
{
    if (section->title) {
        buf_printf(out, "\n### %s\n\n| Key | Value | Default | Meaning |\n|---|---|---|---|\n",
                   section->title);
    }
    const struct config_section *first = first_mount(all, section);
    if (first != section && first->prefix[0] != '\0') {
        buf_printf(out, "| `%s*` | | | The same keys as", section->prefix);
        for (const struct config_key *k = section->keys; k->name; k++) {
            buf_printf(out, k == section->keys ? " " : ", ");
            put_name(out, k == section->keys ? first->prefix : "", k->name);
        }
        buf_printf(out, ". |\n");
        return;
    }
    for (const struct config_key *k = section->keys; k->name; k++) {
        put_row(out, section, k);
    }
}

// Alternatives within a segment are written in braces, as in a shell.
static void put_pattern(struct buf *out, const char *pattern)
{
    for (size_t n; *pattern; pattern += n + (pattern[n] == '.')) {
        n = strcspn(pattern, ".");
        const bool has_alternatives = memchr(pattern, '|', n) != NULL;
        buf_bytes(out, "{", has_alternatives);
        for (size_t i = 0; i < (pattern[0] == '*' ? 1 : n); i++) {
            buf_u8(out, pattern[i] == '|' ? ',' : (uint8_t)pattern[i]);
        }
        buf_bytes(out, "}", has_alternatives);
        buf_bytes(out, ".", pattern[n] == '.');
    }
}

static void put_refused(struct buf *out, const struct foreign_section *section)
{
    for (const struct foreign_key *k = section->keys; k->name; k++) {
        if (!k->is_refused) {
            continue;
        }
        buf_printf(out, "| `%s", section->prefix);
        put_pattern(out, k->name);
        buf_printf(out, "` |");
        for (const char *value = k->agreed; value;) {
            const size_t n = strcspn(value, "|");
            buf_printf(out, " `%.*s`%s", (int)n, value, value[n] ? " or" : "");
            value = value[n] ? value + n + 1 : NULL;
        }
        buf_printf(out, " | %s |\n", k->reason);
    }
}

void node_config_reference(config_protocol_fn *protocols, config_backend_fn *backends, struct buf *out)
{
    struct config_sections all;
    config_sections_init(&all, protocols, backends);
    for (const struct config_section *section = all.rows; section->keys; section++) {
        put_section(out, &all, section);
    }
    buf_printf(out, "\n### Keys that stop the start\n\n| Key | Accepted value | Reason |\n|---|---|---|\n");
    for (const struct foreign_section *section = all.foreign; section->keys; section++) {
        put_refused(out, section);
    }
}
