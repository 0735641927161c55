// SPDX-License-Identifier: Apache-2.0
#include "node/server/subprocess.h"
#include "node/base/log.h"
#include "node/base/retry.h"
#include "node/base/units.h"
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <unistd.h>

enum { READ_BYTES = 65536 };

// Returns -1 with errno. Other threads may hold locks, so the child makes only system calls.
static pid_t spawn(const char *const *argv, int out, int err)
{
    char own[PATH_MAX] = "", path[PATH_MAX + NAME_MAX];
    if (readlink("/proc/self/exe", own, sizeof(own) - 1) < 0) {
        return -1;
    }
    snprintf(path, sizeof(path), "%s/%s", dirname(own), argv[0]);
    if (access(path, X_OK) != 0) {
        return -1;
    }
    const pid_t parent = getpid(), child = fork();
    if (child != 0) {
        return child;
    }
    // It keeps the signal mask, so that a signal to the whole process group is left to the parent.
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent && dup2(out, STDOUT_FILENO) >= 0 &&
        dup2(err, STDERR_FILENO) >= 0) {
        execv(path, (char *const *)argv);
    }
    _exit(EX_OSERR);
}

// At the end of the pipe, its descriptor leaves the poll.
static void read_ready(struct pollfd *from, struct buf *to)
{
    if (from->revents == 0) {
        return;
    }
    buf_reserve(to, READ_BYTES);
    const ssize_t count = read(from->fd, to->ptr + to->len, READ_BYTES);
    if (count > 0) {
        to->len += (size_t)count;
    } else if (count == 0 || errno != EINTR) {
        from->fd = -1;
    }
}

static void log_whole_lines(const char *program, struct buf *text)
{
    for (const uint8_t *end; text->len > 0 && (end = memchr(text->ptr, '\n', text->len));) {
        const size_t len = (size_t)(end - text->ptr);
        if (len > 0) {
            log_warning("%s: %.*s", program, (int)len, (const char *)text->ptr);
        }
        text->len -= len + 1;
        memmove(text->ptr, end + 1, text->len);
    }
}

static int reap(const char *program, pid_t child, bool is_to_be_killed)
{
    if (is_to_be_killed) {
        kill(child, SIGKILL);
    }
    int status;
    while (waitpid(child, &status, 0) < 0) {
        if (errno != EINTR) {
            log_error("cannot wait for %s: %s", program, strerror(errno));
            return SUBPROCESS_FAILED;
        }
    }
    if (WIFSIGNALED(status) && !is_to_be_killed) {
        log_error("%s was ended by signal %d", program, WTERMSIG(status));
    }
    return WIFEXITED(status) && !is_to_be_killed ? WEXITSTATUS(status) : SUBPROCESS_FAILED;
}

static void close_if_open(int fd)
{
    if (fd >= 0) {
        close(fd);
    }
}

int subprocess_run(const char *const *argv, struct buf *output, bool (*is_interrupted)(void *ctx), void *ctx)
{
    signal(SIGCHLD, SIG_DFL);  // If it was inherited as ignored, the exit code would be lost.
    int out[2] = {-1, -1}, err[2] = {-1, -1};
    const bool has_pipes = pipe2(out, O_CLOEXEC) == 0 && pipe2(err, O_CLOEXEC) == 0;
    const pid_t child = has_pipes ? spawn(argv, out[1], err[1]) : -1;
    if (child < 0) {
        log_error("cannot run %s, which belongs in the same folder as warren: %s", argv[0], strerror(errno));
    }
    close_if_open(out[1]);
    close_if_open(err[1]);

    struct pollfd pipes[] = {{.fd = out[0], .events = POLLIN}, {.fd = err[0], .events = POLLIN}};
    struct buf errors = {0};
    bool is_to_be_killed = false;
    output->len = 0;
    while ((pipes[0].fd >= 0 || pipes[1].fd >= 0) && !is_to_be_killed) {
        if (poll(pipes, 2, (int)(retry_longest_ns(RETRY_SOON) / NS_PER_MS)) > 0) {
            read_ready(&pipes[0], output);
            read_ready(&pipes[1], &errors);
            log_whole_lines(argv[0], &errors);
        }
        is_to_be_killed = is_interrupted(ctx);
    }
    buf_u8(&errors, '\n');
    log_whole_lines(argv[0], &errors);
    buf_deinit(&errors);
    close_if_open(out[0]);
    close_if_open(err[0]);
    return child < 0 ? SUBPROCESS_FAILED : reap(argv[0], child, is_to_be_killed);
}
