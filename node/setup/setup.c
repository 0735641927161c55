// SPDX-License-Identifier: Apache-2.0
// The order of the steps.
//
// The file is judged by the server's own checks, with all other files around it and as the node's user. That
// needs it in its place, so it is written first, and taken back if a check fails.
#include "node/setup/setup.h"
#include "node/auth/backend.h"
#include "node/protocol/registry.h"
#include "node/queue/queue_type.h"
#include "node/setup/steps.h"
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

void setup_refuse(struct setup *s, int code, const char *format, ...)
{
    const bool is_undone = cluster_file_undo(s);
    va_list args;
    va_start(args, format);
    fputs("warren: ", stderr);
    vfprintf(stderr, format, args);
    fputs(is_undone ? ".\nNothing was changed.\n" : ".\n", stderr);
    va_end(args);
    _exit(code);
}

const char *setup_text(const char *format, ...)
{
    char *text;
    va_list args;
    va_start(args, format);
    const int len = vasprintf(&text, format, args);
    va_end(args);
    if (len < 0) {
        abort();
    }
    return text;
}

// It is lenient, because the other files may be valid only together with the new one.
void setup_load(struct setup *s, const char *name, const char *data_dir)
{
    const struct config_sources sources = {.path = s->config_path,
                                           .node_name = name,
                                           .data_dir = data_dir,
                                           .environment = environ,
                                           .is_lenient = true,
                                           .protocols = protocol_config_at,
                                           .backends = auth_backend_config_at,
                                           .queue_types = queue_type_setting};
    struct buf warnings = {0}, error = {0};
    node_config_deinit(&s->config);
    if (node_config_load(&s->config, &sources, &warnings, &error) != RC_OK || !s->config.data_dir) {
        setup_refuse(s, EX_CONFIG, "%s", setup_string(&error));
    }
    buf_deinit(&warnings);
    buf_deinit(&error);
}

// Each round adds what the configuration still lacks, until one finds nothing. TLS takes up to three: two for
// the certificates, and one for the listeners. A setting that is still missing then is overridden elsewhere.
static void write_settings(struct setup *s)
{
    enum { ROUNDS_MAX = 3 };
    for (int round = 1;; round++) {
        const size_t before = s->file.lines.len;
        setup_load(s, NULL, NULL);
        cluster_settings_put(s);
        client_ports_put(s);
        if (s->file.lines.len == before) {
            return;
        }
        if (round > ROUNDS_MAX) {
            buf_u8(&s->file.lines, '\0');
            const char *line = (const char *)s->file.lines.ptr + before;
            const char *key = setup_text("%.*s", (int)strcspn(line, " "), line);
            if (!config_list_has(&s->config.files, span_str(s->file.path))) {
                setup_refuse(s, EX_CONFIG, "the node would not read %s. Name its configuration with --config",
                             s->file.path);
            }
            const char *origin = node_config_origin(&s->config, key);
            setup_refuse(s, EX_CONFIG, "%s would override %s in %s. Remove that setting",
                         origin ? origin : "another setting", key, s->file.path);
        }
        cluster_file_write(s);
    }
}

void setup_run_if_asked(int argc, char **argv)
{
    if (!command_line_is_for_setup(argc, argv)) {
        return;
    }
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
    static struct setup setup;
    struct setup *s = &setup;
    command_line_parse(s, argc, argv);
    if (s->is_init) {
        command_line_read_hosts(s);
    } else {
        command_line_read_token(s);
    }
    service_find_user(s);
    cluster_file_open(s);
    cluster_settings_choose(s);
    write_settings(s);
    cluster_settings_verify(s);
    client_ports_match_token(s);
    service_check_host(s);
    if (!s->is_running) {
        client_ports_probe(s);
    }

    const char *waiting = NULL;
    if (service_is_available(s)) {
        waiting = service_start(s);
        if (!waiting) {
            _exit(EX_UNAVAILABLE);
        }
    }
    next_steps_print(s, waiting);
    if (fflush(stdout) != 0 || ferror(stdout)) {
        fprintf(stderr, "warren: the token could not be printed. Repeat the command to get it.\n");
        _exit(EX_IOERR);
    }
    _exit(EX_OK);
}
