// SPDX-License-Identifier: Apache-2.0
// What a command prints when it has succeeded. Only the token goes to standard output, so that a script can
// take it.
#include "node/base/escape.h"
#include "node/config/founding.h"
#include "node/setup/steps.h"
#include <ctype.h>
#include <stdio.h>

static const char *shell_word(const char *text)
{
    struct buf quoted = {0};
    bool needs_quotes = false;
    for (const char *at = text; *at; at++) {
        needs_quotes |= !isalnum((unsigned char)*at) && !strchr("@.:/_-+", *at);
        buf_span_bytes(&quoted, *at == '\'' ? span_str("'\\''") : span_of(at, 1));
    }
    const char *word = needs_quotes ? setup_text("'%s'", setup_string(&quoted)) : text;
    buf_deinit(&quoted);
    return word;
}

static const char *config_option(const struct setup *s)
{
    return s->config_path ? setup_text(" --config %s", shell_word(s->config_path)) : "";
}

static void print_node(const struct setup *s, const char *waiting)
{
    const char *verb = "is already in";
    if (s->file.lines.len > 0) {
        verb = setup_is_repeated(s) ? "has been added to" : "is now in";
    }
    fprintf(stderr, "This is %s of the cluster '%s'. Its configuration %s %s.\n", s->node->name,
            escape_name(span_str(s->config.cluster_name)).text, verb, s->file.path);
    if (s->is_running && s->file.lines.len > 0) {
        fprintf(stderr, "The node is running, and takes the new settings at its next restart.\n");
    } else if (waiting && waiting[0] == '\0') {
        fprintf(stderr, "The service is enabled, and the node is up.\n");
        return;
    } else if (waiting) {
        fprintf(stderr, "The service is enabled and running. The node says: %s.\n", waiting);
    } else if (s->is_running) {
        fprintf(stderr, "The node is running.\n");
    } else {
        const char *runuser = setup_text("runuser -u " SERVICE_USER "%s -- ",
                                         s->has_other_primary_group ? " -g " SERVICE_USER : "");
        fprintf(stderr, "Start the node with:\n\n    %s%s%s\n\n", s->has_service_user ? runuser : "",
                shell_word(s->program), config_option(s));
    }
    if (s->token.nodes_count > 1 && !s->is_running) {
        fprintf(stderr, "%s waits until all of its nodes have started: %s.\n",
                s->is_init ? "The cluster" : "If the cluster runs, the node joins it. A new cluster",
                cluster_settings_names(s));
    }
}

static void print_encryption(const struct setup *s)
{
    if (client_ports_are_encrypted(s)) {
        fprintf(stderr, "Clients must use TLS on this node.\n");
    } else {
        fprintf(stderr,
                "Clients are not encrypted, so their passwords and messages can be read on the network.\n"
                "To turn on TLS, repeat this command with --cert and --key.\n");
    }
}

static void print_token(const struct setup *s)
{
    struct buf token = {0};
    join_token_encode(&s->token, &token);
    if (s->token.nodes_count == 2) {
        fprintf(stderr, "A cluster of two stops when either node does. Three survive the loss of one.\n");
    }
    if (s->token.nodes_count == 1) {
        fprintf(stderr,
                "\nTo add a host, run `warrenctl join_token HOST`. This token is only for this node.\n");
    } else {
        fprintf(stderr, "\nOn each other host, run `warren join%s` and paste this token.\n",
                s->token.needs_tls ? " --cert FILE --key FILE" : "");
    }
    fprintf(stderr, "Keep it secret, because whoever has it controls the cluster.\n\n");
    printf("%s\n", setup_string(&token));
    fflush(stdout);
    buf_deinit(&token);
}

static void print_first_user(const struct setup *s)
{
    const char *url = client_ports_console_url(s);
    const char *slash = strrchr(s->program, '/');
    const int folder_len = slash ? (int)(slash + 1 - s->program) : 0;
    const char *ctl =
        setup_text("%s%s", shell_word(setup_text("%.*swarrenctl", folder_len, s->program)), config_option(s));
    fprintf(stderr,
            "\n%s a user, and type a password for it:\n\n"
            "    %s await_settled\n"
            "    %s add_user admin\n"
            "    %s set_user_tags admin administrator\n"
            "    %s set_permissions admin '.*' '.*' '.*'\n",
            founding_user(&s->config) ? "Then add" : "A new cluster has no guest and no other login. So add",
            ctl, ctl, ctl, ctl);
    if (url) {
        fprintf(stderr, "\nWith that user, open the console at %s\n", url);
    }
}

void next_steps_print(const struct setup *s, const char *waiting)
{
    print_node(s, waiting);
    print_encryption(s);
    if (s->is_init) {
        print_token(s);
        print_first_user(s);
    }
}
