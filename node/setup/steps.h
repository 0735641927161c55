// SPDX-License-Identifier: Apache-2.0
// The steps of `warren init` and `warren join`. For the files of this folder only.
//
// A step that fails calls setup_refuse, which takes every change back and ends the process. The process is
// short, so its memory is never freed.
#pragma once
#include "node/config/config.h"
#include "node/config/join_token.h"
#include <sys/types.h>

#define SERVICE_USER "warren"

// The one file that the commands write.
struct setup_file {
    const char *path;   // Absolute.
    struct buf former;  // What it held before. Empty for a new one.
    struct buf lines;   // What this run adds.
    bool existed;       // Perhaps empty.
    bool is_written;    // By this run.
    uid_t owner;        // This and the next two are what it has, or is to get.
    gid_t group;
    mode_t mode;
    struct buf made_folders;  // Of const char *, in the order in which this run has made them.
};

struct setup {
    // From the command line. Paths are absolute, and an option that was not given is NULL.
    const char *program;
    bool is_init;
    const char *config_path;  // NULL for the package's configuration.
    const char *data_dir, *node_option, *cluster_name, *cert, *key;
    char **operands;
    uint32_t operands_count;

    struct join_token token;
    const struct join_token_node *node;  // This one, in `token`.
    struct node_config config;           // As of the last setup_load.
    struct setup_file file;
    bool is_running;  // The node ran before the command.
    // Set if root sets up the package's configuration, and the service's user exists.
    bool has_service_user;
    uid_t service_uid;
    gid_t service_gid;  // Of the group warren, as in the unit.
    bool has_other_primary_group;
};

// setup.c
// Prints a sentence, which is given without its full stop, undoes all changes, and exits with `code`.
_Noreturn void setup_refuse(struct setup *s, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
const char *setup_text(const char *format, ...) __attribute__((format(printf, 1, 2)));
static inline const char *setup_string(const struct buf *b)
{
    return setup_text("%.*s", (int)b->len, b->len > 0 ? (const char *)b->ptr : "");
}
// Reads the configuration again, as it is on disk. `name` and `data_dir` override it unless they are NULL.
void setup_load(struct setup *s, const char *name, const char *data_dir);
static inline bool setup_is_repeated(const struct setup *s)
{
    return s->file.former.len > 0;
}

// command_line.c
bool command_line_is_for_setup(int argc, char **argv);
void command_line_parse(struct setup *s, int argc, char **argv);
void command_line_read_hosts(struct setup *s);  // For init: fills the nodes of the token.
void command_line_read_token(struct setup *s);  // For join: from the operands, or from standard input.

// cluster_file.c
// Chooses the file and reads it. Afterwards the configuration can be loaded, even if its main file is new.
void cluster_file_open(struct setup *s);
// Adds a line to `lines`, unless the loaded configuration has that value.
void cluster_file_put(struct setup *s, const char *key, const char *value);
void cluster_file_write(struct setup *s);  // Replaces the file as a whole, and syncs it.
// Makes a folder that the undo removes. Returns false, with errno set, if it cannot.
bool cluster_file_make_folder(struct setup *s, const char *path, mode_t mode, uid_t owner, gid_t group);
bool cluster_file_undo(struct setup *s);  // Returns false after saying what it could not take back.

// cluster_settings.c
// Completes the token and finds this node in it. Refuses a host that belongs to another cluster.
void cluster_settings_choose(struct setup *s);
void cluster_settings_put(struct setup *s);
// Refuses if the loaded configuration would not give the node its place in the token's cluster.
void cluster_settings_verify(struct setup *s);
const char *cluster_settings_names(const struct setup *s);  // Of all nodes, with commas between them.

// client_ports.c
// Turns TLS on if there is a certificate, and moves ports away from those of other nodes on this machine.
// It may do only a part, so call it again after each write until it adds nothing.
void client_ports_put(struct setup *s);
// Init notes in the token whether clients have only TLS, and join then refuses a node with plain ports.
void client_ports_match_token(struct setup *s);
void client_ports_probe(struct setup *s);  // Refuses if a port without which the node cannot start is taken.
bool client_ports_are_encrypted(const struct setup *s);
const char *client_ports_console_url(const struct setup *s);  // NULL if the node has no console.

// service.c
void service_find_user(struct setup *s);
bool service_is_available(const struct setup *s);  // Whether this command is to start it.
// Runs --check-host as the user that the node will have. Refuses if that fails, and prints its warnings.
void service_check_host(struct setup *s);
// Enables and starts the service. Returns what the node waits for, which is empty once it is up. If the node
// does not start, it returns NULL after saying so.
const char *service_start(const struct setup *s);

// next_steps.c
// Prints the result. `waiting` is that of service_start, or NULL if the user has to start the node.
void next_steps_print(const struct setup *s, const char *waiting);
