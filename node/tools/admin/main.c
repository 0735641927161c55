// SPDX-License-Identifier: Apache-2.0
// warren-admin, the rabbitmqadmin of the container image. Like that tool, it exits with 1 for any failure.
#include "node/base/escape.h"
#include "node/tools/admin/admin_http.h"
#include "node/tools/admin/admin_payload.h"
#include "node/tools/text/text_table.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void put_help(struct buf *out)
{
    buf_printf(out, "Usage: rabbitmqadmin [OPTION...] COMMAND\n\nOptions:\n"
                    "  -H, --host HOST   -P, --port PORT   --path-prefix PATH   -V, --vhost VHOST\n"
                    "  -u, --username USER   -p, --password PASSWORD\n"
                    "  -s, --ssl   --ssl-ca-cert-file FILE   --ssl-cert-file FILE   --ssl-key-file FILE\n"
                    "  -c, --config FILE   -N, --node SECTION   -f, --format FORMAT   -q, --quiet\n"
                    "  The formats are table, tsv, raw_json and pretty_json.\n"
                    "\nCommands:\n");
    admin_commands_describe(out);
}

// ---- Listings ----

static json_t *cell_of(json_t *value)
{
    char *json = json_is_string(value) ? NULL : json_dumps(value, JSON_ENCODE_ANY | JSON_REAL_PRECISION(15));
    struct buf text = {0};
    if (json_is_string(value)) {
        escape_text(&text, span_of(json_string_value(value), json_string_length(value)));
    } else if (json_is_boolean(value)) {
        buf_printf(&text, "%s", json_is_true(value) ? "True" : "False");
    } else if (json) {
        escape_text(&text, span_str(json));
    }
    json_t *cell = json_stringn_nocheck(text.len > 0 ? (const char *)text.ptr : "", text.len);
    buf_deinit(&text);
    free(json);
    return cell;
}

// Gives rows of strings, of which the first has the names of the columns.
static json_t *rows_of(const struct admin_options *o, const char *usual_columns, json_t *objects)
{
    json_t *columns = json_array(), *rows = json_pack("[o]", columns);
    const bool has_named = strcmp(admin_word(o, 0), "list") == 0 && admin_word(o, 2);
    for (size_t i = 2; has_named && admin_word(o, i); i++) {
        json_array_append_new(columns, json_string(admin_word(o, i)));
    }
    for (struct span name; !has_named && (name = admin_next_name(&usual_columns)).len > 0;) {
        json_array_append_new(columns, json_stringn((const char *)name.ptr, name.len));
    }
    for (size_t i = 0; i < json_array_size(objects); i++) {
        json_t *row = json_array();
        for (size_t k = 0; k < json_array_size(columns); k++) {
            const char *column = json_string_value(json_array_get(columns, k));
            json_array_append_new(row, cell_of(json_object_get(json_array_get(objects, i), column)));
        }
        json_array_append_new(rows, row);
    }
    return rows;
}

static const char *cell_at(json_t *rows, size_t row, size_t column)
{
    return json_string_value(json_array_get(json_array_get(rows, row), column));
}

static void put_table(struct buf *out, json_t *rows)
{
    struct text_table table = {.columns_count = json_array_size(json_array_get(rows, 0)),
                               .frame = TEXT_FRAME_ASCII};
    for (size_t i = 0; i < json_array_size(rows); i++) {
        for (size_t k = 0; k < table.columns_count; k++) {
            text_table_add(&table, span_str(cell_at(rows, i, k)));
        }
    }
    text_table_put(&table, out, true);
}

static void put_tsv(struct buf *out, json_t *rows, bool has_header)
{
    const size_t count = json_array_size(json_array_get(rows, 0));
    for (size_t i = has_header ? 0 : 1; i < json_array_size(rows); i++) {
        for (size_t k = 0; k < count; k++) {
            buf_printf(out, "%s%c", cell_at(rows, i, k), k + 1 < count ? '\t' : '\n');
        }
    }
}

