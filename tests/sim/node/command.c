// SPDX-License-Identifier: Apache-2.0
// Operators' commands. Each is one line of JSON over the node's command socket, as warrenctl sends it.
#include "tests/sim/node/parts.h"
#include <stdarg.h>
#include <stdlib.h>

struct command {
    struct world *world;
    struct list link;
    uint32_t node;
    struct world_socket *socket;
    struct buf input;
    world_answer_fn *done;
    void *ctx;
};

json_t *world_request(const char *verb, ...)
{
    json_t *args = json_array(), *options = json_object();
    va_list words;
    va_start(words, verb);
    for (const char *word; (word = va_arg(words, const char *)) != NULL;) {
        if (strncmp(word, "--", 2) != 0) {
            json_array_append_new(args, json_string(word));
            continue;
        }
        const size_t len = strcspn(word, "=");
        json_object_setn_new(options, word + 2, len - 2, json_string(word[len] ? word + len + 1 : "true"));
    }
    va_end(words);
    return json_pack("{s:s, s:o, s:o}", "verb", verb, "args", args, "options", options);
}

static void command_free(struct command *c)
{
    list_remove(&c->link);
    buf_deinit(&c->input);
    free(c);
}

static void finish(struct command *c, json_t *answer)
{
    if (c->socket) {
        world_socket_close(c->socket);
    }
    if (c->done) {
        c->done(c->ctx, answer);
    }
    json_decref(answer);
    command_free(c);
}

static void on_received(void *ctx, struct span bytes)
{
    struct command *c = ctx;
    struct sim *s = &c->world->sim;
    buf_span_bytes(&c->input, bytes);
    const uint8_t *end = memchr(c->input.ptr, '\n', c->input.len);
    if (!end) {
        return;
    }
    const size_t len = (size_t)(end - c->input.ptr);
    sim_log(s, "operator: node %u answers %.*s", c->node, len < 300 ? (int)len : 300, c->input.ptr);
    json_t *answer = json_loadb((const char *)c->input.ptr, len, JSON_ALLOW_NUL, NULL);
    if (!json_is_integer(json_object_get(answer, "exit"))) {
        sim_violation(s, "node %u answers a command with %.*s", c->node, (int)len, c->input.ptr);
    }
    finish(c, answer);
}

static void on_ended(void *ctx, enum world_socket_end how)
{
    (void)how;
    finish(ctx, NULL);
}

static void on_node_is_down(struct sim *s, void *arg, uint64_t unused)
{
    (void)s;
    (void)unused;
    finish(arg, NULL);
}

void world_command(struct world *w, uint32_t node, json_t *request, world_answer_fn *done, void *ctx)
{
    static const struct world_socket_handler handler = {.received = on_received, .ended = on_ended};
    struct command *c = mem_alloc(sizeof(*c));
    *c = (struct command){.world = w, .node = node, .done = done, .ctx = ctx};
    list_add_tail(&w->commands, &c->link);
    char *line = json_dumps(request, JSON_COMPACT);
    json_decref(request);
    sim_log(&w->sim, "operator: asks node %u %.300s", node, line);
    if (world_node_is_up(w, node)) {
        c->socket = client_socket_open(w, node, KERNEL_COMMAND_PORT, &handler, c);
        world_socket_send(c->socket, span_str(line));
        world_socket_send(c->socket, span_str("\n"));
    } else {
        sim_at(&w->sim, SIM_MS, on_node_is_down, c, 0);
    }
    free(line);
}

void commands_free(struct world *w)
{
    list_each(item, &w->commands)
    {
        command_free(list_entry(item, struct command, link));
    }
}
