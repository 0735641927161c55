// SPDX-License-Identifier: Apache-2.0
#include "node/server/running_node.h"
#include "node/config/restart_check.h"

enum { STATUS_MS = 5000 };

static bool connect_to(struct running_node *r, const char *path)
{
    struct buf why = {0};
    const bool is_open = path && client_open_socket(&r->client, path, client_now_ms() + STATUS_MS, &why);
    buf_deinit(&why);
    return is_open;
}

void running_node_find(struct running_node *r, const struct node_config *c)
{
    *r = (struct running_node){0};
    struct buf usual = {0};  // The files may name another socket by now.
    buf_printf(&usual, "%s/control.sock%c", c->data_dir ? c->data_dir : "", '\0');
    r->is_connected = connect_to(r, restart_check_socket()) || connect_to(r, c->control_socket) ||
                      (c->data_dir && connect_to(r, (const char *)usual.ptr));
    r->is_there = r->is_connected || restart_check_is_asked();
    buf_deinit(&usual);
    json_t *answer =
        running_node_ask(r, json_pack("{s:s, s:[], s:{}}", "verb", "status", "args", "options"), STATUS_MS);
    r->status = json_incref(json_object_get(answer, "object"));
    json_decref(answer);
}

json_t *running_node_ask(struct running_node *r, json_t *request, uint32_t timeout_ms)
{
    json_t *answer = NULL;
    if (r->is_connected &&
        client_ask(&r->client, request, client_now_ms() + timeout_ms, NULL, NULL, &answer) != RC_OK) {
        client_close(&r->client);  // A late answer would be taken for the next one.
        r->is_connected = false;
    }
    json_decref(request);
    return answer;
}

void running_node_deinit(struct running_node *r)
{
    if (r->is_connected) {
        client_close(&r->client);
    }
    json_decref(r->status);
}
