// SPDX-License-Identifier: Apache-2.0
// Erlang's command line, as in RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: flags, and settings as -APP KEY VALUE.
#include "node/base/escape.h"
#include "node/config/erlang_settings.h"
#include <ctype.h>
#include <fnmatch.h>

struct arguments {
    struct loader *loader;
    const char *origin;
    const char *rest;
    enum erlang_pass pass;
    struct config_list *seen;
};

// ---- words ----

// Compose files often leave quotes around the whole value of a variable.
static const char *skip_quotes(const char *text)
{
    return text + strspn(text, "\"'");
}

static bool is_flag(const char *word)
{
    word = skip_quotes(word);
    return (word[0] == '-' || word[0] == '+') && isalpha((unsigned char)word[1]);
}

// Returns NULL at the end. A term may have white space within brackets or quotes, but never hides a flag.
static const char *next_word(struct loader *l, const char **rest)
{
    static const char blanks[] = " \t\r\n";
    const char *start = *rest + strspn(*rest, blanks), *at = start;
    int depth = 0;
    bool is_quoted = false;
    for (; *at; at++) {
        if (strchr(blanks, *at) && (is_flag(start) || is_flag(at + 1) || (depth <= 0 && !is_quoted))) {
            break;
        }
        is_quoted ^= *at == '"';
        if (!is_quoted) {
            depth += (*at == '[' || *at == '{') - (*at == ']' || *at == '}');
        }
    }
    *rest = at;
    return at > start ? config_text(l->config, "%.*s", (int)(at - start), start) : NULL;
}

// The same, but NULL also at a flag, which is then not consumed.
static const char *next_argument(struct loader *l, const char **rest)
{
    const char *before = *rest, *word = next_word(l, rest);
    if (word && is_flag(word)) {
        *rest = before;
        return NULL;
    }
    return word;
}

static const char *without_quotes(struct loader *l, const char *word)
{
    word = skip_quotes(word);
    return config_text(l->config, "%.*s", (int)strcspn(word, "\"'"), word);
}

// Quotes around the whole text, which a shell would have removed.
static const char *unwrapped(struct loader *l, const char *text)
{
    const size_t len = strlen(text);
    const bool is_wrapped = len > 1 && (text[0] == '"' || text[0] == '\'') && text[len - 1] == text[0];
    return is_wrapped ? config_text(l->config, "%.*s", (int)len - 2, text + 1) : text;
}

// Text that is copied from a web page has no-break spaces, and dashes in place of hyphens.
static const char *with_plain_separators(struct loader *l, const char *text)
{
    char *plain = config_text(l->config, "%s", text), *to = plain;
    bool is_quoted = false;
    for (const char *from = text; *from;) {
        is_quoted ^= *from == '"';
        if (!is_quoted && strncmp(from, "\xC2\xA0", 2) == 0) {
            *to++ = ' ';
            from += 2;
        } else if (!is_quoted && strncmp(from, "\xE2\x80\x93", 3) == 0) {
            *to++ = '-';
            from += 3;
        } else {
            *to++ = *from++;
        }
    }
    *to = '\0';
    return plain;
}

// ---- settings ----

// `value` is NULL if it is missing.
static void read_setting(struct arguments *a, const char *application, const char *name, const char *value)
{
    struct loader *l = a->loader;
    // Whoever is used to a shell puts single quotes around a term with brackets or double quotes.
    if (value && value[0] == '\'' && value[1] != '\0' && strchr("[{<\"#", value[1])) {
        value = unwrapped(l, value);
    }
    const struct erlang_source source = {.loader = l,
                                         .text = span_str(value ? value : ""),
                                         .name = a->origin,
                                         .yields = a->pass != ERLANG_PASS_PLUGINS};
    const struct erlang_place place = erlang_place_of(&source, application, name);
    if (config_list_has(a->seen, span_str(place.path))) {
        loader_warn(l, a->origin, "'%s' is given twice, and the first counts",
                    escape_name(span_str(place.path)).text);
        return;
    }
    config_list_add(l->config, a->seen, (char *)place.path);
    struct erlang_term term;
    struct erlang_error error;
    if (erlang_parse(source.text, &term, &error)) {
        erlang_setting_collect(&place, &term);
        erlang_term_deinit(&term);
    } else {
        erlang_value_reject(&place, &term,
                            config_text(l->config, "its value is not an Erlang term (%s)", error.message));
    }
}

