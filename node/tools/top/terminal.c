// SPDX-License-Identifier: Apache-2.0
// ncurses itself follows a resize, and restores the terminal while the program is suspended.
#include "node/tools/top/terminal.h"
#include "node/tools/ctl/interrupt.h"
#include "node/tools/top/view.h"
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define NCURSES_WIDECHAR 1
#define NCURSES_NOMACROS 1
#include <curses.h>

enum { ESCAPE_DELAY_MS = 50, DEFAULT_COLOUR = -1, CONTROL_L = 0x0C };

static const struct {
    attr_t attributes;
    short colour;
} styles[SCREEN_STYLES] = {
    [STYLE_PLAIN] = {A_NORMAL, DEFAULT_COLOUR}, [STYLE_FAINT] = {A_DIM, DEFAULT_COLOUR},
    [STYLE_HEADING] = {A_BOLD, DEFAULT_COLOUR}, [STYLE_BAR] = {A_REVERSE, DEFAULT_COLOUR},
    [STYLE_GOOD] = {A_NORMAL, COLOR_GREEN},     [STYLE_ACTIVE] = {A_BOLD, COLOR_CYAN},
    [STYLE_WARNING] = {A_BOLD, COLOR_YELLOW},   [STYLE_CRITICAL] = {A_BOLD, COLOR_RED},
};

static bool has_colour;  // Like ncurses' own state, it belongs to the process.

uint32_t terminal_output_width(void)
{
    struct winsize size;
    return ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) == 0 ? size.ws_col : 0;
}

// endwin is not safe in a handler, but the program ends anyway, and ncurses' own handlers do the same.
static void on_fatal_signal(int number)
{
    endwin();  // NOLINT(bugprone-signal-handler)
    raise(number);
}

static void catch_signals(void)
{
    static const int fatal[] = {SIGQUIT, SIGABRT, SIGSEGV, SIGBUS,  SIGFPE,
                                SIGILL,  SIGUSR1, SIGUSR2, SIGALRM, SIGXCPU};
    for (size_t i = 0; i < sizeof(fatal) / sizeof(fatal[0]); i++) {
        sigaction(fatal[i], &(struct sigaction){.sa_handler = on_fatal_signal, .sa_flags = SA_RESETHAND},
                  NULL);
    }
    interrupt_catch(INT32_MAX);
}

static void start_colours(void)
{
    const char *no_colour = getenv("NO_COLOR");
    has_colour = (!no_colour || no_colour[0] == '\0') && has_colors() && start_color() == OK &&
                 use_default_colors() == OK;
    for (int style = 1; has_colour && style < SCREEN_STYLES; style++) {
        init_pair((short)style, styles[style].colour, DEFAULT_COLOUR);
    }
}

bool terminal_open(void)
{
    const char *type = getenv("TERM");
    if (!isatty(STDIN_FILENO) || !isatty(STDOUT_FILENO) || !type || type[0] == '\0' ||
        strcmp(type, "dumb") == 0) {
        return false;
    }
    // Exported variables would fix the size for good.
    unsetenv("LINES");
    unsetenv("COLUMNS");
    // Servers and containers often lack the description of a new terminal, and all of those imitate xterm.
    if (!newterm(type, stdout, stdin) && !newterm("xterm", stdout, stdin)) {
        return false;
    }
    catch_signals();
    cbreak();
    noecho();
    keypad(stdscr, true);
    nodelay(stdscr, true);
    set_escdelay(ESCAPE_DELAY_MS);
    curs_set(0);
    start_colours();
    return true;
}

void terminal_close(void)
{
    endwin();
}

void terminal_size(uint32_t *width, uint32_t *height)
{
    *width = (uint32_t)getmaxx(stdscr);
    *height = (uint32_t)getmaxy(stdscr);
}

void terminal_draw(const struct screen *s)
{
    werase(stdscr);
    if (getmaxx(stdscr) < 2) {  // ncurses writes the last cell by way of the one before it.
        clearok(curscr, true);
        wrefresh(stdscr);
        return;
    }
    const struct screen_run *run;
    for (size_t i = 0; (run = screen_run_at(s, i)); i++) {
        const bool is_coloured = has_colour && styles[run->style].colour != DEFAULT_COLOUR;
        wattr_set(stdscr, styles[run->style].attributes, (short)(is_coloured ? run->style : 0), NULL);
        mvwaddnstr(stdscr, (int)run->line, (int)run->column, (const char *)s->text.ptr + run->at,
                   (int)run->len);
    }
    wrefresh(stdscr);
}

static uint32_t key_of_function(wint_t code)
{
    switch (code) {
    case KEY_UP:
        return TOP_KEY_UP;
    case KEY_DOWN:
        return TOP_KEY_DOWN;
    case KEY_PPAGE:
        return TOP_KEY_PAGE_UP;
    case KEY_NPAGE:
        return TOP_KEY_PAGE_DOWN;
    case KEY_HOME:
        return TOP_KEY_HOME;
    case KEY_ENTER:
        return TOP_KEY_ENTER;
    case KEY_BACKSPACE:
        return TOP_KEY_BACKSPACE;
    default:
        return 0;
    }
}

enum terminal_event terminal_wait(uint32_t timeout_ms, uint32_t *key)
{
    wint_t code;
    int kind = wget_wch(stdscr, &code);
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    if (kind == ERR) {
        poll(&input, 1, (int)timeout_ms);
        kind = wget_wch(stdscr, &code);
    }
    if (interrupt_is_pending() || (input.revents & (POLLHUP | POLLERR | POLLNVAL))) {
        return TERMINAL_ENDED;
    }
    if (kind == ERR) {
        return TERMINAL_IDLE;
    }
    if (kind == KEY_CODE_YES) {
        *key = key_of_function(code);
        return code == KEY_RESIZE ? TERMINAL_RESIZED : TERMINAL_KEY;
    }
    if (code == CONTROL_L) {
        clearok(curscr, true);
    }
    *key = code == '\b' ? TOP_KEY_BACKSPACE : code;
    return TERMINAL_KEY;
}
