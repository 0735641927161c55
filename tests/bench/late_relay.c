// SPDX-License-Identifier: Apache-2.0
// Relays TCP connections on loopback with a delay in each direction. It needs neither root nor netem.
//
//     late_relay DELAY_US FROM_PORT TO_PORT [FROM_PORT TO_PORT ...]
#include "tests/bench/loopback.h"
#include <poll.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

enum { ENDS_MAX = 1024, READ_BYTES = 256 << 10, QUEUE_BYTES = 8 << 20 };

struct piece {
    struct piece *next;
    uint64_t due_ns;
    size_t len, sent;
    char bytes[];
};

// What is to be written to one socket. The sockets of a connection are neighbours: i and i ^ 1.
struct end {
    struct piece *first, *last;
    size_t queued;
};

static struct pollfd polls[ENDS_MAX];
static struct end ends[ENDS_MAX];
static size_t listeners_end, count;

static void drop_first(struct end *e)
{
    struct piece *p = e->first;
    e->first = p->next;
    e->queued -= p->len;
    free(p);
}

static void close_connection(size_t i)
{
    for (size_t k = i & ~(size_t)1; k <= (i | 1); k++) {
        close(polls[k].fd);
        polls[k] = (struct pollfd){.fd = -1};
        while (ends[k].first) {
            drop_first(&ends[k]);
        }
    }
}

static void open_connection(int listener, uint16_t to_port)
{
    size_t i = listeners_end;
    while (i < count && polls[i].fd >= 0) {
        i += 2;
    }
    require(i < ENDS_MAX, "too many connections");
    count = i == count ? count + 2 : count;
    const struct sockaddr_in to = loopback_address(to_port);
    polls[i] = (struct pollfd){.fd = accept(listener, NULL, NULL)};
    polls[i + 1] = (struct pollfd){.fd = loopback_socket()};
    if (polls[i].fd < 0 || connect(polls[i + 1].fd, (const struct sockaddr *)&to, sizeof(to)) != 0) {
        close_connection(i);
    }
}

static void take(size_t i, uint64_t delay_ns)
{
    static char bytes[READ_BYTES];
    const ssize_t len = recv(polls[i].fd, bytes, sizeof(bytes), 0);
    if (len <= 0) {
        close_connection(i);
        return;
    }
    struct piece *p = malloc(sizeof(*p) + (size_t)len);
    require(p != NULL, "malloc");
    *p = (struct piece){.due_ns = now_ns() + delay_ns, .len = (size_t)len};
    memcpy(p->bytes, bytes, p->len);
    struct end *to = &ends[i ^ 1];
    *(to->first ? &to->last->next : &to->first) = p;
    to->last = p;
    to->queued += p->len;
}

// Writes what is due. Returns when the next piece is, or UINT64_MAX if only the socket can tell.
static uint64_t give(size_t i)
{
    struct end *e = &ends[i];
    polls[i].events = ends[i ^ 1].queued < QUEUE_BYTES ? POLLIN : 0;
    while (e->first && e->first->due_ns <= now_ns()) {
        struct piece *p = e->first;
        const ssize_t taken =
            send(polls[i].fd, p->bytes + p->sent, p->len - p->sent, MSG_DONTWAIT | MSG_NOSIGNAL);
        p->sent += taken > 0 ? (size_t)taken : 0;
        if (p->sent < p->len) {
            polls[i].events |= POLLOUT;
            return UINT64_MAX;
        }
        drop_first(e);
    }
    return e->first ? e->first->due_ns : UINT64_MAX;
}

int main(int argc, char **argv)
{
    if (argc < 4 || argc % 2 != 0) {
        fputs("Usage: late_relay DELAY_US FROM_PORT TO_PORT [FROM_PORT TO_PORT ...]\n", stderr);
        return 64;
    }
    const uint64_t delay_ns = strtoull(argv[1], NULL, 10) * 1000;
    prctl(PR_SET_TIMERSLACK, 1000);
    for (int a = 2; a < argc; a += 2) {
        polls[count++] = (struct pollfd){loopback_listen((uint16_t)strtoul(argv[a], NULL, 10)), POLLIN, 0};
        polls[count++] = (struct pollfd){.fd = -1};
    }
    listeners_end = count;
    for (;;) {
        uint64_t due = now_ns() + 100000000;
        for (size_t i = listeners_end; i < count; i++) {
            const uint64_t at = give(i);
            due = at < due ? at : due;
        }
        const uint64_t now = now_ns();
        ppoll(polls, count, &(struct timespec){.tv_nsec = due > now ? (long)(due - now) : 0}, NULL);
        for (size_t i = 0; i < count; i++) {
            if (i < listeners_end && polls[i].revents) {
                open_connection(polls[i].fd, (uint16_t)strtoul(argv[i + 3], NULL, 10));
            } else if (polls[i].revents & ~POLLOUT) {
                take(i, delay_ns);
            }
        }
    }
}
