// SPDX-License-Identifier: Apache-2.0
// warren-migrate, which `warrenctl migrate` executes with its own arguments (docs/reference/migrating.md). It
// is a separate program so that probes, which run warrenctl every few seconds, do not load libcurl and
// librabbitmq.
#include "node/mgmt/parse.h"
#include "node/tools/ctl/print.h"
#include "node/tools/migrate/migration.h"
#include <curl/curl.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>

// Takes `refusal`, which may be NULL.
static json_t *report_of(struct migration *m, json_t *refusal)
{
    const bool is_dry_run = m->command->is_dry_run;
    json_t *warning = NULL;
    int exit_code = EXIT_OK;
    if (refusal) {
        warning = json_sprintf("%s%s", is_dry_run ? "a real run would be refused." : "nothing was migrated.",
                               json_string_value(refusal));
        exit_code = is_dry_run ? EXIT_OK : EXIT_DATAERR;
    } else if (m->incomplete > 0 && command_has_flag(m->command, "copy")) {
        warning =
            json_sprintf("%zu of %zu queues are refused or incomplete. Remove the cause, purge an incomplete "
                         "one in Warren, and run the command again.",
                         m->incomplete, json_array_size(m->queues));
        exit_code = EXIT_TEMPFAIL;
    } else if (m->incomplete > 0) {
        warning =
            json_sprintf("%zu of %zu queues are incomplete. Their other messages are still at the source; "
                         "remove the cause and run the command again.",
                         m->incomplete, json_array_size(m->queues));
        exit_code = EXIT_TEMPFAIL;
    } else if (m->cut > 0) {
        warning = json_sprintf("%zu queues and streams may lack messages because of their limits. The rows "
                               "'incomplete' name them. "
                               "The source still has a stream's messages: raise the limit, delete Warren's "
                               "stream, and run the command again.",
                               m->cut);
        exit_code = EXIT_TEMPFAIL;
    } else if (m->appended > 0) {
        warning = json_sprintf(
            "in %zu queues and streams, the source's messages come behind those that Warren had. "
            "The rows of the kind 'order' name them.",
            m->appended);
    }
    if (m->leaves_guest) {
        json_t *both = json_sprintf("%s%s" GUEST_WARNING, warning ? json_string_value(warning) : "",
                                    warning ? "\nWarning: " : "");
        json_decref(warning);
        warning = both;
    }
    json_decref(refusal);
    return json_pack(
        "{s:i, s:o, s:o, s:O, s:o*}", "exit", exit_code, "banner",
        json_sprintf(is_dry_run ? "Dry run: this would be migrated from %s" : "Migration from %s",
                     m->address.http),
        "columns", plan_rows_columns(), "rows", m->rows, "warning", warning);
}

static json_t *migrate(const struct command *c)
{
    struct migration m = {.command = c, .rows = json_array(), .queues = json_array()};
    target_init(&m.target, c);
    json_t *refusal = NULL, *answer = address_init(&m.address, c);
    answer = answer ? answer : migration_definitions(&m, &refusal);
    if (!answer && (!refusal || c->is_dry_run)) {
        migration_transfer_all(&m);
    }
    migration_clear_progress(&m);
    answer = answer ? answer : migration_import_links(&m);
    answer = answer ? answer : report_of(&m, refusal);
    json_decref(m.rows);
    json_decref(m.queues);
    json_decref(m.links);
    json_decref(m.statistics);
    import_plan_deinit(&m.plan);
    address_deinit(&m.address);
    target_deinit(&m.target);
    return answer;
}

int main(int argc, char **argv)
{
    signal(SIGPIPE, SIG_IGN);
    struct command c;
    struct buf error = {0};
    json_t *answer;
    if (!command_parse(&c, argc, argv, &error) || !c.op || strcmp(c.verb, "migrate") != 0 ||
        !mgmt_parse_usage(c.op, c.request, &error) || !command_option(&c, "from")) {
        c.verb = "migrate";
        answer = cli_error(EXIT_USAGE, "run this program as 'warrenctl migrate --from URL'");
    } else if (c.output_file && !freopen(c.output_file, "w", stdout)) {
        fprintf(stderr, "Error: cannot write the output file: %s\n", strerror(errno));
        return EXIT_DATAERR;
    } else {
        address_hide_passwords(argv);
        curl_global_init(CURL_GLOBAL_DEFAULT);
        answer = migrate(&c);
        curl_global_cleanup();
    }
    const int exit_code = print_answer(&c, answer);
    json_decref(answer);
    buf_deinit(&error);
    command_deinit(&c);
    return exit_code;
}
