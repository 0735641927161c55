// SPDX-License-Identifier: Apache-2.0
// A free port is held by a socket that is bound and does not listen. The kernel gives such a port to nobody
// who asks for a free one, but lets the node's listener share it, because both have SO_REUSEADDR. These
// sockets stay open, so the ports also outlast a restart of the process or of a plugin.
#include "node/server/dev_node.h"
#include "node/base/listen_socket.h"
#include "node/base/log.h"
#include "node/base/mem.h"
#include "node/base/utf8.h"
#include "node/base/version.h"
#include "node/config/founding.h"
#include "node/mgmt/fields.h"
#include "node/mgmt/json.h"
#include "node/server/inherited_files.h"
#include "node/tools/ctl/dev_folder.h"
#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define HANDED_ON_VARIABLE "WARREN_DEV_HANDED_ON"  // The pid, the ports and the folder, between spaces.

// A signal handler needs it. It does not change once threads run.
static struct {
    struct dev_settings settings;
    bool is_temporary;
    bool prints_json;
} dev;

// The result is kept for the life of the process.
static const char *joined(const char *first, const char *second, const char *third)
{
    struct buf text = {0};
    buf_printf(&text, "%s%s%s%c", first, second, third, '\0');
    return (const char *)text.ptr;
}

// ---- Starting ----

static bool choose_port(enum dev_port which, int first_port, struct buf *error)
{
    uint16_t port = dev_settings_usual_port(which);
    if (first_port != DEV_USUAL_PORTS) {
        port = first_port == DEV_FREE_PORTS ? 0 : (uint16_t)(first_port + (int)which);
    }
    char address[32];
    snprintf(address, sizeof(address), DEV_HOST ":%u", port);
    int fd;
    const char *why;
    if (listen_socket_open(&(struct listen_request){.address = address}, &fd, &why) != RC_OK) {
        buf_printf(error, "cannot listen on %s: %s%s", address, why,
                   port == 0 ? "" : "; move the ports with --port N, or take free ones with --port 0");
        return false;
    }
    inherited_files_keep(fd);
    dev.settings.ports[which] = listen_socket_port(fd);
    return true;
}

// Returns false unless this process has started itself again.
static bool take_over(void)
{
    char *text = getenv(HANDED_ON_VARIABLE);
    if (!text || strtol(text, &text, 10) != getpid()) {
        return false;
    }
    for (size_t i = 0; i < DEV_PORTS; i++) {
        dev.settings.ports[i] = (uint16_t)strtoul(text, &text, 10);
    }
    dev.settings.folder = joined(text + strspn(text, " "), "", "");
    unsetenv(HANDED_ON_VARIABLE);
    return true;
}

static bool make_folder(const char *data_dir, int first_port, struct buf *error)
{
    if (data_dir && dev_folders_contain(data_dir)) {
        buf_printf(error, "%s is in the temporary folder of a dev node, which will be deleted; move it first",
                   data_dir);
        return false;
    }
    dev_folders_sweep();
    for (enum dev_port i = 0; i < DEV_PORTS; i++) {
        if (!choose_port(i, first_port, error)) {
            return false;
        }
    }
    dev.settings.folder = dev_folder_create(error);
    return dev.settings.folder != NULL;
}

// Tools get these paths as JSON, and run in other working directories.
static bool name_paths(const char *given, struct buf *error)
{
    struct dev_settings *s = &dev.settings;
    char here[PATH_MAX];
    if (!given) {
        s->data_dir = joined(s->folder, "/", "data");
    } else if (given[0] == '/') {
        s->data_dir = given;
    } else if (getcwd(here, sizeof(here))) {
        s->data_dir = joined(here, "/", given);
    } else {
        buf_printf(error, "cannot find the working directory: %s", strerror(errno));
        return false;
    }
    if (!utf8_is_valid(span_str(s->folder)) || !utf8_is_valid(span_str(s->data_dir))) {
        buf_printf(error, "the paths of TMPDIR and --data-dir must be UTF-8");
        return false;
    }
    s->control_socket = joined(s->data_dir, "/", "control.sock");
    return true;
}

static json_t *describe_process(void)
{
    const struct dev_settings *s = &dev.settings;
    return json_pack("{s:o, s:i, s:s, s:s}", "node", json_text(s->node_name), "pid", (int)getpid(),
                     "data_dir", s->data_dir, "control_socket", s->control_socket);
}

static bool claim_folder(struct buf *error)
{
    json_t *record = describe_process();
    json_object_set_new(record, "port", json_integer(dev.settings.ports[DEV_PORT_AMQP]));
    int lock_fd;
    const int failure = dev_folder_claim(dev.settings.folder, record, &lock_fd);
    json_decref(record);
    if (failure != 0) {
        buf_printf(error, "cannot write in %s: %s", dev.settings.folder, strerror(failure));
        return false;
    }
    inherited_files_keep(lock_fd);
    return true;
}

static void block_signals(void)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, DEV_STARTED_SIGNAL);
    pthread_sigmask(SIG_BLOCK, &set, NULL);
}

