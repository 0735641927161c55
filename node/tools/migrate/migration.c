// SPDX-License-Identifier: Apache-2.0
// Requests to the Warren node, the report and the progress line.
#include "node/tools/migrate/migration.h"
#include "node/base/escape.h"
#include "node/mgmt/json.h"
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

enum { TERMINAL_PROGRESS_MS = 200, LOGGED_PROGRESS_MS = 2000, IMPORT_TIMEOUT_MS = 600000 };

json_t *migration_ask(struct migration *m, const char *verb, json_t *args, json_t *options, json_t *body)
{
    const bool is_long = strcmp(verb, "import_definitions") == 0 && m->address.timeout_ms < IMPORT_TIMEOUT_MS;
    const uint32_t timeout_ms = is_long ? IMPORT_TIMEOUT_MS : m->address.timeout_ms;
    json_object_set_new(options, "timeout", json_sprintf("%.3f", (double)timeout_ms / 1000));
    json_t *request = json_pack("{s:s, s:o, s:o, s:o*, s:O*}", "verb", verb, "args", args, "options", options,
                                "body", body, "caller", json_object_get(m->command->request, "caller"));
    json_t *answer = target_ask(&m->target, request, timeout_ms);
    json_decref(request);
    m->is_cut_off |= json_object_get(answer, "unreachable") != NULL;
    return answer;
}

bool answer_is_ok(json_t *answer)
{
    return json_integer_value(json_object_get(answer, "exit")) == EXIT_OK;
}

void migration_report(struct migration *m, const char *kind, json_t *entry, const char *action,
                      int64_t messages, const char *detail)
{
    plan_rows_add(m->rows, kind, entry, action, messages, detail);
}

void migration_progress(struct migration *m, const char *queue, uint64_t done, uint64_t total)
{
    const bool is_terminal = isatty(STDERR_FILENO);
    const uint64_t now = client_now_ms();
    if (m->command->is_quiet ||
        now < m->progress_at_ms + (is_terminal ? TERMINAL_PROGRESS_MS : LOGGED_PROGRESS_MS)) {
        return;
    }
    m->progress_at_ms = now;
    migration_clear_progress(m);
    fprintf(stderr, "%s: %" PRIu64 " of about %" PRIu64 " messages%s", escape_name(span_str(queue)).text,
            done, total > done ? total : done, is_terminal ? "" : "\n");
    m->shows_progress = is_terminal;
}

void migration_clear_progress(struct migration *m)
{
    if (m->shows_progress) {
        fputs("\r\033[K", stderr);
        m->shows_progress = false;
    }
}
