// SPDX-License-Identifier: Apache-2.0
#include "node/server/data_dir.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum { DEPTH_MAX = 3 };  // As deep as a stream's files lie.

static bool blame(const char *path, int error, struct buf *out)
{
    if (error == EIO || host_error_rc(HOST_CALL_ACCESS, error) != RC_INACCESSIBLE) {
        return false;  // That says nothing about the path.
    }
    buf_printf(out, "cannot use %s: %s (running as uid %u)", path, strerror(error), (unsigned)geteuid());
    return true;
}

static bool explain_tree(const char *path, int depth, struct buf *out)
{
    struct stat s;
    if (stat(path, &s) != 0) {
        return errno != ENOENT && blame(path, errno, out);
    }
    const bool is_dir = S_ISDIR(s.st_mode);
    if (depth == 0 && !is_dir) {
        return blame(path, ENOTDIR, out);
    }
    if ((is_dir || S_ISREG(s.st_mode)) &&
        faccessat(AT_FDCWD, path, R_OK | W_OK | (is_dir ? X_OK : 0), AT_EACCESS) != 0) {
        return blame(path, errno, out);
    }
    DIR *dir = is_dir && depth < DEPTH_MAX ? opendir(path) : NULL;
    bool is_found = false;
    for (const struct dirent *e; dir && !is_found && (e = readdir(dir));) {
        char child[PATH_MAX];
        const bool is_ours = e->d_name[0] != '.' && strcmp(e->d_name, "lost+found") != 0;
        is_found = is_ours &&
                   (size_t)snprintf(child, sizeof(child), "%s/%s", path, e->d_name) < sizeof(child) &&
                   explain_tree(child, depth + 1, out);
    }
    if (dir) {
        closedir(dir);
    }
    return is_found;
}

bool data_dir_explain(const char *dir, struct buf *out)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s", dir);
    if (access(path, F_OK) == 0 || errno != ENOENT) {
        return explain_tree(path, 0, out);
    }
    // It could not be created, which is up to the nearest directory above it.
    for (char *slash; access(path, F_OK) != 0 && (slash = strrchr(path, '/')) && path[1] != '\0';) {
        slash[slash == path] = '\0';
    }
    return faccessat(AT_FDCWD, path, W_OK | X_OK, AT_EACCESS) != 0 && blame(path, errno, out);
}

bool data_dir_may_recover(const char *dir, enum rc rc)
{
    struct buf cause = {0};
    const bool is_forbidden = rc == RC_INACCESSIBLE && data_dir_explain(dir, &cause);
    buf_deinit(&cause);
    return host_error_is_temporary(rc) && !is_forbidden;
}
