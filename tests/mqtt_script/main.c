// SPDX-License-Identifier: Apache-2.0
// Plays one script against a broker on 127.0.0.1. It prints the transcript, and its story on standard error.
#include "tests/mqtt_script/player.h"
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { LINKS = SCRIPT_CLIENTS * 2, POLL_MS = 100 };

struct network {
    char **ports;
    uint32_t ports_count;
    struct pollfd sockets[LINKS];
    struct player_link *links[LINKS];
};

static void open_socket(void *ctx, struct player_link *link, uint32_t node)
{
    struct network *n = ctx;
    size_t i = 0;
    while (n->sockets[i].fd >= 0) {
        i++;
    }
    const int fd = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    const struct sockaddr_in address = {
        .sin_family = AF_INET,
        .sin_port = htons((uint16_t)strtoul(n->ports[node % n->ports_count], NULL, 10)),
        .sin_addr.s_addr = htonl(INADDR_LOOPBACK),
    };
    if (fd < 0 || setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof(yes)) != 0 ||
        connect(fd, (const struct sockaddr *)&address, sizeof(address)) != 0) {
        perror("warren-mqtt-script: cannot connect");
        exit(1);
    }
    n->sockets[i] = (struct pollfd){.fd = fd, .events = POLLIN};
    n->links[i] = link;
    link->socket = &n->sockets[i];
}

// An error shows when the socket is read.
static void send_bytes(void *ctx, struct player_link *link, struct span bytes)
{
    (void)ctx;
    send(((struct pollfd *)link->socket)->fd, bytes.ptr, bytes.len, MSG_NOSIGNAL);
}

static void close_socket(void *ctx, struct player_link *link)
{
    (void)ctx;
    struct pollfd *socket = link->socket;
    close(socket->fd);
    *socket = (struct pollfd){.fd = -1};
}

static uint64_t now_ms(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

static void log_line(void *ctx, struct span line)
{
    (void)ctx;
    fprintf(stderr, "%05lu %.*s\n", now_ms() % 100000, (int)line.len, (const char *)line.ptr);
}

static void read_sockets(struct network *n, int timeout_ms)
{
    poll(n->sockets, LINKS, timeout_ms);
    for (size_t i = 0; i < LINKS; i++) {
        if (n->sockets[i].fd < 0 || n->sockets[i].revents == 0) {
            continue;
        }
        uint8_t bytes[4096];
        const ssize_t got = recv(n->sockets[i].fd, bytes, sizeof(bytes), 0);
        if (got > 0) {
            player_on_bytes(n->links[i], span_of(bytes, (size_t)got));
        } else {
            player_on_end(n->links[i]);
        }
    }
}

int main(int argc, char **argv)
{
    if (argc < 4 || (strcmp(argv[1], "warren") != 0 && strcmp(argv[1], "mosquitto") != 0)) {
        fputs("usage: warren-mqtt-script warren|mosquitto SEED PORT...\n", stderr);
        return 2;
    }
    struct network n = {.ports = argv + 3, .ports_count = (uint32_t)argc - 3};
    for (size_t i = 0; i < LINKS; i++) {
        n.sockets[i].fd = -1;
    }
    const struct player_sockets sockets = {open_socket, send_bytes, close_socket, log_line, &n};
    struct player *p = player_create(strtoull(argv[2], NULL, 10), &sockets);
    p->model.is_mosquitto = strcmp(argv[1], "mosquitto") == 0;
    while (p->model.violation[0] == '\0') {
        player_set_time(p, now_ms(), false);
        const bool is_between_steps = player_poll(p);
        if (is_between_steps && !player_begin_step(p)) {
            break;
        }
        read_sockets(&n, is_between_steps ? 0 : POLL_MS);
    }
    fwrite(p->model.transcript.ptr ? (const char *)p->model.transcript.ptr : "", 1, p->model.transcript.len,
           stdout);
    const bool has_failed = p->model.violation[0] != '\0';
    if (has_failed) {
        fprintf(stderr, "violation in step %u: %s\n", p->model.step, p->model.violation);
    }
    player_destroy(p);
    return has_failed;
}
