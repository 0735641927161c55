// SPDX-License-Identifier: Apache-2.0
// Looking up host names (lookup.h). The thread owns what it is given and one end of a socket pair; the answer goes
// through that in one piece. So the two sides share no memory, and either may be gone first.
//
// There may be as many threads as peers that cannot be reached, and those of lookups given up until they end.
// If the host allows no further thread, lookups take turns on one that exists from the start.
#include "consensus/peer/lookup.h"
#include "node/base/list.h"
#include "node/base/mem.h"
#include "node/base/thread.h"
#include <netdb.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

struct lookup {
    char *host;
    uint16_t port;
    int fd;  // The thread's end.
    struct list link;
};

enum { WAITING_MAX = 16 };  // Each holds a descriptor. A further lookup fails, and its dialler tries again.

static struct {
    pthread_mutex_t mutex;  // Guards `waiting` and `capacity`.
    struct list waiting;
    uint32_t capacity;  // How many more may wait. It is 0 before lookup_start_spare.
    sem_t added;
} spare = {.mutex = PTHREAD_MUTEX_INITIALIZER};

static _Atomic uint32_t shared_running;  // Relaxed: a gauge.

static void take(struct lookup_answer *to, const struct addrinfo *a, uint16_t port)
{
    struct sockaddr_in6 *at = &to->addrs[to->count];
    if (a->ai_family == AF_INET) {
        memcpy(at, a->ai_addr, sizeof(struct sockaddr_in));
    } else if (a->ai_family == AF_INET6) {
        memcpy(at, a->ai_addr, sizeof(struct sockaddr_in6));
    } else {
        return;
    }
    at->sin6_port = htons(port);  // It lies at the same place for both families.
    to->count++;
}

static void *thread_main(void *arg)
{
    struct lookup *l = arg;
    pthread_setname_np(pthread_self(), "lookup");
    const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    struct lookup_answer answer = {.count = 0};
    if (getaddrinfo(l->host, NULL, &hints, &list) == 0) {
        for (const struct addrinfo *a = list; a && answer.count < LOOKUP_ADDRS_MAX; a = a->ai_next) {
            take(&answer, a, l->port);
        }
        freeaddrinfo(list);
    }
    (void)send(l->fd, &answer, sizeof(answer), MSG_NOSIGNAL);  // Fails if nobody wants to know any more.
    close(l->fd);
    free(l->host);
    free(l);
    atomic_fetch_sub_explicit(&shared_running, 1, memory_order_relaxed);
    return NULL;
}

static void *spare_main(void *arg)
{
    pthread_setname_np(pthread_self(), "lookup");
    for (;;) {
        if (sem_wait(&spare.added) == 0) {
            pthread_mutex_lock(&spare.mutex);
            struct list *item = list_pop(&spare.waiting);
            spare.capacity++;
            pthread_mutex_unlock(&spare.mutex);
            thread_main(list_entry(item, struct lookup, link));
        }
    }
    return arg;
}

enum rc lookup_start_spare(void)
{
    list_init(&spare.waiting);
    sem_init(&spare.added, 0, 0);
    pthread_t thread;
    TRY(thread_report(thread_try_small(&thread, spare_main, NULL)));
    pthread_detach(thread);
    spare.capacity = WAITING_MAX;
    return RC_OK;
}

static enum rc give_to_thread(struct lookup *l)
{
    pthread_t thread;
    const int error = thread_try_small(&thread, thread_main, l);
    if (error == 0) {
        pthread_detach(thread);
        return RC_OK;
    }
    pthread_mutex_lock(&spare.mutex);
    const bool fits = spare.capacity > 0;
    if (fits) {
        spare.capacity--;
        list_add_tail(&spare.waiting, &l->link);
        sem_post(&spare.added);
    }
    pthread_mutex_unlock(&spare.mutex);
    return fits ? RC_OK : thread_report(error);
}

enum rc lookup_begin(const char *host, uint16_t port, int *fd)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) != 0) {
        return RC_SYSTEM;
    }
    struct lookup *l = mem_alloc(sizeof(*l));
    *l = (struct lookup){.host = mem_strndup(host, strlen(host)), .port = port, .fd = ends[1]};
    atomic_fetch_add_explicit(&shared_running, 1, memory_order_relaxed);
    if (give_to_thread(l) != RC_OK) {
        atomic_fetch_sub_explicit(&shared_running, 1, memory_order_relaxed);
        close(ends[0]);
        close(ends[1]);
        free(l->host);
        free(l);
        return RC_SYSTEM;
    }
    *fd = ends[0];
    return RC_OK;
}

void lookup_end(int fd, struct lookup_answer *out)
{
    if (recv(fd, out, sizeof(*out), 0) != (ssize_t)sizeof(*out)) {
        out->count = 0;
    }
    close(fd);
}

uint32_t lookup_running(void)
{
    return atomic_load_explicit(&shared_running, memory_order_relaxed);
}
