// SPDX-License-Identifier: Apache-2.0
// The server's command line, and the options that do not start a node.
#include "node/server/options.h"
#include "node/auth/backend.h"
#include "node/base/env.h"
#include "node/base/log.h"
#include "node/base/version.h"
#include "node/broker/rules.h"
#include "node/config/data_owner.h"
#include "node/config/loader.h"
#include "node/link/shovel/shovel.h"
#include "node/net/trial_ca.h"
#include "node/protocol/registry.h"
#include "node/queue/queue_type.h"
#include "node/server/confinement.h"
#include "node/server/daemon.h"
#include "node/server/dev_node.h"
#include "node/server/service_user.h"
#include "node/server/switches.h"
#include <getopt.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sysexits.h>
#include <unistd.h>

static const char usage_text[] =
    "Usage: warren [--config PATH] [--data-dir DIR] [--node NAME@HOST]\n"
    "       warren --dev [--port N] [--data-dir DIR] [--config PATH]\n"
    "       warren init HOST...\n"
    "       warren join [TOKEN]\n"
    "\n"
    "Runs one node of the Warren message broker in the foreground. init and join set up the hosts of a\n"
    "cluster; see `warren init --help`.\n"
    "\n"
    "  --dev               Run a node for development: as any user, on 127.0.0.1, with all protocols and\n"
    "                      temporary data. It reads no configuration but that of --config.\n"
    "  --port N            Give the dev node the ten ports from N on. 0 takes free ones and prints JSON.\n"
    "  --config PATH       Read this file and the conf.d beside it, or all *.conf in this directory.\n"
    "                      The default is /etc/warren/warren.conf and /etc/warren/conf.d.\n"
    "  --data-dir DIR      Keep the node's data in DIR.\n"
    "  --node NAME@HOST    Name the node.\n"
    "  -detached           Run in the background and log to a file, as rabbitmq-server does.\n"
    "  --check-config      Check whether the node would start, print the effective values and exit.\n"
    "  --check-host        Check the limits and the data directory's file system, time a sync, and exit.\n"
    "  --rescue FILE       Write a backup from a data directory on which no node runs, and exit.\n"
    "  --config-reference  Print the reference of all configuration keys and exit.\n"
    "  --trial-certificates DIR [--renew] HOST...\n"
    "                      Write a certificate authority and a certificate for each host into DIR, and "
    "exit.\n"
    "                      --renew gives existing ones another year, with the same names and key.\n"
    "  --version           Print the version and exit.\n"
    "  -h, --help          Print this text and exit.\n";

enum option_id {
    CONFIG = 1,
    DATA_DIR,
    NODE,
    DEV,
    PORT,
    DETACHED,
    CHECK_CONFIG,
    CHECK_HOST,
    RESCUE,
    CONFIG_REFERENCE,
    TRIAL_CERTIFICATES,
    VERSION,
    HELP
};

struct options {
    struct config_sources sources;
    bool is_check;  // Of the configuration or of the host.
    enum program_task task;
    const char *rescue_file;
    bool is_dev;
    int first_port;  // Or DEV_USUAL_PORTS.
};

_Noreturn static void print_and_exit(struct span text)
{
    const bool is_written = fwrite(text.ptr, 1, text.len, stdout) == text.len && fflush(stdout) == 0;
    exit(is_written ? EX_OK : EX_IOERR);
}

_Noreturn static void print_reference(void)
{
    static struct buf text;
    node_config_reference(protocol_config_at, auth_backend_config_at, &text);
    print_and_exit(buf_span(&text));
}

_Noreturn static void fail_usage(const char *word)
{
    fprintf(stderr, "warren: unknown or incomplete option '%s'\n\n%s", word, usage_text);
    exit(EX_USAGE);
}

_Noreturn static void refuse(const char *why)
{
    fprintf(stderr, "warren: %s\n", why);
    exit(EX_USAGE);
}

static int parse_port(const char *text)
{
    static_assert(DEV_FIRST_PORT_MAX == 65526, "the message names it");
    char *end;
    const unsigned long port = strtoul(text, &end, 10);
    if (text[0] < '0' || text[0] > '9' || *end != '\0' || port > DEV_FIRST_PORT_MAX) {
        refuse("--port takes a number from 0 to 65526");
    }
    return (int)port;
}

static void check_dev_options(const struct options *o)
{
    if (!o->is_dev && o->first_port != DEV_USUAL_PORTS) {
        refuse("--port needs --dev; other nodes take their ports from the configuration");
    }
    if (o->is_dev && (o->sources.has_no_console || o->task == TASK_RESCUE)) {
        refuse("--dev does not go with -detached or --rescue");
    }
    if (o->is_dev && o->sources.data_dir && o->sources.data_dir[0] == '\0') {
        refuse("--data-dir needs a directory");
    }
}

