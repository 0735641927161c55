// SPDX-License-Identifier: Apache-2.0
// Management requests: warrenctl's command line, and the JSON that a node takes from its socket or a peer.
// links: all
#include "node/mgmt/listing.h"
#include "node/mgmt/over_url.h"
#include "node/mgmt/parse.h"
#include "node/tools/ctl/arguments.h"
#include "node/tools/ctl/completion_shell.h"
#include "node/tools/ctl/suggestion.h"
#include "tests/fuzz/fuzz_main.h"

enum { WORDS_MAX = 64 };

// Does what a node does with a request before it runs the operation.
static void check_request(json_t *request)
{
    struct buf text = {0};
    const struct mgmt_op *op = mgmt_parse_shape(request, &text)
                                   ? mgmt_op_find(json_string_value(json_object_get(request, "verb")))
                                   : NULL;
    if (op && mgmt_parse_usage(op, request, &text)) {
        mgmt_banner_render(op, request, "node@host", &text);
        json_t *columns = op->listing ? mgmt_parse_columns(op, request) : NULL;
        assert(!op->listing || json_array_size(columns) > 0);
        for (size_t i = 0; i < json_array_size(columns); i++) {
            assert(mgmt_has_word(op->listing->columns, json_string_value(json_array_get(columns, i))));
        }
        json_decref(columns);
    }
    buf_deinit(&text);
}

static void check_body_over_url(struct span body)
{
    json_t *request = over_url_decode(body), *refusal = request ? over_url_refuse(request) : NULL;
    if (request && !refusal) {
        assert(!json_object_get(request, "caller"));
        assert(mgmt_op_find(json_string_value(json_object_get(request, "verb")))->flags & MGMT_OVER_URL);
    }
    json_decref(refusal);
    json_decref(request);
}

// Completion itself may ask a node, so only its reading of a line and its quoting run here.
static void check_shell_lines(char *const *words, int count)
{
    static const char *const SHELLS[] = {NULL, "bash", "zsh", "fish"};
    json_t *args = json_array();
    for (int i = 0; i < count; i++) {
        json_array_append_new(args, json_string_nocheck(words[i]));
    }
    for (size_t i = 0; i < sizeof(SHELLS) / sizeof(SHELLS[0]); i++) {
        struct shell_line line;
        struct buf out = {0};
        const bool is_known = shell_line_init(&line, SHELLS[i], args);
        assert(is_known);
        shell_line_offer(&out, &line, span_str("a 'b' \"c\" $(d)"));
        buf_deinit(&out);
        shell_line_deinit(&line);
    }
    json_decref(args);
}

// The words are separated by NUL bytes.
static void check_command_line(const uint8_t *data, size_t size)
{
    struct buf line = {0}, text = {0};
    buf_bytes(&line, data, size);
    buf_u8(&line, '\0');
    char *words[WORDS_MAX] = {"warrenctl"};
    int count = 1;
    for (size_t at = 0; at < line.len && count < WORDS_MAX; at += strlen(words[count++]) + 1) {
        words[count] = (char *)line.ptr + at;
    }
    struct command c;
    if (command_parse(&c, count, words, &text)) {
        check_request(c.request);
    } else {
        assert(text.len > 0);
    }
    if (c.verb && !c.op && strlen(c.verb) < 100) {
        suggestion_for(c.verb);
    }
    check_shell_lines(words + 1, count - 1);
    command_deinit(&c);
    buf_deinit(&line);
    buf_deinit(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size > 0 && data[0] == '{') {
        json_t *request = json_loadb((const char *)data, size, JSON_ALLOW_NUL, NULL);
        check_request(request);
        json_decref(request);
        check_body_over_url(span_of(data, size));
    } else {
        check_command_line(data, size);
    }
    return 0;
}

#ifndef FUZZ_ENGINE
static void fuzz_valid(struct buf *to, struct rng *rng)
{
    static const char *const words[] = {
        "",       "name", "name,messages", "-p", "--timeout=1.5", "--formatter", "csv", "--", "--sort",
        "--page", "2",    "--global",      "-q", "--as",          "\xff",        "all"};
    const struct mgmt_subject *subject;
    while (!(subject = mgmt_subject_at(rng_below(rng, 64)))) {
    }
    const char *verb = subject->ops[rng_below(rng, subject->count)].name;
    const bool is_json = rng_below(rng, 2);
    buf_printf(to, is_json ? "{\"verb\":\"%s\",\"options\":{\"timeout\":\"3\"},\"args\":[\"x\"" : "%s", verb);
    for (uint64_t n = rng_below(rng, 5); n > 0; n--) {
        const char *word = words[rng_below(rng, sizeof(words) / sizeof(words[0]))];
        buf_printf(to, "%c%s%s%s", is_json ? ',' : '\0', is_json ? "\"" : "", word, is_json ? "\"" : "");
    }
    buf_printf(to, "%s", is_json ? "]}" : "");
}
#endif
