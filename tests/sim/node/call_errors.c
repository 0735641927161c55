// SPDX-License-Identifier: Apache-2.0
// System calls that fail for a while.
//
// The table has the errors of each call's manual page that the host can cause. It leaves out those that only
// a wrong argument causes, and those that state a fact about a name, such as ENOENT and EEXIST.
#include "tests/sim/node/parts.h"
#include <errno.h>
#include <netdb.h>

enum { ERRORS_MAX = 10, AIMED_ONE_IN = 8 };

static const struct call {
    const char *name;
    int passing[ERRORS_MAX];  // They must cost nothing. Each list ends with 0.
    int final[ERRORS_MAX];    // What the node has written may be lost, so it gives up its disk.
} CALLS[CALL_KINDS] = {
    [CALL_OPEN] = {"open", .passing = {EACCES, EPERM, EMFILE, ENFILE, ENOMEM, EIO, ESTALE, EAGAIN, EINTR}},
    [CALL_CREATE] = {"create", .passing = {EACCES, EPERM, ENOSPC, EDQUOT, EROFS, ENOMEM, EIO}},
    [CALL_READ] = {"pread", .passing = {EIO, ESTALE, ENOMEM, EAGAIN, EINTR}},
    [CALL_STAT] = {"stat", .passing = {EACCES, EIO, ENOMEM, ESTALE}},
    [CALL_LIST] = {"readdir", .passing = {EIO, ENOMEM, ESTALE}},
    [CALL_ALLOCATE] = {"fallocate",
                       .passing = {ENOSPC, EDQUOT, EFBIG, EIO, EPERM, EOPNOTSUPP, ENOSYS, EINTR}},
    [CALL_RENAME] = {"rename", .passing = {EACCES, EPERM, EBUSY, ENOSPC, EDQUOT, EROFS, ENOMEM, EIO}},
    [CALL_UNLINK] = {"unlink", .passing = {EACCES, EPERM, EBUSY, EROFS, ENOMEM, EIO}},
    [CALL_LINK] = {"link", .passing = {EACCES, EPERM, EMLINK, EXDEV, ENOSPC, EDQUOT, EROFS, ENOMEM, EIO}},
    [CALL_WRITE] = {"pwrite", .passing = {ENOSPC, EDQUOT, EFBIG, EINTR}, .final = {EIO, EPERM}},
    [CALL_TRUNCATE] = {"ftruncate", .passing = {EINTR}, .final = {EIO, EPERM, EROFS}},
    [CALL_SYNC] = {"fsync", .passing = {EINTR}, .final = {EIO, EROFS, ENOSPC, EDQUOT}},
    [CALL_SOCKET] = {"socket", .passing = {EACCES, EMFILE, ENFILE, ENOBUFS, ENOMEM}},
    [CALL_BIND] = {"bind", .passing = {EACCES, EADDRINUSE, EADDRNOTAVAIL, ENOMEM}},
    [CALL_ACCEPT] = {"accept",
                     .passing = {EMFILE, ENFILE, ENOBUFS, ENOMEM, EPERM, EPROTO, ECONNABORTED, EINTR}},
    [CALL_CONNECT] = {"connect",
                      .passing = {EACCES, EPERM, EADDRNOTAVAIL, EAGAIN, ENETUNREACH, EHOSTUNREACH}},
    [CALL_SEND] = {"send", .passing = {ENOBUFS, ENOMEM, EINTR}},
    [CALL_RECEIVE] = {"recv", .passing = {ENOMEM, EINTR}},
    [CALL_ADDRESS] = {"getsockname", .passing = {ENOBUFS}},
    [CALL_WATCH] = {"epoll_ctl", .passing = {ENOMEM, ENOSPC}},
    [CALL_EVENTS] = {"eventfd", .passing = {EMFILE, ENFILE, ENOMEM}},
    [CALL_RESOLVE] = {"getaddrinfo", .passing = {EAI_AGAIN, EAI_FAIL, EAI_MEMORY, EAI_NONAME}},
    [CALL_THREAD] = {"pthread_create", .passing = {EAGAIN}},
};

static int any_error(struct sim *s, const int *errors)
{
    uint64_t count = 0;
    while (errors[count] != 0) {
        count++;
    }
    return count > 0 ? errors[rng_below(&s->rng, count)] : 0;
}

