// SPDX-License-Identifier: Apache-2.0
#include "node/tools/ctl/help.h"
#include "node/mgmt/listing.h"
#include "node/tools/ctl/arguments.h"

enum { WIDTH = 100, SUMMARY_COLUMN = 34, OPTION_COLUMN = 28, VERBS_MAX = 512 };

struct verb {
    const char *title;
    const struct mgmt_op *op;
};

static bool has_earlier_title(size_t at)
{
    for (size_t i = 0; i < at; i++) {
        const char *title = mgmt_subject_at(i)->title;
        if (title && strcmp(title, mgmt_subject_at(at)->title) == 0) {
            return true;
        }
    }
    return false;
}

// Lists the public verbs, those of one title together. Returns how many there are.
static size_t public_verbs(struct verb *out)
{
    size_t count = 0;
    const struct mgmt_subject *first, *subject;
    for (size_t i = 0; (first = mgmt_subject_at(i)); i++) {
        for (size_t k = i; first->title && !has_earlier_title(i) && (subject = mgmt_subject_at(k)); k++) {
            for (size_t n = 0;
                 subject->title && strcmp(subject->title, first->title) == 0 && n < subject->count; n++) {
                assert(count < VERBS_MAX);
                out[count] = (struct verb){first->title, &subject->ops[n]};
                count += !(subject->ops[n].flags & MGMT_INTERNAL);
            }
        }
    }
    return count;
}

// Continues a line that has reached `column`, indenting further lines by `indent`.
static void put_wrapped(struct buf *out, struct span text, size_t column, size_t indent)
{
    for (size_t at = 0; at < text.len;) {
        const uint8_t *space = memchr(text.ptr + at, ' ', text.len - at);
        const size_t n = space ? (size_t)(space - text.ptr) - at : text.len - at;
        if (at > 0 && column + 1 + n > WIDTH) {
            buf_printf(out, "\n%*s", (int)indent, "");
            column = indent;
        } else if (at > 0) {
            buf_u8(out, ' ');
            column++;
        }
        buf_bytes(out, text.ptr + at, n);
        column += n;
        at += n + 1;
    }
    buf_u8(out, '\n');
}

static void put_entry(struct buf *out, struct span term, struct span text, size_t column)
{
    buf_printf(out, "  %.*s", (int)term.len, (const char *)term.ptr);
    const bool fits = term.len + 4 <= column;
    buf_printf(out, "%s%*s", fits ? "" : "\n", (int)(fits ? column - term.len - 2 : column), "");
    put_wrapped(out, text, column, column);
}

static struct span first_sentence(const char *text)
{
    const char *end = text ? strstr(text, ". ") : NULL;
    return end ? span_of(text, (size_t)(end - text) + 1) : span_str(text ? text : "");
}

static struct span without_brackets(const char *usage)
{
    return span_of(usage + 1, strlen(usage) - 2);
}

static void put_common_options(struct buf *out, bool is_for_listings)
{
    const struct common_option *o;
    for (size_t i = 0; (o = common_option_at(i)); i++) {
        if (o->is_for_listings == is_for_listings) {
            put_entry(out, without_brackets(o->usage), span_str(o->help), OPTION_COLUMN);
        }
    }
}

// Each line must fit into 80 columns, and the whole text into 23 lines.
static const struct {
    const char *task, *arguments, *effect;
} common_commands[] = {
    {"Messages", "publish QUEUE BODY --declare", "Send a message, and create the queue"},
    {"", "tail QUEUE", "Follow a queue without taking messages"},
    {"", "browse QUEUE --body TEXT", "Search the messages of a queue"},
    {"Queues", "list_queues [COLUMN...]", "List the queues and their backlogs"},
    {"", "purge_queue QUEUE", "Delete the messages that are ready"},
    {"", "set_policy NAME PATTERN JSON", "Set limits, TTLs or dead-lettering"},
    {"Clients", "list_connections", "Show who is connected"},
    {"", "list_consumers", "Show who consumes from which queue"},
    {"Access", "add_user USER", "Add a user, and ask for the password"},
    {"", "set_permissions USER ...", "Give the user access to a vhost"},
    {"", "add_vhost VHOST", "Add a virtual host"},
    {"Cluster", "top", "Watch the nodes, queues and trouble"},
    {"", "doctor", "Say what is wrong, and how to fix it"},
    {"", "cluster_status", "Show the nodes and their alarms"},
    {"", "backup FILE", "Save definitions and messages"},
};