static bool put_listing(const struct admin_options *o, const char *columns, struct span answer,
                        struct buf *out, struct buf *why)
{
    const char *format = admin_option(o, "format", "table");
    json_t *objects = json_loadb((const char *)answer.ptr, answer.len, JSON_ALLOW_NUL, NULL);
    json_t *rows = rows_of(o, columns, objects);
    if (!json_is_array(objects)) {
        buf_printf(why, "the answer is not a JSON list");
    } else if (strcmp(format, "raw_json") == 0) {
        buf_span_bytes(out, answer);
        buf_u8(out, '\n');
        escape_json_controls(out);
    } else if (strcmp(format, "pretty_json") == 0) {
        char *text = json_dumps(objects, JSON_INDENT(2) | JSON_SORT_KEYS);
        buf_printf(out, "%s\n", text);
        free(text);
        escape_json_controls(out);
    } else if (strcmp(format, "tsv") == 0) {
        put_tsv(out, rows, !admin_flag(o, "quiet"));
    } else if (json_array_size(objects) > 0) {
        put_table(out, rows);
    } else if (!admin_flag(o, "quiet")) {
        buf_printf(out, "No items\n");
    }
    json_decref(rows);
    json_decref(objects);
    return why->len == 0;
}

// ---- Running ----

// Definitions hold password hashes, so only its owner may read a new file.
static bool write_file(const char *path, struct span content, struct buf *why)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    FILE *file = fd >= 0 ? fdopen(fd, "w") : NULL;
    const bool is_written = file && fwrite(content.ptr, 1, content.len, file) == content.len;
    if (!file || fclose(file) != 0 || !is_written) {
        buf_printf(why, "cannot write %s: %s", path, strerror(errno));
        return false;
    }
    return true;
}

static bool check_format(const struct admin_options *o, const struct admin_command *c, struct buf *why)
{
    if (!c->columns && strcmp(c->verb, "get") != 0) {
        return true;
    }
    const char *formats = "table tsv raw_json pretty_json";
    for (struct span name; (name = admin_next_name(&formats)).len > 0;) {
        if (span_equal(name, span_str(admin_option(o, "format", "table")))) {
            return true;
        }
    }
    buf_printf(why, "the formats are table, tsv, raw_json and pretty_json");
    return false;
}

static bool report(const struct admin_options *o, const struct admin_request *r, struct span answer,
                   struct buf *out, struct buf *why)
{
    const struct admin_command *c = r->command;
    if (strcmp(c->verb, "get") == 0) {
        return admin_payload_save(r, answer, why) &&
               put_listing(o, admin_message_columns(r), answer, out, why);
    }
    if (strcmp(c->verb, "publish") == 0) {
        buf_printf(out, "%s", admin_flag(o, "quiet") ? "" : admin_publish_report(answer));
        return true;
    }
    if (c->columns) {
        return put_listing(o, c->columns, answer, out, why);
    }
    if (strcmp(c->verb, "export") == 0 && !write_file(admin_word(o, 1), answer, why)) {
        return false;
    }
    if (!admin_flag(o, "quiet")) {
        buf_printf(out, c->kind ? "%s %sd\n" : "%s %sed\n", c->kind ? c->kind : "definitions", c->verb);
    }
    return true;
}

static bool run(const struct admin_options *o, struct buf *out, struct buf *why)
{
    if (admin_flag(o, "help") || !admin_word(o, 0) || strcmp(admin_word(o, 0), "help") == 0) {
        put_help(out);
        return true;
    }
    struct admin_request request;
    struct buf answer = {0};
    const bool is_done = admin_request_init(&request, o, why) && check_format(o, request.command, why) &&
                         admin_payload_prepare(&request, why) && admin_http_send(o, &request, &answer, why) &&
                         report(o, &request, buf_span(&answer), out, why);
    admin_request_deinit(&request);
    buf_deinit(&answer);
    return is_done;
}

int main(int argc, char **argv)
{
    struct admin_options options;
    struct buf out = {0}, why = {0};
    bool is_done = admin_options_read(&options, argc, argv, &why) && run(&options, &out, &why);
    if (!is_done) {
        buf_printf(&out, "Error: ");
        escape_text(&out, buf_span(&why));
        buf_u8(&out, '\n');
    }
    FILE *to = is_done ? stdout : stderr;
    if (out.len > 0 && (fwrite(out.ptr, 1, out.len, to) != out.len || fflush(to) != 0)) {
        is_done = false;
    }
    buf_deinit(&out);
    buf_deinit(&why);
    admin_options_deinit(&options);
    return is_done ? EXIT_SUCCESS : EXIT_FAILURE;
}
