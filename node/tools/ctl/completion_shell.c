// SPDX-License-Identifier: Apache-2.0
// Any client can choose the name of a queue, and an administrator's shell must not run it. No script here
// evaluates a name or the typed line. zsh and fish quote what they insert. bash inserts a completion as it
// is and splits words at characters such as ':' and '@', so its line is parsed and quoted here.
#include "node/tools/ctl/completion_shell.h"
#include "node/mgmt/parse.h"
#include <ctype.h>

// ---- The scripts ----

// A caller that is not readline may set only COMP_WORDS.
static const char bash_function[] =
    "_warrenctl() {\n"
    "    local program=$1 line=${COMP_LINE:0:COMP_POINT} answer\n"
    "    [[ $line ]] || line=${COMP_WORDS[*]:0:COMP_CWORD+1}\n"
    "    [[ $program != '~/'* ]] || program=$HOME/${program:2}\n"
    "    mapfile -t answer < <(\"$program\" autocomplete --shell bash -- \"$COMP_WORDBREAKS\" \"$line\" "
    "2>/dev/null)\n"
    "    COMPREPLY=(\"${answer[@]:1}\")\n"
    "    [[ ${answer[0]-} != files ]] || compopt -o default 2>/dev/null\n"
    "    return 0\n"
    "}\n";

static const char zsh_function[] =
    "_warrenctl() {\n"
    "    local program=${(Q)words[1]}\n"
    "    local -a answer\n"
    "    [[ $program != '~/'* ]] || program=$HOME/${program:2}\n"
    "    answer=(${(f)\"$($program autocomplete --shell zsh -- \"${(@Q)words[2,CURRENT-1]}\" \"$PREFIX\" "
    "2>/dev/null)\"})\n"
    "    if [[ $answer[1] == files ]]; then\n"
    "        _files\n"
    "    else\n"
    "        compadd -- \"${(@)answer[2,-1]}\"\n"
    "    fi\n"
    "}\n";

static const char fish_function[] =
    "function __warrenctl\n"
    "    set -l words (commandline -opc)\n"
    "    set -l typed (commandline -ct)\n"
    "    set -l program (string replace -r '^~/' \"$HOME/\" -- $words[1])\n"
    "    command -q $program; or return\n"
    "    set -l answer ($program autocomplete --shell fish -- $words[2..-1] \"$typed\" 2>/dev/null)\n"
    "    if test \"$answer[1]\" = files\n"
    "        __fish_complete_path \"$typed\"\n"
    "    else\n"
    "        string join \\n -- $answer[2..-1]\n"
    "    end\n"
    "end\n";

bool completion_shell_script(struct buf *out, const char *shell, const char *program)
{
    if (strcmp(shell, "bash") == 0) {
        buf_printf(out, "%scomplete -F _warrenctl %s\n", bash_function, program);
    } else if (strcmp(shell, "zsh") == 0) {
        // compinit finds the file by its first line, and runs it at the first completion.
        buf_printf(out,
                   "#compdef %s\n%scompdef _warrenctl %s\n"
                   "[[ $zsh_eval_context[-1] != loadautofunc ]] || _warrenctl \"$@\"\n",
                   program, zsh_function, program);
    } else if (strcmp(shell, "fish") == 0) {
        buf_printf(out, "%scomplete -c %s -f -a '(__warrenctl)'\n", fish_function, program);
    }
    return mgmt_has_word("bash zsh fish", shell);
}

// ---- Reading the line ----

// Whether no shell gives the byte a meaning inside a word.
static bool is_plain(uint8_t byte)
{
    return byte >= 0x80 || isalnum(byte) || (byte != '\0' && strchr("_-./:@+,=", byte));
}

static size_t plain_len(struct span text)
{
    size_t len = 0;
    while (len < text.len && is_plain(text.ptr[len])) {
        len++;
    }
    return len;
}

static void end_word(struct shell_line *line)
{
    json_array_append_new(
        line->words,
        json_stringn_nocheck(line->typed.len > 0 ? (char *)line->typed.ptr : "", line->typed.len));
    line->typed.len = 0;
}

