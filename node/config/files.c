// SPDX-License-Identifier: Apache-2.0
// Which files make up the configuration: the main file, then conf.d, with includes read in place.
//
// Only a default file that does not exist may be skipped. Any other failure stops the start, because a node
// that silently runs on defaults forms a cluster of its own and admits guest.
#include "node/base/byte_order_mark.h"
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
    int failure = files_read_whole(path, &text);
    if (!failure && byte_order_mark_is_utf16(buf_span(&text))) {
        failure = EILSEQ;
    }
    buf_u8(&text, 0);
    const char *line = (const char *)byte_order_mark_skip(buf_span(&text)).ptr;
    line += strspn(line, " \t");
    size_t len = strcspn(line, "\r\n");
    while (len > 0 && (line[len - 1] == ' ' || line[len - 1] == '\t')) {
        len--;
    }
    char *secret = failure ? NULL : config_text(c, "%.*s", (int)len, line);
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

static const char *default_directory(const struct loader *l)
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

static int is_visible_file(const struct dirent *entry)
{
    return entry->d_name[0] != '.' && entry->d_type != DT_DIR;
}

static enum rc read_entries(struct loader *l, const char *path, const char *origin,
                            int (*is_wanted)(const struct dirent *))
{
    struct dirent **entries;
    const int count = scandir(path, &entries, is_wanted, alphasort);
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

static enum rc read_directory(struct loader *l, const char *path, const char *origin)
{
    return read_entries(l, path, origin, is_conf_file);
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

// Whether RABBITMQ_CONFIG_FILE names a main file of Erlang terms, which other_sources.c reads.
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

// A node with a main file of Warren's own may share its host with a RabbitMQ, whose files are not meant for
// it.
void files_locate(struct loader *l)
{
    struct node_config *c = l->config;
    const char *main_file = named_file(l), *default_dir = default_directory(l);
    l->directory = !main_file                ? default_dir
                   : is_directory(main_file) ? main_file
                                             : directory_of(l, main_file);
    l->directories = (struct config_list){0};
    if (!l->sources->path && !environment_text(l, "WARREN_CONFIG_FILE")) {
        const char *root = environment_text(l, "SYS_PREFIX");
        l->system_root = root || l->sources->default_dir ? root : "";
        if (files_is_absent(config_text(c, "%s/warren.conf", default_dir)) && l->system_root) {
            config_list_add(c, &l->directories, config_text(c, "%s/etc/rabbitmq", l->system_root));
        }
        config_list_add(c, &l->directories, config_text(c, "%s", default_dir));
    }
    config_list_remove(&l->directories, l->directory);
    config_list_add(c, &l->directories, config_text(c, "%s", l->directory));
}

// Reads the file or directory `name` in each of the directories. Of several paths to one, the last counts.
static enum rc read_defaults(struct loader *l, const char *name)
{
    const struct config_list *dirs = &l->directories;
    for (uint32_t i = 0; i < dirs->count; i++) {
        const char *path = config_text(l->config, "%s/%s", dirs->items[i], name);
        bool is_skipped = files_is_absent(path);
        for (uint32_t j = i + 1; j < dirs->count; j++) {
            const char *later = config_text(l->config, "%s/%s", dirs->items[j], name);
            is_skipped |= strcmp(files_identity(l, path), files_identity(l, later)) == 0;
        }
        if (!is_skipped) {
            TRY(strcmp(name, "conf.d") == 0 ? read_directory(l, path, NULL) : read_file(l, path, NULL));
        }
    }
    return RC_OK;
}

static enum rc read_main_files(struct loader *l, const char *main_file)
{
    const struct file_variable *named = environment_from_file(l, "RABBITMQ_CONFIG_FILE");
    const bool is_ours = l->sources->path || environment_text(l, "WARREN_CONFIG_FILE");
    if (named && is_ours) {
        loader_warn(l, named->origin, "CONFIG_FILE has no effect, because the node was given %s", main_file);
    }
    if (!main_file) {
        TRY(read_defaults(l, "rabbitmq.conf"));
    } else if (is_directory(main_file)) {
        TRY(read_directory(l, main_file, NULL));
    } else if (!is_old_main_file(l, main_file)) {
        TRY(read_file(l, main_file, named && !is_ours ? named->origin : NULL));
    }
    // rabbitmq-env.conf was written for RabbitMQ, and must not make the node lose a file of its own.
    const char *own = config_text(l->config, "%s/warren.conf", default_directory(l));
    return (!main_file || (named && !is_ours)) && !files_is_absent(own) ? read_file(l, own, NULL) : RC_OK;
}

enum rc files_read_all(struct loader *l)
{
    const char *defaults = environment_text(l, "WARREN_DEFAULTS_FILE");
    TRY(defaults ? read_file(l, defaults, "environment variable WARREN_DEFAULTS_FILE") : RC_OK);
    l->defaults_order = l->config->owned.count;
    files_locate(l);
    const char *main_file = named_file(l), *more = environment_text(l, "RABBITMQ_CONFIG_FILES");
    TRY(read_main_files(l, main_file));
    if (more) {
        const char *origin = environment_origin(l, "RABBITMQ_CONFIG_FILES");
        TRY(is_directory(more) ? read_entries(l, more, origin, is_visible_file) : read_any(l, more, origin));
    } else if (!main_file || !is_directory(main_file)) {
        TRY(read_defaults(l, "conf.d"));
    }
    l->files_order = l->config->owned.count;
    return RC_OK;
}
