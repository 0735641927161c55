// SPDX-License-Identifier: Apache-2.0
// Which files make up the configuration: the main file, then conf.d, with includes read in place.
//
// Only a default file that does not exist may be skipped. Any other failure stops the start, because a node
// that silently runs on defaults forms a cluster of its own and admits guest.
#include "node/config/loader.h"
#include <dirent.h>
#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    FILE_BYTES_MAX = 4 << 20,
    INCLUDE_DEPTH_MAX = 8,  // Deeper nesting is taken for a circle.
};

int files_read_whole(const char *path, struct buf *out)
{
    FILE *f = fopen(path, "re");
    if (!f) {
        return errno;
    }
    for (size_t n = 1; n > 0 && out->len <= FILE_BYTES_MAX; out->len += n) {
        buf_reserve(out, BUFSIZ);
        n = fread(out->ptr + out->len, 1, BUFSIZ, f);
    }
    const int failure = ferror(f) ? errno : out->len > FILE_BYTES_MAX ? EFBIG : 0;
    fclose(f);
    return failure;
}

char *files_read_secret(struct node_config *c, const char *path)
{
    struct buf text = {0};
    const int failure = files_read_whole(path, &text);
    buf_u8(&text, 0);
    const char *line = (const char *)text.ptr;
    char *secret = failure ? NULL : config_text(c, "%.*s", (int)strcspn(line, "\r\n"), line);
    buf_deinit(&text);
    errno = failure;
    return secret;
}

enum rc files_fail_to_read(struct loader *l, const char *origin, const char *path, int failure)
{
    if (l->sources->is_lenient && !l->sources->path) {
        return RC_OK;
    }
    return loader_fail(l, origin, "cannot open the configuration file %s: %s (running as uid %u)", path,
                       strerror(failure), (unsigned)geteuid());
}

static enum rc read_file(struct loader *l, const char *path, const char *origin)
{
    struct buf text = {0};
    const int failure = files_read_whole(path, &text);
    config_list_add(l->config, &l->config->files, config_text(l->config, "%s", path));
    const enum rc rc =
        failure ? files_fail_to_read(l, origin, path, failure) : syntax_parse(l, path, buf_span(&text));
    buf_deinit(&text);
    return rc;
}

bool files_is_absent(const char *path)
{
    struct stat st;
    return lstat(path, &st) != 0 && (errno == ENOENT || errno == ENOTDIR);
}

bool files_is_erlang(const char *path)
{
    const char *extension = strrchr(path, '.');
    return extension && strcmp(extension, ".config") == 0;
}

char *files_identity(struct loader *l, const char *path)
{
    struct stat st;
    if (stat(path, &st) != 0) {
        return config_text(l->config, "%s", path);
    }
    return config_text(l->config, "%llu:%llu", (unsigned long long)st.st_dev, (unsigned long long)st.st_ino);
}

const char *files_default_directory(const struct loader *l)
{
    return l->sources->default_dir ? l->sources->default_dir : "/etc/warren";
}