static void arm(struct machine *m, enum kernel_call call, struct call_error how)
{
    // The caller repeats the call at once after these, and no host returns them every time.
    if (how.error == EINTR || how.error == ECONNABORTED || how.error == EPROTO) {
        how.one_in++;
    }
    if (how.error != 0) {
        sim_log(&m->world->sim, "fault: on node %u, one %s in %u fails with %d below '%s'", m->number,
                CALLS[call].name, how.one_in, how.error, how.folder);
        m->call_errors[call] = how;
    }
}

// The two faults fail different calls.
static bool belongs_to(enum kernel_call call, uint32_t fault)
{
    return (call < CALL_SOCKET) == (fault == WORLD_FILE_ERRORS);
}

void call_errors_begin(struct machine *m, uint32_t fault)
{
    struct sim *s = &m->world->sim;
    struct call_error how = {.folder = "", .one_in = sim_chance(s, 3) ? (uint32_t)sim_range(s, 2, 20) : 1};
    if (fault == WORLD_FILE_ERRORS && sim_chance(s, 3)) {
        how.folder = folders_any(s);
    }
    for (enum kernel_call call = 0; call < CALL_KINDS; call++) {
        if (belongs_to(call, fault) && sim_chance(s, 2)) {
            how.error = any_error(s, CALLS[call].passing);
            arm(m, call, how);
        }
    }
}

void call_errors_end(struct machine *m, uint32_t fault)
{
    for (enum kernel_call call = 0; call < CALL_KINDS; call++) {
        if (belongs_to(call, fault)) {
            m->call_errors[call].error = 0;
        }
    }
}

bool world_refuse_new_files(struct world *w, uint32_t node, uint64_t duration_ns)
{
    if (!world_inject(w, WORLD_FILE_ERRORS, node, 0, duration_ns)) {
        return false;
    }
    struct machine *m = machine_of(w, node);
    int error;
    do {
        error = any_error(&w->sim, CALLS[CALL_CREATE].passing);
    } while (error == ENOSPC || error == EDQUOT);  // They raise the disk alarm, which blocks all publishers.
    call_errors_end(m, WORLD_FILE_ERRORS);
    arm(m, CALL_CREATE, (struct call_error){.error = error, .one_in = 1, .folder = ""});
    return true;
}

// A running node makes these calls so seldom that faults at random times mostly miss them.
static void may_aim_at(struct machine *m, enum kernel_call call)
{
    struct world *w = m->world;
    const bool is_rare = call == CALL_READ || call == CALL_CREATE || (call >= CALL_LIST && call <= CALL_LINK);
    if (is_rare && m->has_started && m->call_errors[call].error == 0 &&
        faults_are_drawn(w, WORLD_FILE_ERRORS) && sim_chance(&w->sim, AIMED_ONE_IN) &&
        world_inject(w, WORLD_FILE_ERRORS, m->number, 0, sim_range(&w->sim, SIM_MS, SIM_S))) {
        const int error = any_error(&w->sim, CALLS[call].passing);
        arm(m, call, (struct call_error){.error = error, .one_in = 1, .folder = ""});
    }
}

static int draw_error(struct machine *m, enum kernel_call call, const char *path)
{
    struct sim *s = &m->world->sim;
    if (CALLS[call].final[0] != 0 && data_loss_fails_write(m)) {
        return any_error(s, CALLS[call].final);
    }
    may_aim_at(m, call);
    const struct call_error *how = &m->call_errors[call];
    if (how->error == 0 || strncmp(path, how->folder, strlen(how->folder)) != 0) {
        return 0;
    }
    return sim_chance(s, how->one_in) ? how->error : 0;
}

int kernel_call_error(enum kernel_call call, const char *path)
{
    struct machine *m = thread_machine();
    const int error = draw_error(m, call, path);
    if (error != 0) {
        sim_log(&m->world->sim, "node %u: %s '%s' fails with %d", m->number, CALLS[call].name, path, error);
        world_count(m->world, call < CALL_SOCKET ? "failed_file_calls" : "failed_socket_calls", 1);
        m->may_refuse_start |= !m->has_started;
        // Threads and listeners are made after the node has decided to start, and has written.
        m->has_digest &= call < CALL_SOCKET;
    }
    return error;
}
