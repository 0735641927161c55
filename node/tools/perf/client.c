// SPDX-License-Identifier: Apache-2.0
// A connection of warren-perf, for any protocol. Any failure ends the program.
#include "node/base/env.h"
#include "node/base/mem.h"
#include "node/tools/perf/perf.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

enum { ANSWER_S = 30 };

void perf_fail(const struct perf_client *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    fprintf(stderr, "warren-perf: %s port %s: ", c->uri->host, c->uri->port);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    exit(1);
}

uint64_t perf_now(void)
{
    return clock_mono_ns(env_system_clock());
}

static void on_failure(struct load_socket *s, const char *why)
{
    perf_fail(container_of(s, struct perf_client, socket), "%s", why);
}

void perf_connect(struct perf_client *c)
{
    c->socket.on_failure = on_failure;
    load_socket_connect(&c->socket, c->uri->host, c->uri->port, c->uri->is_tls, c->run->options->ca_file);
    c->protocol->log_in(c);
}

void perf_disconnect(struct perf_client *c)
{
    c->is_closing = true;
    c->protocol->log_out(c);
    load_socket_deinit(&c->socket);
    free(c->sent_at);
}

void perf_await(struct perf_client *c, uint32_t id)
{
    for (c->awaited = id; c->awaited != 0;) {
        load_socket_wait(&c->socket, ANSWER_S);
    }
}
