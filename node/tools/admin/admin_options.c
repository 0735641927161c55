// SPDX-License-Identifier: Apache-2.0
#include "node/tools/admin/admin_options.h"
#include <errno.h>
#include <getopt.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

enum { LONG_ONLY = 256 };  // An option without a letter has a code from here on.

static const struct {
    const char *name, *key;
    int code;
    bool is_flag;
} known[] = {
    {"config", "config", 'c', false},
    {"node", "node", 'N', false},
    {"host", "hostname", 'H', false},
    {"port", "port", 'P', false},
    {"path-prefix", "path_prefix", LONG_ONLY, false},
    {"vhost", "vhost", 'V', false},
    {"username", "username", 'u', false},
    {"password", "password", 'p', false},
    {"format", "format", 'f', false},
    {"quiet", "quiet", 'q', true},
    {"help", "help", 'h', true},
    {"ssl", "ssl", 's', true},
    {"ssl-ca-cert-file", "ssl_ca_cert_file", LONG_ONLY + 1, false},
    {"ssl-cert-file", "ssl_cert_file", LONG_ONLY + 2, false},
    {"ssl-key-file", "ssl_key_file", LONG_ONLY + 3, false},
};
enum { KNOWN = sizeof(known) / sizeof(known[0]) };

const char *admin_option(const struct admin_options *o, const char *key, const char *otherwise)
{
    const char *value = json_string_value(json_object_get(o->values, key));
    return value ? value : otherwise;
}

bool admin_flag(const struct admin_options *o, const char *key)
{
    return strcasecmp(admin_option(o, key, ""), "true") == 0;
}

const char *admin_word(const struct admin_options *o, size_t i)
{
    return json_string_value(json_array_get(o->words, i));
}

void admin_options_deinit(struct admin_options *o)
{
    json_decref(o->values);
    json_decref(o->words);
}

// ---- The command line ----

static bool read_arguments(struct admin_options *o, int argc, char **argv, struct buf *why)
{
    struct option table[KNOWN + 1] = {0};
    for (size_t i = 0; i < KNOWN; i++) {
        table[i] = (struct option){known[i].name, known[i].is_flag ? no_argument : required_argument, NULL,
                                   known[i].code};
    }
    opterr = 0;
    for (int code; (code = getopt_long(argc, argv, "c:N:H:P:V:u:p:f:qhs", table, NULL)) != -1;) {
        size_t i = 0;
        while (i < KNOWN && known[i].code != code) {
            i++;
        }
        if (i == KNOWN) {
            const char *word = argv[optind - 1];
            buf_printf(why, "%.*s is no option, or lacks its value. Arguments are written as NAME=VALUE.",
                       (int)strcspn(word, "="), word);
            return false;
        }
        json_object_set_new(o->values, known[i].key, json_string_nocheck(known[i].is_flag ? "true" : optarg));
    }
    for (int i = optind; i < argc; i++) {
        if (json_array_append_new(o->words, json_string(argv[i])) != 0) {
            buf_printf(why, "an argument is not UTF-8 text");
            return false;
        }
    }
    return true;
}

// ---- The configuration file, which has sections of "key = value" ----

static char *trim(char *text)
{
    text += strspn(text, " \t");
    size_t len = strlen(text);
    while (len > 0 && strchr(" \t\r\n", text[len - 1])) {
        text[--len] = '\0';
    }
    return text;
}

static bool is_key(const char *key)
{
    for (size_t i = 0; i < KNOWN; i++) {
        if (strcmp(key, known[i].key) == 0) {
            return true;
        }
    }
    return strcmp(key, "declare_vhost") == 0;
}

static void read_setting(struct admin_options *o, char *line, const char *path, int number)
{
    char *equals = strchr(line, '=');
    if (equals) {
        *equals = '\0';
    }
    const char *key = trim(line);
    if (!equals || !is_key(key)) {
        fprintf(stderr, "Warning: line %d of %s has no effect\n", number, path);
    } else if (!json_object_get(o->values, key)) {
        json_object_set_new(o->values, key, json_string_nocheck(trim(equals + 1)));
    }
}

// Returns whether the file has that section.
static bool read_section(struct admin_options *o, FILE *file, const char *path, const char *section)
{
    bool is_inside = false, is_found = false;
    char *text = NULL;
    size_t capacity = 0;
    for (int number = 1; getline(&text, &capacity, file) > 0; number++) {
        char *line = trim(text);
        if (line[0] == '[') {
            is_inside = span_equal(span_of(line + 1, strcspn(line + 1, "]")), span_str(section));
            is_found |= is_inside;
        } else if (is_inside && line[0] != '\0' && line[0] != '#' && line[0] != ';') {
            read_setting(o, line, path, number);
        }
    }
    free(text);
    return is_found;
}

static bool read_file(struct admin_options *o, struct buf *why)
{
    const char *home = getenv("HOME"), *section = admin_option(o, "node", NULL);
    char usual[PATH_MAX];
    snprintf(usual, sizeof(usual), "%s/.rabbitmqadmin.conf", home ? home : "");
    const char *path = admin_option(o, "config", usual);
    FILE *file = fopen(path, "re");
    if (!file) {
        const bool is_optional = path == usual && !section && (errno == ENOENT || errno == EACCES);
        if (!is_optional) {
            buf_printf(why, "cannot read %s: %s", path, strerror(errno));
        }
        return is_optional;
    }
    const bool is_found = read_section(o, file, path, section ? section : "default");
    fclose(file);
    if (section && !is_found) {
        buf_printf(why, "%s has no section [%s]", path, section);
        return false;
    }
    return true;
}

bool admin_options_read(struct admin_options *o, int argc, char **argv, struct buf *why)
{
    *o = (struct admin_options){json_object(), json_array()};
    return read_arguments(o, argc, argv, why) && read_file(o, why);
}
