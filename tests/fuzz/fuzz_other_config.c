// SPDX-License-Identifier: Apache-2.0
// links: all
// Any bytes as a file of Erlang terms, as Erlang's arguments and as rabbitmq-env.conf. They are read, or the
// error has a line that exists.
#include "node/auth/backend.h"
#include "node/config/erlang_settings.h"
#include "node/config/shell_file.h"
#include "node/protocol/registry.h"
#include "tests/fuzz/fuzz_main.h"

static void check_term(const struct erlang_term *t, size_t size, uint32_t depth)
{
    assert(depth <= ERLANG_DEPTH_MAX && t->at < t->end && t->end <= size && t->line >= 1 &&
           t->line <= t->at + 1);
    assert((t->text == NULL) == (t->type >= ERLANG_TUPLE));
    assert(t->type != ERLANG_MAP || t->count % 2 == 0);
    for (uint32_t i = 0; i < t->count; i++) {
        assert(t->items[i].at > t->at && t->items[i].line >= t->line);
        check_term(&t->items[i], size, depth + 1);
    }
}

static void check_settings(struct span text)
{
    struct node_config config = {0};
    struct buf warnings = {0}, error = {0};
    struct loader l = {
        .config = &config, .sources = &(struct config_sources){0}, .warnings = &warnings, .error = &error};
    config_sections_init(&l.sections, protocol_config_at, auth_backend_config_at);
    const enum rc rc = erlang_settings_read_text(&l, "advanced.config", text, false);
    assert((rc == RC_OK) == (error.len == 0));
    const char *arguments =
        config_text(&config, "%.*s", (int)text.len, text.len ? (const char *)text.ptr : "");
    // The pass that is left out would read whatever path the input names.
    for (enum erlang_pass pass = ERLANG_PASS_CORE; pass <= ERLANG_PASS_PLUGINS; pass++) {
        const enum rc result =
            erlang_arguments_read(&l, "arguments", arguments, pass, &(struct config_list){0});
        assert(result == RC_OK);
    }
    for (uint32_t i = 0; i < config.settings_count; i++) {
        const char *key = config.settings[i].key;
        struct key_match m;
        assert(key_find(&l.sections, key, &m) || key_find_foreign(&l.sections, key) ||
               strcmp(key, "warren.cluster_secret") == 0);
    }
    node_config_deinit(&config);
    buf_deinit(&warnings);
    buf_deinit(&error);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct erlang_term term;
    struct erlang_error error;
    if (erlang_parse(span_of(data, size), &term, &error)) {
        check_term(&term, size, 0);
        erlang_term_deinit(&term);
    } else {
        assert(error.message && error.at <= size && error.line >= 1 && error.line <= size + 1);
    }
    struct shell_file file;
    if (!shell_file_parse(&file, span_of(data, size), (char *[]){"A=1", NULL}, "host.example")) {
        assert(file.error && file.error_line >= 1 && file.error_line <= size + 1);
    }
    shell_file_deinit(&file);
    check_settings(span_of(data, size));
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char *const values[] = {"-1_000",
                                         "16#fF",
                                         "1.5e-3",
                                         "$\\n",
                                         "'a b'",
                                         "<<\"a\"/utf8, 0, 7>>",
                                         "#{a => [], 1 => {}}",
                                         "~\"a\"",
                                         "fun m:f/2",
                                         "\"a\" \"\\x{e9}\"",
                                         "[{ip, {1, 2}}]",
                                         "[{{1, 2, 3, 4}, 5}, a, {b, [c]}]",
                                         "[{signing_keys, #{a => {map, #{b => [c], d => e}}}}]",
                                         "\"\"\"\n  a\n  \"\"\""};
    const char *value = values[rng_below(rng, sizeof(values) / sizeof(values[0]))];
    static const char *const names[] = {"rabbit, [{log",
                                        "rabbit, [{tcp_listeners",
                                        "rabbit, [{auth_backends",
                                        "rabbit, [{loopback_users",
                                        "rabbit, [{cluster_nodes",
                                        "rabbit, [{default_permissions",
                                        "rabbit, [{disk_free_limit",
                                        "rabbitmq_auth_backend_ldap, [{tag_queries",
                                        "rabbitmq_auth_backend_oauth2, [{scope_aliases",
                                        "rabbitmq_auth_backend_oauth2, [{key_config"};
    const char *name = names[rng_below(rng, sizeof(names) / sizeof(names[0]))];
    switch (rng_below(rng, 4)) {
    case 0:
        buf_printf(to, "+S 2:2 -rabbit log %s -noinput", value);
        break;
    case 1:
        buf_printf(to, "# a\nexport B=\"$A ${A} \\\n${A:-x}\"; C=$(a (b))$(hostname -s)`c`'%s'$B\n", value);
        break;
    default:
        buf_printf(to, "%% a\n[{%s, %s},\r\n{b, [%s]}]}].\n", name, value, value);
    }
}
#endif