static bool is_directory(const char *path)
{
    struct stat st;
    return stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

static const char *directory_of(struct loader *l, const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? config_text(l->config, "%.*s", (int)(slash - path), path) : ".";
}

static int is_conf_file(const struct dirent *entry)
{
    const size_t n = strlen(entry->d_name);
    return entry->d_name[0] != '.' && n > 5 && strcmp(entry->d_name + n - 5, ".conf") == 0;
}

static enum rc read_directory(struct loader *l, const char *path, const char *origin)
{
    struct dirent **entries;
    const int count = scandir(path, &entries, is_conf_file, alphasort);
    if (count < 0) {
        return files_fail_to_read(l, origin, path, errno);
    }
    enum rc rc = RC_OK;
    for (int i = 0; i < count; i++) {
        if (rc == RC_OK) {
            rc = read_file(l, config_text(l->config, "%s/%s", path, entries[i]->d_name), origin);
        }
        free(entries[i]);
    }
    free(entries);
    return rc;
}

static int is_glob_failure(const char *path, int failure)
{
    (void)path;
    return failure != ENOENT;
}

// Reads a directory, a file, or the files that match a wildcard, of which there may be none.
static enum rc read_any(struct loader *l, const char *pattern, const char *origin)
{
    if (is_directory(pattern)) {
        return read_directory(l, pattern, origin);
    }
    if (!strpbrk(pattern, "*?[") || !files_is_absent(pattern)) {
        return read_file(l, pattern, origin);
    }
    glob_t found;
    const int result = glob(pattern, 0, is_glob_failure, &found);
    enum rc rc =
        result == 0 || result == GLOB_NOMATCH ? RC_OK : files_fail_to_read(l, origin, pattern, errno);
    for (size_t i = 0; result == 0 && rc == RC_OK && i < found.gl_pathc; i++) {
        rc = read_file(l, found.gl_pathv[i], origin);
    }
    globfree(&found);
    return rc;
}

enum rc files_include(struct loader *l, const char *from, const char *pattern, const char *origin)
{
    if (l->include_depth == INCLUDE_DEPTH_MAX) {
        return loader_fail(l, origin, "the files include each other in a circle");
    }
    if (pattern[0] != '/') {
        pattern = config_text(l->config, "%s/%s", directory_of(l, from), pattern);
    }
    l->include_depth++;
    const enum rc rc = read_any(l, pattern, origin);
    l->include_depth--;
    return rc;
}

// The main file that the command line or the environment names, or NULL.
static const char *named_file(struct loader *l)
{
    const char *path = l->sources->path ? l->sources->path : environment_text(l, "WARREN_CONFIG_FILE");
    if (path) {
        return path;
    }
    path = environment_text(l, "RABBITMQ_CONFIG_FILE");
    if (!path) {
        return NULL;
    }
    const char *with_extension = config_text(l->config, "%s.conf", path);  // RabbitMQ lets it be left out.
    return (files_is_absent(path) || is_directory(path)) && !files_is_absent(with_extension) ? with_extension
                                                                                             : path;
}

// Whether RABBITMQ_CONFIG_FILE names a main file of Erlang terms, which other_sources_check reads.
static bool is_old_main_file(struct loader *l, const char *path)
{
    if (path != environment_text(l, "RABBITMQ_CONFIG_FILE")) {
        return false;
    }
    if (files_is_absent(path)) {
        return !files_is_erlang(path) && !files_is_absent(config_text(l->config, "%s.config", path));
    }
    return files_is_erlang(path);
}

enum rc files_read_all(struct loader *l)
{
    const char *defaults = environment_text(l, "WARREN_DEFAULTS_FILE");
    TRY(defaults ? read_file(l, defaults, "environment variable WARREN_DEFAULTS_FILE") : RC_OK);
    const char *main_file = named_file(l);
    const char *dir = files_default_directory(l);
    if (main_file && is_directory(main_file)) {
        dir = NULL;
        TRY(read_directory(l, main_file, NULL));
    } else if (main_file) {
        dir = directory_of(l, main_file);
        TRY(is_old_main_file(l, main_file) ? RC_OK : read_file(l, main_file, NULL));
    } else {
        const char *ours = config_text(l->config, "%s/warren.conf", dir);
        const char *theirs = config_text(l->config, "%s/rabbitmq.conf", dir);
        TRY(files_is_absent(theirs) ? RC_OK : read_file(l, theirs, NULL));
        TRY(files_is_absent(ours) ? RC_OK : read_file(l, ours, NULL));
    }
    l->directory = dir ? dir : main_file;
    const char *more = environment_text(l, "RABBITMQ_CONFIG_FILES");
    if (more) {
        return read_any(l, more, "environment variable RABBITMQ_CONFIG_FILES");
    }
    const char *conf_d = dir ? config_text(l->config, "%s/conf.d", dir) : NULL;
    return conf_d && !files_is_absent(conf_d) ? read_directory(l, conf_d, NULL) : RC_OK;
}