_Noreturn static void issue_certificates(const char *dir, char *const *hosts, int count)
{
    static struct buf report;
    const bool is_renewal = count > 1 && strcmp(hosts[0], "--renew") == 0;
    const enum rc rc = trial_ca_issue(dir, hosts + is_renewal, count - is_renewal, is_renewal, &report);
    if (rc != RC_OK) {
        fprintf(stderr, "%.*s", (int)report.len, (const char *)report.ptr);
        exit(rc == RC_INVALID ? EX_USAGE : EX_CANTCREAT);
    }
    print_and_exit(buf_span(&report));
}

static void parse(int argc, char **argv, struct options *o)
{
    static const struct option known[] = {
        {"config", required_argument, NULL, CONFIG},
        {"data-dir", required_argument, NULL, DATA_DIR},
        {"node", required_argument, NULL, NODE},
        {"dev", no_argument, NULL, DEV},
        {"port", required_argument, NULL, PORT},
        {"detached", no_argument, NULL, DETACHED},
        {"de", no_argument, NULL, DETACHED},  // This abbreviation would be ambiguous.
        {"check-config", no_argument, NULL, CHECK_CONFIG},
        {"check-host", no_argument, NULL, CHECK_HOST},
        {"check", no_argument, NULL, CHECK_CONFIG},  // This abbreviation would be ambiguous.
        {"rescue", required_argument, NULL, RESCUE},
        {"config-reference", no_argument, NULL, CONFIG_REFERENCE},
        {"trial-certificates", required_argument, NULL, TRIAL_CERTIFICATES},
        {"version", no_argument, NULL, VERSION},
        {"help", no_argument, NULL, HELP},
        {NULL, 0, NULL, 0},
    };
    opterr = 0;
    // The leading '-' keeps argv in its order, which the process needs when it restarts itself.
    for (int id, at = optind; (id = getopt_long_only(argc, argv, "-", known, NULL)) != -1; at = optind) {
        const bool is_operand = id == 1 && optarg == argv[at];
        if (is_operand && o->is_check && !o->sources.path) {
            o->sources.path = optarg;
        } else if (is_operand && at == 1 && strcmp(optarg, "rabbitmq-server") == 0) {
            continue;  // The command of a container whose entry point is this program.
        } else if (is_operand || id == '?') {
            fail_usage(argv[at]);
        } else if (id == CONFIG) {
            o->sources.path = optarg;
        } else if (id == DATA_DIR) {
            o->sources.data_dir = optarg;
        } else if (id == NODE) {
            o->sources.node_name = optarg;
        } else if (id == DEV) {
            o->is_dev = true;
        } else if (id == PORT) {
            o->first_port = parse_port(optarg);
        } else if (id == DETACHED) {
            o->sources.has_no_console = true;
        } else if (id == CHECK_CONFIG) {
            o->is_check = true;
            o->task = o->task == TASK_SERVE ? TASK_CHECK_CONFIG : o->task;
        } else if (id == CHECK_HOST) {
            o->is_check = true;
            o->task = TASK_CHECK_HOST;
        } else if (id == RESCUE && optarg[0] != '-' && optarg[0] != '\0') {
            o->task = TASK_RESCUE;
            o->rescue_file = optarg;
        } else if (id == CONFIG_REFERENCE) {
            print_reference();
        } else if (id == RESCUE || (id == TRIAL_CERTIFICATES && optind == argc)) {
            fail_usage(argv[at]);
        } else if (id == TRIAL_CERTIFICATES) {
            issue_certificates(optarg, argv + optind, argc - optind);
        } else {
            print_and_exit(span_str(id == HELP ? usage_text
                                               : "warren " WARREN_VERSION
                                                 " (compatible with RabbitMQ " RABBITMQ_VERSION ")\n"));
        }
    }
}

static void report(const struct options *o, enum log_level level, struct span lines)
{
    while (lines.len > 0) {
        const uint8_t *end = memchr(lines.ptr, '\n', lines.len);
        const size_t n = end ? (size_t)(end - lines.ptr) : lines.len;
        if (o->is_check) {
            fprintf(stderr, "%s: %.*s\n", level == LOG_WARNING ? "warning" : "error", (int)n, lines.ptr);
        } else {
            log_write(level, "%.*s", (int)n, lines.ptr);
        }
        lines = end ? span_of(end + 1, lines.len - n - 1) : span_of(NULL, 0);
    }
}

static void explain_confinement(const char *file)
{
    char *copy = mem_strndup(file, strlen(file));
    struct buf why = {0};
    if (confinement_forbids_folder(dirname(copy), &why)) {
        log_warning("%.*s", SPAN_TEXT(buf_span(&why)));
    }
    buf_deinit(&why);
    free(copy);
}

