// SPDX-License-Identifier: Apache-2.0
#include "node/server/daemon.h"
#include "node/base/log.h"
#include "node/config/data_folders.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

void daemon_detach(void)
{
    static const char mark[] = "WARREN_IS_DETACHED";
    if (getenv(mark)) {
        return;
    }
    const pid_t child = fork();
    if (child < 0) {
        fprintf(stderr, "warren: cannot detach: %s\n", strerror(errno));
    }
    if (child != 0) {
        _exit(child < 0 ? EX_OSERR : EX_OK);
    }
    setsid();
    setenv(mark, "true", 1);
}

void daemon_close_console(void)
{
    log_flush();
    const int nothing = open("/dev/null", O_RDWR);
    for (int fd = STDIN_FILENO; nothing >= 0 && fd <= STDERR_FILENO; fd++) {
        dup2(nothing, fd);
    }
    if (nothing > STDERR_FILENO) {
        close(nothing);
    }
}

void daemon_note_resumed_host(const struct node_config *config)
{
    if (!config->resumed_host) {
        return;
    }
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/" DATA_FOLDER_RESUMED_FILE, config->data_dir);
    FILE *f = fopen(path, "we");
    const bool is_written =
        f && fprintf(f, "%s\n", config->resumed_host) > 0 && fflush(f) == 0 && fsync(fileno(f)) == 0;
    if (!f || fclose(f) != 0 || !is_written) {
        log_warning("cannot write %s: %s", path, strerror(errno));
    }
}

void daemon_write_pid_file(const struct node_config *config)
{
    if (!config->pid_file) {
        return;
    }
    FILE *f = fopen(config->pid_file, "we");
    const bool is_written = f && fprintf(f, "%ld\n", (long)getpid()) > 0;
    if (!f || fclose(f) != 0 || !is_written) {
        log_warning("cannot write the pid file %s: %s", config->pid_file, strerror(errno));
    }
}

void daemon_remove_pid_file(const struct node_config *config)
{
    if (config->pid_file && unlink(config->pid_file) != 0 && errno != ENOENT) {
        log_warning("cannot remove the pid file %s: %s", config->pid_file, strerror(errno));
    }
}