const struct dev_settings *dev_node_begin(const struct config_sources *sources, int first_port,
                                          struct buf *error)
{
    assert(first_port >= DEV_USUAL_PORTS);
    assert(first_port <= DEV_FIRST_PORT_MAX);
    const char *name = sources->node_name ? sources->node_name : "dev";
    dev.settings.node_name = strchr(name, '@') ? name : joined(name, "@", "localhost");
    dev.is_temporary = !sources->data_dir;
    dev.prints_json = first_port == DEV_FREE_PORTS;
    block_signals();
    atexit(dev_node_end);
    const bool is_restart = take_over();
    const bool is_begun = (is_restart || make_folder(sources->data_dir, first_port, error)) &&
                          name_paths(sources->data_dir, error) && (is_restart || claim_folder(error));
    return is_begun ? &dev.settings : NULL;
}

bool dev_node_is_on(void)
{
    return dev.settings.folder != NULL;
}

// ---- Announcing ----

static bool has_guest(const struct node_config *c)
{
    return strcmp(c->default_user, "guest") == 0 && strcmp(c->default_pass, "guest") == 0 &&
           founding_user(c) && strcmp(c->default_vhost, "/") == 0 && !c->load_definitions;
}

static json_t *describe(const struct node_config *c, const json_t *listeners)
{
    json_t *node = describe_process(), *ports = json_object();
    for (size_t i = 0; i < json_array_size(listeners); i++) {
        const json_t *l = json_array_get(listeners, i);
        json_object_set(ports, json_string_value(json_object_get(l, "protocol")), json_object_get(l, "port"));
    }
    const uint16_t *chosen = dev.settings.ports;
    json_object_set_new(
        node, "amqp_url",
        json_sprintf("amqp://%s" DEV_HOST ":%u", has_guest(c) ? "guest:guest@" : "", chosen[DEV_PORT_AMQP]));
    if (json_object_get(ports, "http")) {
        json_object_set_new(node, "http_url",
                            json_sprintf("http://" DEV_HOST ":%u%s", chosen[DEV_PORT_HTTP],
                                         c->management_path_prefix ? c->management_path_prefix : ""));
    }
    json_object_set_new(node, "host", json_string(DEV_HOST));
    json_object_set_new(node, "ports", ports);
    return node;
}

static void put_summary(struct buf *out, const json_t *node, const json_t *listeners)
{
    const char *console = json_string_value(json_object_get(node, "http_url"));
    buf_printf(out, "Warren " WARREN_VERSION " is ready, as the dev node %s. Ctrl-C stops it.\n\n",
               dev.settings.node_name);
    buf_printf(out, "  AMQP     %s\n", json_string_value(json_object_get(node, "amqp_url")));
    if (console) {
        buf_printf(out, "  Console  %s, with the same login\n", console);
    }
    buf_printf(out, "  Data     %s%s\n\n", dev.settings.data_dir,
               dev.is_temporary ? ", deleted when the node stops (--data-dir DIR keeps it)" : "");
    for (size_t i = 0; i < json_array_size(listeners); i++) {
        const json_t *l = json_array_get(listeners, i);
        const char *protocol = json_string_value(json_object_get(l, "protocol"));
        if (strcmp(protocol, "clustering") != 0) {
            buf_printf(out, "  %s:%-5d  %s\n", json_string_value(json_object_get(l, "interface")),
                       (int)number_or(l, "port", 0), json_string_value(json_object_get(l, "purpose")));
        }
    }
}

void dev_node_note_start(void)
{
    if (dev_node_is_on()) {
        kill(getpid(), DEV_STARTED_SIGNAL);
    }
}

bool dev_node_is_unannounced(void)
{
    return dev_node_is_on() && dev_folder_is_starting(dev.settings.folder);
}

void dev_node_announce(const struct node_config *config, const json_t *listeners)
{
    const int failure = dev_folder_mark_ready(dev.settings.folder);
    if (failure != 0) {
        log_warning("cannot write in %s: %s", dev.settings.folder, strerror(failure));
    }
    json_t *node = describe(config, listeners);
    struct buf text = {0};
    if (dev.prints_json) {
        json_append_line(&text, node);
    } else {
        put_summary(&text, node, listeners);
    }
    if (fwrite(text.ptr, 1, text.len, stdout) != text.len || fflush(stdout) != 0) {
        log_warning("cannot print the node's addresses: %s", strerror(errno));
    }
    buf_deinit(&text);
    json_decref(node);
}

// ---- Ending ----

void dev_node_hand_on(void)
{
    if (!dev_node_is_on()) {
        return;
    }
    struct buf text = {0};
    buf_printf(&text, "%d ", (int)getpid());
    for (size_t i = 0; i < DEV_PORTS; i++) {
        buf_printf(&text, "%u ", dev.settings.ports[i]);
    }
    buf_printf(&text, "%s%c", dev.settings.folder, '\0');
    setenv(HANDED_ON_VARIABLE, (const char *)text.ptr, 1);
    buf_deinit(&text);
}

void dev_node_end(void)
{
    if (dev_node_is_on()) {
        dev_folder_remove(dev.settings.folder);
    }
}
