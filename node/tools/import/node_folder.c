// SPDX-License-Identifier: Apache-2.0
// Finds the node's folder, which is DIR, DIR/NODE or DIR/mnesia/NODE.
#include "node/base/mem.h"
#include "node/mgmt/json.h"
#include "node/tools/import/importer.h"
#include <errno.h>
#include <stdlib.h>

static bool is_node_folder(struct import_dir *dir, const char *path)
{
    static const char *const signs[] = {"schema.DAT", "msg_stores", "coordination"};
    for (size_t i = 0; i < sizeof(signs) / sizeof(signs[0]); i++) {
        const enum import_kind kind = import_dir_kind(dir, import_path(path, "%s", signs[i]).text);
        if (kind == IMPORT_FILE || kind == IMPORT_FOLDER) {
            return true;
        }
    }
    return false;
}

// An upgrade leaves a copy of the folder beside it for a while.
static bool is_wanted(const struct importer *im, const char *name)
{
    return im->options.node ? strcmp(name, im->options.node) == 0 : !strstr(name, "-upgrade-backup");
}

// Reports what has a node's name but cannot be entered, such as a link.
static void check_access(struct import_dir *dir, const char *path, const char *name)
{
    struct import_names names;
    if (strchr(name, '@') && !strstr(name, "-plugins-expand") && import_dir_kind(dir, path) != IMPORT_FILE &&
        import_dir_list(dir, path, "", &names) == RC_OK) {
        import_names_deinit(&names);
    }
}

// Returns how many nodes are wanted, and sets im->node to one of them. `seen` gets the names of all.
static size_t search(struct importer *im, const char *base, struct buf *seen)
{
    struct import_names names;
    size_t count = 0;
    if (import_dir_list(&im->dir, base, "", &names) != RC_OK) {
        return 0;
    }
    for (size_t i = 0; i < names.count; i++) {
        const struct import_path path = import_path(base, "%s", names.items[i]);
        const bool is_node = is_node_folder(&im->dir, path.text);
        if (is_node) {
            buf_printf(seen, "%s%s", seen->len > 0 ? ", " : "", names.items[i]);
        }
        if (is_node && is_wanted(im, names.items[i])) {
            im->node = path;
            count++;
            json_array_append_new(im->nodes, json_pack("{s:o}", "name", json_text(names.items[i])));
        } else if (is_wanted(im, names.items[i])) {
            check_access(&im->dir, path.text, names.items[i]);
        }
    }
    import_names_deinit(&names);
    return count;
}

static bool choose_below(struct importer *im)
{
    struct buf seen = {0}, *failure = &im->reading.failure;
    size_t count = search(im, "", &seen);
    if (count == 0) {
        count = search(im, "mnesia", &seen);
    }
    if (count > 1) {
        im->failure_exit = IMPORTER_REFUSED;
        buf_printf(failure, "%s has the folders of several nodes; choose one with --node: ", im->dir.name);
        buf_span_bytes(failure, buf_span(&seen));
    } else if (count == 0 && seen.len > 0) {
        buf_printf(failure, "%s does not have that node, but it has ", im->dir.name);
        buf_span_bytes(failure, buf_span(&seen));
    } else if (count == 0) {
        buf_printf(failure, "no data of a RabbitMQ node was found in %s", im->dir.name);
    }
    if (count == 1) {
        json_array_clear(im->nodes);
    }
    buf_deinit(&seen);
    return count == 1;
}

bool importer_find_node(struct importer *im)
{
    struct buf *failure = &im->reading.failure;
    im->failure_exit = IMPORTER_NO_NODE;
    if (import_dir_open(&im->dir, im->options.directory) != RC_OK) {
        buf_printf(failure, "%s cannot be read", im->options.directory);
        return false;
    }
    if (!is_node_folder(&im->dir, "") && !choose_below(im)) {
        return false;
    }
    struct buf path = {0};
    buf_printf(&path, "%s/%s%c", im->options.directory, im->node.text, '\0');
    im->folder = realpath((const char *)path.ptr, NULL);
    if (!im->folder) {
        buf_printf(failure, "%s cannot be read: %s", (const char *)path.ptr, strerror(errno));
    }
    buf_deinit(&path);
    if (!im->folder) {
        return false;
    }
    im->node_name = strrchr(im->folder, '/') + 1;
    if (im->options.node && strcmp(im->options.node, im->node_name) != 0) {
        buf_printf(failure, "%s is not the folder of the node %s", im->folder, im->options.node);
        return false;
    }
    im->failure_exit = IMPORTER_CANNOT_WRITE;
    return true;
}

bool importer_is_in_node_folder(const struct importer *im, const char *path)
{
    char *real = realpath(path, NULL);
    const size_t len = strlen(im->folder);
    const bool is_inside =
        real && strncmp(real, im->folder, len) == 0 && (real[len] == '/' || real[len] == '\0');
    free(real);
    return is_inside;
}

bool importer_open_parent(const struct importer *im, struct import_dir *parent)
{
    const size_t len = (size_t)(im->node_name - im->folder);
    char *path = mem_strndup(im->folder, len > 1 ? len - 1 : len);
    const enum rc rc = import_dir_open(parent, path);
    free(path);
    return rc == RC_OK;
}