void help_summary(struct buf *out, const char *program)
{
    buf_printf(out, "Usage: %s [OPTION...] COMMAND [ARGUMENT...]\n\n", program);
    for (size_t i = 0; i < sizeof(common_commands) / sizeof(common_commands[0]); i++) {
        buf_printf(out, "%-9s %-28s  %s\n", common_commands[i].task, common_commands[i].arguments,
                   common_commands[i].effect);
    }
    buf_printf(out,
               "\nOptions: --url https://USER@HOST:15671, -p VHOST, --formatter json, --dry-run\n"
               "Run 'warren --dev' to start a node for development.\n"
               "Run '%s COMMAND -h' for the details of one command.\n"
               "Run '%s help' for all commands and options.\n",
               program, program);
}

void help_names(struct buf *out)
{
    struct verb verbs[VERBS_MAX];
    for (size_t i = 0, count = public_verbs(verbs); i < count; i++) {
        buf_printf(out, "%s\n", verbs[i].op->name);
    }
}

void help_overview(struct buf *out, const char *program)
{
    struct verb verbs[VERBS_MAX];
    const size_t count = public_verbs(verbs);
    buf_printf(out, "Usage: %s [OPTION...] COMMAND [ARGUMENT...]\n", program);
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || verbs[i].title != verbs[i - 1].title) {
            buf_printf(out, "\n%s:\n", verbs[i].title);
        }
        put_entry(out, span_str(verbs[i].op->name), first_sentence(verbs[i].op->help), SUMMARY_COLUMN);
    }
    buf_printf(out, "\nOptions of every command:\n");
    put_common_options(out, false);
    buf_printf(out, "\nRun '%s help COMMAND' for the arguments and options of one command.\n", program);
}

static void put_synopsis(struct buf *out, const struct mgmt_op *op)
{
    buf_printf(out, "%s%s%s%s", op->name, op->flags & MGMT_IN_VHOST ? " [-p VHOST]" : "",
               op->usage ? " " : "", op->usage ? op->usage : "");
}

void help_usage_line(struct buf *out, const char *program, const struct mgmt_op *op)
{
    buf_printf(out, "Usage: %s ", program);
    put_synopsis(out, op);
    buf_u8(out, '\n');
}

static void put_paragraph(struct buf *out, const char *lead, const char *text)
{
    buf_printf(out, "\n%s", lead);
    put_wrapped(out, span_str(text ? text : ""), strlen(lead), 0);
}

static void put_details(struct buf *out, const struct mgmt_op *op)
{
    put_paragraph(out, "", op->help);
    if (!(op->flags & MGMT_OVER_URL)) {
        put_paragraph(out, "", "It is not available over --url.");
    }
    if (op->listing && op->usage && strstr(op->usage, "COLUMN")) {
        put_paragraph(out, "Columns: ", op->listing->columns);
        put_paragraph(out, "Default columns: ", op->listing->defaults ? op->listing->defaults : "all");
    }
}

void help_verb(struct buf *out, const char *program, const struct mgmt_op *op)
{
    help_usage_line(out, program, op);
    put_details(out, op);
    if (op->listing) {
        buf_printf(out, "\nOptions of every listing:\n");
        put_common_options(out, true);
    }
    if (!(op->flags & MGMT_IN_CLI)) {
        buf_printf(out, "\nThe default timeout is %u seconds.", mgmt_op_timeout_s(op));
    }
    buf_printf(out, "\nRun '%s help' for the options that every command takes.\n", program);
}

void help_reference(struct buf *out)
{
    buf_printf(out, "### Options of every command\n\n```\n");
    put_common_options(out, false);
    buf_printf(out, "```\n\n### Options of every listing\n\n```\n");
    put_common_options(out, true);
    buf_printf(out, "```\n");
    struct verb verbs[VERBS_MAX];
    const size_t count = public_verbs(verbs);
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || verbs[i].title != verbs[i - 1].title) {
            buf_printf(out, "\n### %s\n", verbs[i].title);
        }
        buf_printf(out, "\n#### `");
        put_synopsis(out, verbs[i].op);
        buf_printf(out, "`\n");
        put_details(out, verbs[i].op);
    }
}
