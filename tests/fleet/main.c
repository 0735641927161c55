// SPDX-License-Identifier: Apache-2.0
// Reads commands from standard input, one on each line. Only `wait` runs the clients, and only it answers.
#include "tests/fleet/fleet.h"
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <time.h>

enum { WORDS_MAX = 24, LINE_BYTES = 1024, EVENTS_MAX = 512, POLL_MS = 100 };

struct command {
    char *words[WORDS_MAX];
    size_t count;
};

void fleet_fail(const char *format, ...)
{
    va_list args;
    va_start(args, format);
    fputs("warren-fleet: ", stderr);
    vfprintf(stderr, format, args);
    fputc('\n', stderr);
    va_end(args);
    exit(1);
}

// Removes the first word NAME=VALUE from the command, and returns its value.
static const char *take_text(struct command *c, const char *name, const char *if_absent)
{
    const size_t length = strlen(name);
    for (size_t i = 1; i < c->count; i++) {
        const char *word = c->words[i];
        if (word && strncmp(word, name, length) == 0 && word[length] == '=') {
            c->words[i] = NULL;
            return word + length + 1;
        }
    }
    return if_absent;
}

static uint32_t take_number(struct command *c, const char *name, uint32_t if_absent)
{
    const char *text = take_text(c, name, NULL);
    return text ? (uint32_t)strtoul(text, NULL, 10) : if_absent;
}

// The empty name finds a group that is not in use.
static struct group *group_named(struct fleet *f, const char *name)
{
    for (struct group *g = f->groups; g < f->groups + FLEET_GROUPS_MAX; g++) {
        if (strcmp(g->name, name) == 0) {
            return g;
        }
    }
    fleet_fail("there is no group '%s'", name);
}

static void open_group(struct fleet *f, struct command *c)
{
    struct group *g = group_named(f, "");
    const char *name = take_text(c, "group", "device");
    snprintf(g->name, sizeof(g->name), "%s", name);
    snprintf(g->prefix, sizeof(g->prefix), "%s", take_text(c, "prefix", name));
    const char *filter;
    while (g->filter_count < FLEET_FILTERS_MAX && (filter = take_text(c, "filter", NULL))) {
        snprintf(g->filters[g->filter_count++], FLEET_TEXT_MAX, "%s", filter);
    }
    g->count = take_number(c, "count", 1);
    g->qos = take_number(c, "qos", 1);
    g->at_once = take_number(c, "at_once", 100);
    g->expects = take_number(c, "expects", 0);
    g->is_persistent = take_number(c, "persistent", 0);
    g->leaves = take_number(c, "leaves", 0);
    g->devices = calloc(g->count + 1, sizeof(*g->devices));
    if (!g->devices) {
        fleet_fail("out of memory");
    }
    const uint32_t first = take_number(c, "first", 0);
    const bool has_session = take_number(c, "present", 0);
    for (uint32_t i = 0; i < g->count; i++) {
        g->devices[i] = (struct device){
            .group = g, .number = first + i, .port = i % f->port_count, .has_session = has_session};
        device_enqueue(&g->devices[i]);
    }
}

static struct group *drop_group(struct fleet *f, struct command *c)
{
    struct group *g = group_named(f, take_text(c, "group", "device"));
    for (uint32_t i = 0; i < g->count; i++) {
        device_drop(&g->devices[i]);
    }
    g->waiting = NULL;
    g->unfinished = 0;
    return g;
}

static void close_group(struct fleet *f, struct command *c)
{
    if (f->senders) {
        fleet_fail("some messages are still being published");
    }
    struct group *g = drop_group(f, c);
    free(g->devices);
    *g = (struct group){0};
}

static void reconnect_group(struct fleet *f, struct command *c)
{
    struct group *g = drop_group(f, c);
    g->at_once = take_number(c, "at_once", g->count);
    for (uint32_t i = 0; i < g->count; i++) {
        g->devices[i].port = (g->devices[i].port + 1) % f->port_count;
        device_enqueue(&g->devices[i]);
    }
}

static void publish(struct fleet *f, struct command *c)
{
    struct batch b = {0};
    snprintf(b.topic, sizeof(b.topic), "%s", take_text(c, "topic", "topic"));
    b.count = take_number(c, "count", 1);
    b.topics = take_number(c, "topics", UINT32_MAX);
    b.size = take_number(c, "size", 100);
    b.window = take_number(c, "window", 100);
    b.ahead = take_number(c, "ahead", 0);
    b.is_retained = take_number(c, "retain", 0);
    if (b.topics == 0 || b.window == 0 || (b.size > 0 && b.size < 4)) {
        fleet_fail("topics and window must be at least 1, and size must be 0 or at least 4");
    }
    messages_begin(f, group_named(f, take_text(c, "group", "device")), &b);
}

