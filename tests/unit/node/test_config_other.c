// SPDX-License-Identifier: Apache-2.0
// links: all
// RabbitMQ's other sources of settings: Erlang terms, Erlang's arguments and rabbitmq-env.conf.
#include "node/config/erlang_term.h"
#include "tests/unit/node/config_fixture.h"

static const char only_ldap[] = "% Logins\n[{rabbit,\n  [{auth_backends, [rabbit_auth_backend_ldap]}]}].\n";

// A value that starts with "DIR" is a path in the directory of the test.
static void set_variable(const char *name, const char *value)
{
    static char entry[512];
    static char *environment[] = {entry, NULL};
    const bool is_path = strncmp(value, "DIR", 3) == 0;
    snprintf(entry, sizeof(entry), "%s=%s%s", name, is_path ? directory : "", is_path ? value + 3 : value);
    sources.environment = environment;
}

static void warned(const char *text)
{
    ck_assert_msg(strstr((const char *)warnings.ptr, text) != NULL, "%s", (const char *)warnings.ptr);
}

// ---- terms ----

START_TEST(every_kind_of_literal_is_read)
{
    static const struct {
        const char *source;
        enum erlang_type type;
        const char *text;
    } cases[] = {
        {"a@b_1.", ERLANG_ATOM, "a@b_1"},
        {"'tlsv1.2'", ERLANG_ATOM, "tlsv1.2"},
        {"\"a%\" \"\\x{e9}\\n\"", ERLANG_STRING, "a%\xC3\xA9\n"},
        {"<<\"a\"/utf8, 98>>", ERLANG_STRING, "ab"},
        {"<<>>", ERLANG_STRING, ""},
        {"~\"a\"", ERLANG_STRING, "a"},
        {"\"\"\"\n  a\\\n   \"b\"\n  \"\"\"", ERLANG_STRING, "a\\\n \"b\""},
        {"-1_000.", ERLANG_INTEGER, "-1000"},
        {"16#fF", ERLANG_INTEGER, "255"},
        {"9223372036854775807", ERLANG_INTEGER, "9223372036854775807"},
        {"$%", ERLANG_INTEGER, "37"},
        {"-0.4e-1.", ERLANG_FLOAT, "-0.4e-1"},
        {"fun m:'F'/2", ERLANG_FUNCTION, "m:F/2"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct erlang_term t;
        struct erlang_error why;
        ck_assert_msg(erlang_parse(span_str(cases[i].source), &t, &why), "%s", cases[i].source);
        ck_assert_int_eq(t.type, cases[i].type);
        ck_assert_str_eq(t.text, cases[i].text);
        erlang_term_deinit(&t);
    }
}
END_TEST

static bool parses(const char *before, const char *repeated, size_t times, const char *closer,
                   const char *after)
{
    struct buf text = {0};
    buf_printf(&text, "%s", before);
    for (size_t i = 0; i < 2 * times; i++) {
        buf_span_bytes(&text, span_str(i < times ? repeated : closer));
    }
    buf_printf(&text, "%s", after);
    struct erlang_term t;
    struct erlang_error why;
    const bool is_valid = erlang_parse(buf_span(&text), &t, &why);
    erlang_term_deinit(&t);
    buf_deinit(&text);
    return is_valid;
}

START_TEST(size_and_nesting_have_limits)
{
    const size_t over = (size_t)_i;
    ck_assert(parses("", "[", ERLANG_DEPTH_MAX + over, "]", "") == !over);
    ck_assert(parses("[", "1,", ERLANG_TERMS_MAX - 2 + over, "", "1]") == !over);
    ck_assert(parses("a", " ", ERLANG_SOURCE_BYTES_MAX - 1 + over, "", "") == !over);
}
END_TEST

START_TEST(a_mistake_stops_the_start_with_its_line_and_shows_no_value)
{
    static const char *const cases[][2] = {
        {"[{rabbit,\n [{a, \"hush\"} {b, 1}]}].", "line 2: expected ',' or ']'"},
        {"\r\n\r[{rabbit, [{a, \"hush}]}].", "line 3: the closing quote is missing"},
        {"[{rabbit, [{a, 1},\n]}].", "line 2: expected '{'"},
        {"[{rabbit, [{a, #{b, hush}}]}].", "line 1: expected '=>'"},
        {"[{rabbit, [{a, 9223372036854775808}]}].", "line 1: expected a whole number"},
        {"[].\n[{rabbit, [{auth_backends, []}]}].", "line 2: expected the end"},
        {"{rabbit, []}.", "line 1: expected a list"},
        {"[\n\"another.config\"].", "line 2: expected {application, [settings]}"},
        {"[{rabbit, [\n\n{hush}]}].", "line 3: expected {key, value}"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        write_file("advanced.config", cases[i][0]);
        refused("", cases[i][1]);
        ck_assert_ptr_null(strstr((char *)error.ptr, "hush"));
    }
}
END_TEST

// ---- files ----

START_TEST(a_setting_that_bears_on_access_stops_the_start)
{
    static const char *const cases[][3] = {
        {"rabbit", "loopback_users", "[<<\"admin\">>]"},
        {"rabbit", "tcp_listeners", "[]"},
        {"rabbit", "tcp_listen_options", "[binary, {ip, {127, 0, 0, 1}}]"},
        {"rabbit", "ssl_options", "[{verify, verify_peer}]"},
        {"rabbit", "default_pass", "<<\"hush\">>"},
        {"rabbit", "anonymous_login_user", "none"},
        {"rabbitmq_auth_backend_oauth2", "scope_aliases", "#{<<\"a\">> => [<<\"b\">>]}"},
        {"rabbitmq_management", "load_definitions", "\"/d.json\""},
        {"rabbitmq_management", "listener", "[{port, 1}]"},
        {"rabbitmq_mqtt", "allow_anonymous", "false"},
        {"rabbitmq_prometheus", "authentication", "[{enabled, true}]"},
        {"rabbitmq_trust_store", "directory", "\"/t\""},
        {"kernel", "inet_dist_use_interface", "{127, 0, 0, 1}"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char text[200], message[200];
        const char *name = _i ? "rabbitmq.config" : "advanced.config";
        snprintf(text, sizeof(text), "[{ra, []},\n {%s, [\n{%s, %s}]}].\n", cases[i][0], cases[i][1],
                 cases[i][2]);
        snprintf(message, sizeof(message), "/%s, line 3: '%s.%s' bears on access", name, cases[i][0],
                 cases[i][1]);
        write_file(name, text);
        refused("", message);
        ck_assert_ptr_null(strstr((char *)error.ptr, "hush"));
    }
    sources.is_lenient = true;  // warrenctl must still find the node.
    accepted("");
}
END_TEST

START_TEST(other_settings_get_a_warning_each)
{
    write_file("advanced.config",
               "\xEF\xBB\xBF%% {rabbit, [{auth_backends, []}]}\r[{rabbit, [{consumer_timeout, "
               "undefined},\r{num_ssl_acceptors, 1}, {tcp_listen_options, [{backlog, 9}]}]}].");
    write_file("rabbitmq.config", "% Nothing\n");
    accepted("");
    warned("advanced.config, line 2: 'rabbit.consumer_timeout' has no effect");
    warned("advanced.config, line 3: 'rabbit.num_ssl_acceptors' has no effect");
    warned("'rabbit.tcp_listen_options' has no effect");
}
END_TEST

START_TEST(files_are_found_wherever_rabbitmq_looks)
{
    static const char *const cases[][3] = {
        {"RABBITMQ_ADVANCED_CONFIG_FILE", "DIR/etc/a", "etc/a"},
        {"ADVANCED_CONFIG_FILE", "DIR/etc/a", "etc/a"},
        {"RABBITMQ_CONFIG_FILE", "DIR/etc/old", "etc/old.config"},
        {"RABBITMQ_CONFIG_FILE", "DIR/etc/old.config", "etc/old.config"},
        {"RABBITMQ_CONFIG_FILE", "DIR/etc/main", "etc/main.config"},
        {"RABBITMQ_CONFIG_FILE", "DIR/etc/main", "etc/advanced.config"},
        {"RABBITMQ_CONFIG_FILE", "DIR/etc/main", "advanced.config"},
        {"SYS_PREFIX", "DIR", "etc/rabbitmq/advanced.config"},
        {"SYS_PREFIX", "DIR", "etc/rabbitmq/rabbitmq.config"},
    };
    ck_assert_int_eq(mkdir(path_of("etc"), 0700), 0);
    ck_assert_int_eq(mkdir(path_of("etc/rabbitmq"), 0700), 0);
    write_file("etc/main.conf", "");
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        set_variable(cases[i][0], cases[i][1]);
        write_file(cases[i][2], "[].");
        ck_assert_msg(load_files() == RC_OK, "%s", (char *)error.ptr);
        write_file(cases[i][2], only_ldap);
        ck_assert_msg(load_files() == RC_INVALID, "%s", cases[i][2]);
        ck_assert_ptr_nonnull(strstr((char *)error.ptr, path_of(cases[i][2])));
        ck_assert_ptr_nonnull(strstr((char *)error.ptr, "line 3: 'rabbit.auth_backends'"));
        ck_assert_int_eq(remove(path_of(cases[i][2])), 0);
    }
    // With a file of its own, Warren can run beside a RabbitMQ on the same host.
    write_file("etc/rabbitmq/advanced.config", only_ldap);
    accepted("");
}
END_TEST

START_TEST(a_file_that_cannot_be_read_stops_the_start)
{
    static const char *const names[] = {"advanced.config", "rabbitmq.config", "rabbitmq-env.conf"};
    ck_assert_int_eq(symlink("/nonexistent", path_of(names[_i])), 0);
    refused("", "cannot open the configuration file");
}
END_TEST

// ---- arguments and rabbitmq-env.conf ----

START_TEST(erlangs_arguments_are_judged_like_the_files)
{
    static const char *const cases[][2] = {
        {"+S 2 -rabbit auth_backends [ldap]", "_ERL_ARGS: 'rabbit.auth_backends' bears"},
        {"-rabbit log [{a, \"] b\"}, c] loopback_users []", "'rabbit.loopback_users' bears"},
        {"\"-rabbit log [ -rabbitmq_mqtt allow_anonymous false\"", "'rabbitmq_mqtt.allow_anonymous' bears"},
        {"-proto_dist inet_tls", "'-proto_dist' bears"},
        {"-setcookie hush", "'-setcookie' bears"},
        {"-config /nonexistent/a", "cannot open the configuration file /nonexistent/a.config"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        set_variable(i % 2 ? "RABBITMQ_SERVER_START_ARGS" : "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
                     cases[i][0]);
        refused("", cases[i][1]);
        ck_assert_ptr_null(strstr((char *)error.ptr, "hush"));
    }
    set_variable("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "+sbwt none -rabbit cluster_name tls heartbeat -1");
    accepted("");
    warned("'+sbwt' has no effect");
    warned("'rabbit.heartbeat' has no effect");
}
END_TEST

START_TEST(a_restriction_in_the_shell_file_stops_the_start)
{
    static const char *const cases[][2] = {
        {"# a\r\nNODE_IP_ADDRESS=127.0.0.1\r\n", "line 2: NODE_IP_ADDRESS bears on access"},
        {"A=1; export RABBITMQ_DEFAULT_PASS='hush'", "line 1: RABBITMQ_DEFAULT_PASS bears on access"},
        {"CONFIG_FILE=/elsewhere/rabbitmq", "CONFIG_FILE bears on access"},
        {"A=-rabbit\nSERVER_ERL_ARGS=\"+A 1 \\\n ${A} auth_backends []\"",
         "line 2: 'rabbit.auth_backends' bears"},
        {"A=`cat a`\nSERVER_START_ARGS=$A", "line 2: SERVER_START_ARGS bears on access"},
        {"ADVANCED_CONFIG_FILE=$HERE/ldap", "/ldap, line 3: 'rabbit.auth_backends' bears"},
        {"A='\n'\n. /etc/more", "line 3: expected NAME=value"},
        {"if true; then NODE_PORT=1; fi", "line 1: expected NAME=value"},
        {"A=\"hush\n", "line 1: the closing quote is missing"},
    };
    set_variable("HERE", "DIR");
    write_file("ldap", only_ldap);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        write_file("rabbitmq-env.conf", cases[i][0]);
        refused("", cases[i][1]);
        ck_assert_ptr_null(strstr((char *)error.ptr, "hush"));
    }
    set_variable("RABBITMQ_CONF_ENV_FILE", "DIR/other");
    write_file("other", "NODE_PORT=1");
    refused("", "/other, line 1: NODE_PORT bears on access");
}
END_TEST

START_TEST(other_lines_of_the_shell_file_get_a_warning)
{
    set_variable("RABBITMQ_NODE_PORT", "5999");
    write_file("rabbitmq-env.conf",
               "NODENAME=rabbit@$(hostname -s) # NODE_PORT=1\nexport NODENAME\nNODE_PORT=1\n");
    accepted("");
    warned("rabbitmq-env.conf, line 1: NODENAME has no effect");
    warned("line 3: NODE_PORT has no effect, because the environment has RABBITMQ_NODE_PORT");
}
END_TEST

int main(void)
{
    TCase *tests = tcase_create("other sources");
    tcase_set_timeout(tests, 60);
    tcase_add_checked_fixture(tests, config_setup, config_teardown);
    tcase_add_test(tests, every_kind_of_literal_is_read);
    tcase_add_loop_test(tests, size_and_nesting_have_limits, 0, 2);
    tcase_add_test(tests, a_mistake_stops_the_start_with_its_line_and_shows_no_value);
    tcase_add_loop_test(tests, a_setting_that_bears_on_access_stops_the_start, 0, 2);
    tcase_add_test(tests, other_settings_get_a_warning_each);
    tcase_add_test(tests, files_are_found_wherever_rabbitmq_looks);
    tcase_add_loop_test(tests, a_file_that_cannot_be_read_stops_the_start, 0, 3);
    tcase_add_test(tests, erlangs_arguments_are_judged_like_the_files);
    tcase_add_test(tests, a_restriction_in_the_shell_file_stops_the_start);
    tcase_add_test(tests, other_lines_of_the_shell_file_get_a_warning);
    return suite_run("other sources", tests);
}