// Returns false if the flag has no settings, and so is not the name of an application.
static bool read_settings(struct arguments *a, const char *application)
{
    const bool is_plugin = span_starts_with(span_str(application), "rabbitmq_");
    const bool is_of_rabbitmq = is_plugin || strcmp(application, "rabbit") == 0;
    bool has_settings = false;
    for (const char *name; (name = next_argument(a->loader, &a->rest));) {
        const char *value = next_argument(a->loader, &a->rest);
        if (!is_of_rabbitmq && (!value || !islower((unsigned char)*skip_quotes(name)))) {
            continue;
        }
        has_settings = true;
        if (a->pass == (is_plugin ? ERLANG_PASS_PLUGINS : ERLANG_PASS_CORE)) {
            read_setting(a, application, without_quotes(a->loader, name), value);
        }
    }
    return has_settings;
}

// ---- flags ----

// Erlang adds the extension to the names that follow -config.
static enum rc read_named_files(struct arguments *a)
{
    struct loader *l = a->loader;
    for (const char *word; (word = next_argument(l, &a->rest));) {
        const char *path = without_quotes(l, word);
        if (fnmatch("*.config", path, 0) != 0) {
            path = config_text(l->config, "%s.config", path);
        }
        TRY(a->pass == ERLANG_PASS_FILES ? erlang_settings_read_file(l, path, a->origin, true) : RC_OK);
    }
    return RC_OK;
}

static void read_cookie(struct arguments *a, const char *cookie)
{
    struct loader *l = a->loader;
    if (node_config_origin_under(l->config, "warren.cluster_secret")) {
        loader_warn(l, a->origin, "'-setcookie' has no effect, because the cluster secret is set already");
    } else {
        setting_put(l->config, "warren.cluster_secret", cookie ? unwrapped(l, cookie) : "",
                    config_text(l->config, "%s (-setcookie)", a->origin));
    }
}

// A flag that is not followed by settings. `first` is its first argument, or NULL.
static void read_plain_flag(struct arguments *a, const char *flag, const char *first)
{
    struct loader *l = a->loader;
    struct obstacle obstacle = {.name = config_text(l->config, "%s", escape_name(span_str(flag)).text),
                                .origin = a->origin};
    const bool is_plain_tcp = first && fnmatch("inet*_tcp", without_quotes(l, first), 0) == 0;
    if (strcmp(flag, "-setcookie") == 0) {
        read_cookie(a, first);
    } else if ((strcmp(flag, "-proto_dist") == 0 && !is_plain_tcp) ||
               fnmatch("-ssl_dist_opt*", flag, 0) == 0) {
        obstacle.reason = "Warren's nodes do not talk to each other as Erlang's do";
        obstacle.substitute = "warren.cluster.tls.";
        loader_add_obstacle(l, obstacle);
    } else if (strcmp(flag, "-args_file") == 0 || strcmp(flag, "-configfd") == 0) {
        obstacle.reason = "Warren does not read the settings that it brings in";
        loader_add_obstacle(l, obstacle);
    } else {
        loader_warn(l, a->origin, "'%s' has no effect in Warren, because it does not run on Erlang",
                    obstacle.name);
    }
}

static enum rc read_flag(struct arguments *a, const char *flag)
{
    if (strcmp(flag, "-config") == 0) {
        return read_named_files(a);
    }
    const char *ahead = a->rest, *first = next_argument(a->loader, &ahead);
    if (flag[0] == '-' && strcmp(flag, "-setcookie") != 0 && strcmp(flag, "-ssl_dist_opt") != 0 &&
        read_settings(a, flag + 1)) {
        return RC_OK;
    }
    while (next_argument(a->loader, &a->rest)) {
    }
    if (a->pass == ERLANG_PASS_CORE) {
        read_plain_flag(a, flag, first);
    }
    return RC_OK;
}

enum rc erlang_arguments_read(struct loader *l, const char *origin, const char *arguments,
                              enum erlang_pass pass, struct config_list *seen)
{
    struct arguments a = {l, origin, with_plain_separators(l, unwrapped(l, arguments)), pass, seen};
    for (const char *word; (word = next_word(l, &a.rest));) {
        if (is_flag(word)) {
            TRY(read_flag(&a, without_quotes(l, word)));
        } else if (pass == ERLANG_PASS_CORE) {
            loader_warn(l, origin, "a word that follows no flag has no effect in Warren");
        }
    }
    return RC_OK;
}