static void open_log(const struct node_config *c)
{
    const struct config_log *log = &c->log;
    struct log_config outputs = {
        .console = {log->is_console_on ? log->console_level : LOG_NONE,
                    strcmp(log->console_formatter, "json") == 0},
        .file = {log->file_level, strcmp(log->file_formatter, "json") == 0},
        .path = log->file,
        .rotation_bytes = log->rotation_bytes,
        .rotation_count = log->rotation_count,
    };
    // The report of a crash then goes where the log goes.
    if (strcmp(log->console_stdio, "stdout") == 0 && dup2(STDOUT_FILENO, STDERR_FILENO) < 0) {
        log_warning("cannot log to standard output: %s", strerror(errno));
    }
    log_set_node(c->node_name);
    if (log->file) {
        daemon_make_directories(log->file);
    }
    const int failure = log_configure(&outputs);
    if (failure != 0) {
        // Nothing is lost by going on, and a file copied from RabbitMQ often names a directory of that
        // package.
        outputs.path = NULL;
        outputs.console.level = log->is_console_on ? log->console_level : log->file_level;
        log_warning("%s: cannot open the log file %s: %s (running as uid %u); logging to the console instead",
                    node_config_origin(c, "log.file"), log->file, strerror(failure), (unsigned)geteuid());
        log_configure(&outputs);
        explain_confinement(log->file);
    }
}

static enum rc load_dev_config(const struct options *o, struct node_config *c, struct buf *warnings,
                               struct buf *error)
{
    const struct dev_settings *settings = dev_node_begin(&o->sources, o->first_port, error);
    if (!settings) {
        fprintf(stderr, "warren: %.*s\n", SPAN_TEXT(buf_span(error)));
        exit(EX_UNAVAILABLE);
    }
    return dev_settings_load(c, &o->sources, settings, warnings, error);
}

static enum rc load_config(struct options *o, struct node_config *c, struct buf *warnings, struct buf *error)
{
    if (o->is_dev) {
        TRY(load_dev_config(o, c, warnings, error));
    } else if (o->is_check) {
        TRY(service_user_load_config(c, &o->sources, warnings, error));
    } else {
        TRY(loader_load(c, &o->sources, service_file_hand_on, warnings, error));
        o->sources.environment = environ;  // It may have moved.
    }
    c->rescue_file = o->rescue_file;
    if (o->task != TASK_SERVE) {
        return RC_OK;
    }
    const int failure = data_owner_adopt(c->data_dir);
    if (!o->is_dev && daemon_make_cookie(c)) {
        node_config_deinit(c);
        warnings->len = 0;
        TRY(node_config_load(c, &o->sources, warnings, error));
    }
    if (failure != 0) {
        buf_printf(warnings, "new files will belong to root, and not to the owner of %s: %s\n", c->data_dir,
                   strerror(failure));
    }
    return RC_OK;
}

// A start only warns of another host's certificate, since it takes up a new file by itself. But it does not
// serve before then, so the check fails.
static void check_certificates(const struct options *o, const struct node_config *c, struct tls_set *tls)
{
    struct buf warnings = {0};
    const bool is_own = tls_set_check(tls, clock_wall_ms(env_system_clock()) / 1000, &warnings);
    report(o, LOG_WARNING, buf_span(&warnings));
    buf_deinit(&warnings);
    const bool has_peers = c->peers_count > 1 || strcmp(c->discovery.backend, "classic_config") != 0;
    if (!is_own && has_peers && c->cluster_tls_mode >= CLUSTER_TLS_PREFER) {
        report(o, LOG_CRITICAL, span_str("the node cannot join its cluster with another host's certificate"));
        exit(EX_CONFIG);
    }
}

enum program_task options_apply(int argc, char **argv, struct node_config *c, struct tls_set *tls)
{
    struct options o = {.sources = {.environment = environ,
                                    .protocols = protocol_config_at,
                                    .backends = auth_backend_config_at,
                                    .queue_types = queue_type_setting},
                        .first_port = DEV_USUAL_PORTS};
    parse(argc, argv, &o);
    check_dev_options(&o);
    static struct buf warnings, error;
    if (load_config(&o, c, &warnings, &error) != RC_OK || broker_rules_check(c, &warnings, &error) != RC_OK ||
        !shovels_check_config(c, &warnings, &error) || tls_set_init(tls, c, &error) != RC_OK) {
        report(&o, LOG_WARNING, buf_span(&warnings));  // One of them may explain the error.
        report(&o, LOG_CRITICAL, buf_span(&error));
        exit(EX_CONFIG);
    }
    switches_check_config(c, &warnings);
    const bool is_detached = o.sources.has_no_console && o.task == TASK_SERVE;
    if (is_detached) {
        daemon_detach(c);
    }
    if (o.task == TASK_SERVE) {
        open_log(c);
    }
    for (uint32_t i = 0; i < c->files.count && !o.is_check; i++) {
        log_info("read the configuration file %s", c->files.items[i]);
    }
    report(&o, LOG_WARNING, buf_span(&warnings));
    buf_deinit(&warnings);
    if (is_detached) {
        daemon_close_console();
    }
    if (o.is_check) {
        check_certificates(&o, c, tls);
    }
    return o.task;
}