// Readline replaces what follows an open quote, or else what follows the last unquoted one of `breaks`.
static void read_bash_line(struct shell_line *line, const char *breaks, const char *text)
{
    const char *p = text, *after_break = text, *after_quote = text;
    bool is_in_word = false;
    for (; *p != '\0'; p++) {
        if (*p == '\\' && line->quote != '\'') {
            if (p[1] == '\0') {
                break;  // Readline leaves half an escape if that is all that two completions share.
            }
            if (line->quote == '"' && !strchr("\"\\$`", p[1])) {
                buf_u8(&line->typed, '\\');
            }
            buf_u8(&line->typed, (uint8_t)*++p);
        } else if (*p == line->quote) {
            line->quote = 0;
        } else if (line->quote != '\'' && (*p == '`' || (*p == '$' && p[1] != '\0' && strchr("'({", p[1])))) {
            line->is_unsupported = true;
        } else if (line->quote) {
            buf_u8(&line->typed, (uint8_t)*p);
        } else if (*p == '\'' || *p == '"') {
            line->quote = *p;
            after_quote = p + 1;
        } else if (isspace((unsigned char)*p)) {
            if (is_in_word) {
                end_word(line);
            }
            is_in_word = false;
            after_break = p + 1;
            continue;
        } else {
            buf_u8(&line->typed, (uint8_t)*p);
            if (strchr(breaks, *p)) {
                after_break = *p == '@' || *p == '$' ? p : p + 1;  // bash keeps these two in the word.
            }
        }
        is_in_word = true;
    }
    const char *start = line->quote ? after_quote : after_break;
    line->replaced = span_of(start, (size_t)(p - start));
    json_array_remove(line->words, 0);  // The program.
}

static const char *arg_at(json_t *args, size_t i)
{
    const char *text = json_string_value(json_array_get(args, i));
    return text ? text : "";
}

static void read_words(struct shell_line *line, json_t *args)
{
    for (size_t i = 0; i + 1 < json_array_size(args); i++) {
        json_array_append(line->words, json_array_get(args, i));
    }
    const char *last = arg_at(args, json_array_size(line->words));
    struct span typed = span_str(last);
    if (line->shell != SHELL_UNKNOWN) {  // The shell matches the rest by its own rules of quoting.
        typed = span_str(last + strspn(last, "'\""));
        typed.len = plain_len(typed);
        line->quote = last[0] == '\'' || last[0] == '"' ? last[0] : '\0';
    }
    buf_span_bytes(&line->typed, typed);
}

bool shell_line_init(struct shell_line *line, const char *shell, json_t *args)
{
    if (shell && !mgmt_has_word("bash zsh fish", shell)) {
        return false;
    }
    *line = (struct shell_line){.words = json_array()};
    if (!shell) {
        read_words(line, args);
    } else if (strcmp(shell, "bash") == 0) {
        line->shell = SHELL_BASH;
        read_bash_line(line, arg_at(args, 0), arg_at(args, 1));
    } else {
        line->shell = strcmp(shell, "zsh") == 0 ? SHELL_ZSH : SHELL_FISH;
        read_words(line, args);
    }
    buf_u8(&line->typed, '\0');
    line->typed.len--;
    return true;
}

void shell_line_deinit(struct shell_line *line)
{
    json_decref(line->words);
    buf_deinit(&line->typed);
}

// ---- Writing a completion ----

static void put_bash_byte(struct buf *out, char quote, uint8_t byte)
{
    if (quote == '\'' && byte == '\'') {
        buf_printf(out, "'\\''");
        return;
    }
    if (quote == '"' && byte == '!') {  // Within double quotes, the backslash before it would stay.
        buf_printf(out, "\"\\!\"");
        return;
    }
    const bool needs_backslash = quote == '"' ? strchr("\"\\$`", byte) != NULL : !quote && !is_plain(byte);
    if (needs_backslash) {
        buf_u8(out, '\\');
    }
    buf_u8(out, byte);
}

// What was typed stays as it is, and the rest of the word follows in the quoting that is open.
static void put_bash_word(struct buf *out, const struct shell_line *line, struct span word)
{
    struct buf text = {0};
    buf_span_bytes(&text, line->replaced);
    for (size_t i = line->typed.len; i < word.len; i++) {
        put_bash_byte(&text, line->quote, word.ptr[i]);
    }
    if (line->quote) {
        buf_u8(&text, (uint8_t)line->quote);
    }
    if (line->quote && text.ptr[0] == (uint8_t)line->quote) {  // Readline takes it for the typed quote.
        buf_u8(out, (uint8_t)line->quote);
    }
    buf_span_bytes(out, buf_span(&text));
    buf_deinit(&text);
}

static bool stays_text(const struct shell_line *line, struct span word)
{
    if (line->shell == SHELL_UNKNOWN) {
        return plain_len(word) == word.len;
    }
    if (line->shell == SHELL_FISH) {  // It does not escape a tilde, which then stands for a home directory.
        return line->quote || !span_starts_with(word, "~");
    }
    return !line->is_unsupported;
}

void shell_line_offer(struct buf *out, const struct shell_line *line, struct span word)
{
    if (!span_starts_with(word, (const char *)line->typed.ptr) || !stays_text(line, word)) {
        return;
    }
    if (line->shell == SHELL_BASH) {
        put_bash_word(out, line, word);
    } else {
        buf_span_bytes(out, word);
    }
    buf_u8(out, '\n');
}