static double now_s(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static uint64_t unfinished_devices(const struct fleet *f)
{
    uint64_t count = 0;
    for (size_t i = 0; i < FLEET_GROUPS_MAX; i++) {
        count += f->groups[i].unfinished;
    }
    return count;
}

static void run_turn(struct fleet *f)
{
    for (size_t i = 0; i < FLEET_GROUPS_MAX; i++) {
        group_connect_some(f, &f->groups[i]);
    }
    messages_send_some(f);
    struct epoll_event events[EVENTS_MAX];
    const int count = epoll_wait(f->epoll, events, EVENTS_MAX, POLL_MS);
    for (int i = 0; i < count; i++) {
        device_on_event(f, events[i].data.ptr, events[i].events);
    }
}

static void answer(struct fleet *f, double seconds, bool is_done)
{
    const struct tally *t = &f->tally;
    printf("{\"seconds\": %.6f, \"is_done\": %s, \"unfinished\": %lu, \"unacknowledged\": %lu, ", seconds,
           is_done ? "true" : "false", unfinished_devices(f), f->unacknowledged);
    printf("\"received\": %lu, \"missing\": %lu, \"connected\": %lu, \"refused\": %lu, \"last_reason\": %u, ",
           f->received, f->missing, t->connected, t->refused, t->last_reason);
    printf("\"lost_sessions\": %lu, \"repeated\": %lu, \"damaged\": %lu, \"cut_off\": [", t->lost_sessions,
           t->repeated, t->damaged);
    for (uint32_t i = 0; i < f->port_count; i++) {
        printf("%s%lu", i > 0 ? ", " : "", t->cut_off[i]);
    }
    puts("]}");
    fflush(stdout);
    f->tally = (struct tally){0};
}

static void wait_for_clients(struct fleet *f, struct command *c)
{
    const uint32_t connected = take_number(c, "connected", UINT32_MAX);
    const uint32_t patience_s = take_number(c, "patience", 120);
    const uint32_t limit_s = take_number(c, "seconds", UINT32_MAX);
    const bool needs_receipts = take_number(c, "received", 0);
    const double began = now_s();
    double progressed = began;
    bool is_done = false;
    while (!is_done && now_s() - progressed < patience_s) {
        const uint64_t progress = f->progress;
        run_turn(f);
        progressed = f->progress == progress ? progressed : now_s();
        is_done = unfinished_devices(f) == 0 && f->unacknowledged == 0 && !(needs_receipts && f->missing > 0);
        is_done = is_done || f->tally.connected >= connected || now_s() - began >= limit_s;
    }
    answer(f, now_s() - began, is_done);
}

static void run_command(struct fleet *f, struct command *c)
{
    const char *verb = c->words[0];
    if (strcmp(verb, "open") == 0) {
        open_group(f, c);
    } else if (strcmp(verb, "close") == 0) {
        close_group(f, c);
    } else if (strcmp(verb, "reconnect") == 0) {
        reconnect_group(f, c);
    } else if (strcmp(verb, "publish") == 0) {
        publish(f, c);
    } else if (strcmp(verb, "forget") == 0) {
        messages_forget(f, take_number(c, "only_receipts", 0));
    } else if (strcmp(verb, "wait") == 0) {
        wait_for_clients(f, c);
    } else {
        fleet_fail("there is no command '%s'", verb);
    }
    for (size_t i = 1; i < c->count; i++) {
        if (c->words[i]) {
            fleet_fail("%s does not take '%s'", verb, c->words[i]);
        }
    }
}

int main(int argc, char **argv)
{
    if (argc < 4 || argc > 3 + FLEET_PORTS_MAX) {
        fleet_fail("usage: warren-fleet USER PASSWORD PORT... <COMMANDS (see tests/fleet/README.md)");
    }
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        setrlimit(RLIMIT_NOFILE, &files);
    }
    static struct fleet f;
    f = (struct fleet){.epoll = epoll_create1(0), .user = argv[1], .password = argv[2]};
    if (f.epoll < 0) {
        fleet_fail("cannot create an epoll instance: %s", strerror(errno));
    }
    for (int i = 3; i < argc; i++) {
        f.ports[f.port_count++] = (uint16_t)strtoul(argv[i], NULL, 10);
    }
    char line[LINE_BYTES];
    while (fgets(line, sizeof(line), stdin)) {
        struct command c = {0};
        char *rest = line, *word;
        while (c.count < WORDS_MAX && (word = strtok_r(rest, " \n", &rest))) {
            c.words[c.count++] = word;
        }
        if (c.count > 0) {
            run_command(&f, &c);
        }
    }
    return 0;
}
