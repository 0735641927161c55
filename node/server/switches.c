// SPDX-License-Identifier: Apache-2.0
// Worker 0 changes a shared value and its own listeners. The change then visits every worker and the HTTP
// thread, which follow the value as it is when they look, so changes that overlap end in the latest state.
#include "node/server/switches.h"
#include "node/base/log.h"
#include "node/link/supervisor.h"
#include "node/plugin/plugin_file.h"
#include "node/server/http_thread.h"
#include "node/server/node.h"
#include <stdlib.h>

// ---- At start-up ----

// A list that was written for RabbitMQ may name plugins that nobody uses, so it never stops the start.
void switches_check_config(const struct node_config *config, struct buf *warnings)
{
    struct plugin_file configured = {0};
    if (plugin_file_read_configured(config, &configured, warnings) != RC_OK) {
        buf_printf(warnings, " It is ignored.\n");
    }
    for (const char *name = NULL; (name = plugin_file_next_absent(&configured, name));) {
        buf_printf(warnings, "the configuration enables the plugin %s, which Warren does not have\n", name);
    }
    plugin_file_deinit(&configured);
}

enum rc switches_load(struct node *n, struct buf *error)
{
    struct plugin_file configured = {0}, changes = {0};
    struct buf text = {0};
    (void)!plugin_file_read_configured(&n->config, &configured, &text);  // switches_check_config has warned.
    char *path = plugin_file_in(n->config.data_dir);
    const enum rc rc = n->config.has_exact_plugins ? RC_OK : plugin_file_read(path, &changes, error);
    const struct plugin_choice choice = plugin_choice_merge(configured.choice, changes.choice);
    const plugin_set running = plugins_to_run(&n->config, choice);
    atomic_store(&n->listeners.shared_plugins, running);
    atomic_store(&n->listeners.shared_named, plugins_with_needs(choice.enabled));
    text.len = 0;
    plugins_put_names(&text, choice.disabled & ~running);
    if (text.len > 0) {
        log_write(configured.choice.enabled & ~running ? LOG_WARNING : LOG_NOTICE,
                  "these plugins stay off, because rabbitmq-plugins has disabled them: %.*s", (int)text.len,
                  (const char *)text.ptr);
    }
    plugin_file_deinit(&configured);
    plugin_file_deinit(&changes);
    buf_deinit(&text);
    free(path);
    return rc;
}

// ---- Changes ----

struct change {
    struct node *node;
    uint32_t worker;  // The one that is being visited.
    struct buf error;
    mgmt_result_fn *done;
    void *arg;
};

static void finish(void *arg)
{
    struct change *c = arg;
    const bool has_failed = c->error.len > 0;
    buf_u8(&c->error, '\0');
    c->done(c->arg, has_failed ? RC_SYSTEM : RC_OK, has_failed ? (const char *)c->error.ptr : NULL);
    buf_deinit(&c->error);
    free(c);
}

static void visit_http(void *arg)
{
    struct change *c = arg;
    http_thread_follow_plugins(atomic_load(&c->node->shared_http), &c->error);
    node_post(c->node, 0, finish, c);
}

static void visit_worker(void *arg)
{
    struct change *c = arg;
    struct node *n = c->node;
    if (n->workers[c->worker].sockets) {
        listeners_drop_disabled(n, n->workers[c->worker].sockets);
    }
    if (n->workers[c->worker].links) {
        links_plugins_changed(n->workers[c->worker].links);
    }
    struct http_thread *http = atomic_load(&n->shared_http);
    if (++c->worker < n->workers_count) {
        node_post(n, c->worker, visit_worker, c);
    } else if (http) {
        http_thread_post(http, visit_http, c);
    } else {
        node_post(n, 0, finish, c);
    }
}

static void follow(struct node *n, mgmt_result_fn *done, void *arg)
{
    struct change *c = mem_alloc(sizeof(*c));
    *c = (struct change){.node = n, .done = done, .arg = arg};
    listeners_update(n, &c->error);
    node_post(n, 0, visit_worker, c);
}

static plugin_set plugins(void *node)
{
    return atomic_load(&((struct node *)node)->listeners.shared_plugins);
}

static void run_plugins(void *node, plugin_set set, plugin_set named, mgmt_result_fn *done, void *arg)
{
    atomic_store(&((struct node *)node)->listeners.shared_named, plugins_with_needs(named));
    atomic_store(&((struct node *)node)->listeners.shared_plugins, set);
    follow(node, done, arg);
}

static bool is_suspended(void *node)
{
    return atomic_load(&((struct node *)node)->listeners.shared_is_suspended);
}

static void suspend(void *node, bool is_on, mgmt_result_fn *done, void *arg)
{
    atomic_store(&((struct node *)node)->listeners.shared_is_suspended, is_on);
    follow(node, done, arg);
}

const char *switches_missing_plugin(void *node, struct span exchange_type)
{
    return plugin_missing_for_exchange(plugins(node), exchange_type);
}

const struct mgmt_switches node_switches = {.plugins = plugins,
                                            .probe_plugins = listeners_probe,
                                            .run_plugins = run_plugins,
                                            .suspend = suspend,
                                            .is_suspended = is_suspended};
