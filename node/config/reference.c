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
    static const char *const scopes[] = {[CONFIG_ALIKE] = "",
                                         [CONFIG_PER_NODE] = " *Per node.*",
                                         [CONFIG_ALIKE_WHERE_SET] = " *A node may lack it.*"};
    buf_printf(out, " | %s%s |\n", k->help, scopes[key_scope(section, k)]);
}

static void put_section(struct buf *out, const struct config_section *section)
{
    if (section->title) {
        buf_printf(out, "\n### %s\n\n| Key | Value | Default | Meaning |\n|---|---|---|---|\n",
                   section->title);
    }
    for (const struct config_key *k = section->keys; k->name; k++) {
        put_row(out, section, k);
    }
}

// Writes every name that starts with `done` and goes on as `pattern` allows, so that a search finds each.
static void put_alternatives(struct buf *out, const char *done, const char *pattern, uint32_t *count)
{
    if (pattern[0] == '\0') {
        buf_printf(out, "%s`%s`", *count > 0 ? ", " : "", done);
        (*count)++;
        return;
    }
    const char *end = pattern + strcspn(pattern, ".");
    const char *rest = *end == '.' ? end + 1 : end;
    for (const char *word = pattern; word < end; word += strcspn(word, "|.") + 1) {
        const int len = word[0] == '*' ? 1 : (int)strcspn(word, "|.");
        struct buf longer = {0};
        buf_printf(&longer, "%s%.*s%s", done, len, word, *end == '.' ? "." : "");
        buf_u8(&longer, 0);
        put_alternatives(out, (const char *)buf_span(&longer).ptr, rest, count);
        buf_deinit(&longer);
    }
}

static void put_foreign_row(struct buf *out, const char *prefix, const struct foreign_key *k)
{
    uint32_t count = 0;
    buf_printf(out, "| ");
    put_alternatives(out, prefix, k->name, &count);
    buf_printf(out, " |");
    for (const char *value = k->agreed; value;) {
        const size_t n = strcspn(value, "|");
        buf_printf(out, " `%.*s`%s", (int)n, value, value[n] ? " or" : "");
        value = value[n] ? value + n + 1 : NULL;
    }
    buf_printf(out, " | %s, because %s. |\n", k->is_refused ? "Refused" : "Ignored", k->reason);
}

static void put_foreign_rows(struct buf *out, const struct config_sections *all, bool is_refused)
{
    for (const struct foreign_section *section = all->foreign; section->keys; section++) {
        for (const struct foreign_key *k = section->keys; k->name; k++) {
            if (k->is_refused == is_refused) {
                put_foreign_row(out, section->prefix, k);
            }
        }
    }
}

void node_config_reference(config_protocol_fn *protocols, config_backend_fn *backends, struct buf *out)
{
    struct config_sections all;
    config_sections_init(&all, protocols, backends);
    for (const struct config_section *section = all.rows; section->keys; section++) {
        put_section(out, section);
    }
    buf_printf(out, "\n### Older names of keys\n\n| Key | Current name |\n|---|---|\n");
    for (const struct key_alias *alias = key_aliases; alias->older; alias++) {
        buf_printf(out, "| `%s` | `%s` |\n", alias->older, alias->current);
    }
    buf_printf(out,
               "\n### Keys that stop the start\n\n| Key | Accepted value | Otherwise |\n|---|---|---|\n");
    put_foreign_rows(out, &all, true);
    buf_printf(out, "\n### Keys that are ignored\n\n"
                    "A `*` stands for any other key below that name. The tables above take precedence.\n\n"
                    "| Key | Value without a warning | Otherwise |\n|---|---|---|\n");
    put_foreign_rows(out, &all, false);
}
