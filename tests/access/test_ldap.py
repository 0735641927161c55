"""The LDAP back end against OpenLDAP's server."""
import itertools
import re
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pika
import pytest

import sandbox
from certificates import Identity
from doctor import await_finding
from http_api import Api
from ldap_server import BASE, GROUPS, PEOPLE, READER, LdapServer, dn_of, group, person, unit
from lone_node import Node
from tenants import connect, refusal
from waiting import wait_until
from warren import Cluster

pytestmark = pytest.mark.long
CHAIN = "auth_backends.1 = internal\nauth_backends.2 = rabbit_auth_backend_ldap\n"
ALICE = dn_of("alice")
ODD_NAMES = ["a,b+c", "a*", "(x)", "dom\\user", "Zoë 名", '#1=<2>;"', "${vhost}", ".*", "\\E.*"]
TEAMS = f"ou=teams,{GROUPS}"
ENTRIES = [
    person("alice", uid="al", mail=["a@example.com", "alice@example.com"], description="^match-.*-mine$"),
    person("bob", uid="twin"),
    person("carol", uid="twin"),
    *map(person, ODD_NAMES),
    unit(TEAMS),
    group("staff", ALICE, *map(dn_of, ODD_NAMES), owner=dn_of("bob")),
    group("others", dn_of("bob")),
    group("inner", ALICE, f"cn=outer,{GROUPS}", parent=TEAMS),
    group("middle", f"CN=Inner,{TEAMS}"),
    group("outer", f"cn=middle,{GROUPS}"),
    group("above-staff", f"cn=staff,{GROUPS}"),
    *(group(f"wide-{n}", ALICE) for n in range(70)),
    group("above-wide", f"cn=wide-69,{GROUPS}"),
]


def account(key):
    return f"auth_ldap.{key}.user_dn = {READER}\nauth_ldap.{key}.password = reader-secret\n"


def in_group(name, *more, form="in_group"):
    return "{" + ", ".join([form, f'"cn={name},{GROUPS}"', *more]) + "}"


def nested(name, *more):
    return in_group(name, *more, form="in_group_nested")


def logs_in(nodes, user, password="secret", vhost="/"):
    try:
        connect(nodes, "n1", vhost, user, password).close()
    except pika.exceptions.AMQPConnectionError:
        return False
    return True


def declares(connection, queue):
    try:
        connection.channel().queue_declare(queue, exclusive=True)
    except pika.exceptions.ChannelClosedByBroker as refused:
        assert refused.reply_code == 403
        return False
    return True


def state(nodes):
    return next(row for row in Api(nodes).get("auth/backends") if row["name"] == "ldap")


@pytest.fixture(scope="module")
def server():
    with LdapServer(ENTRIES) as running:
        yield running


YES, NO, MISSING = "{constant, true}", "{constant, false}", in_group("missing")
MAIL = '{attribute, "${user_dn}", "mail"}'
# The name of a queue, the query for it, and whether alice may declare it.
QUERIES = [
    ("true", YES, True),
    ("false", NO, False),
    ("exists", f'{{exists, "{TEAMS}"}}', True),
    ("exists-not", f'{{exists, "ou=${{name}},{BASE}"}}', False),
    ("not-exists", f"{{'not', {{exists, \"ou=${{name}},{BASE}\"}}}}", True),
    ("group", in_group("staff"), True),
    ("other-group", in_group("others"), False),
    ("not-other-group", f"{{'not', {in_group('others')}}}", True),
    ("owner", in_group("staff", '"owner"'), False),
    ("missing-group", MISSING, False),
    ("not-missing-group", f"{{'not', {MISSING}}}", False),
    ("indirect", in_group("outer"), False),
    ("nested", nested("outer"), True),
    ("nested-direct", nested("staff"), True),
    ("nested-case", '{in_group_nested, "CN=OUTER, OU=Groups, DC=Example, DC=com", "member", subtree}', True),
    ("nested-cycle", nested("others"), False),
    ("nested-wide", nested("above-wide"), True),
    ("nested-level", nested("above-staff", '"member"', "single_level"), True),
    ("nested-deeper", nested("outer", '"member"', "single_level"), False),
    ("not-nested-missing", f"{{'not', {nested('missing')}}}", False),
    ("and", f"{{'and', [{YES}, {in_group('staff')}]}}", True),
    ("and-false", f"{{'and', [{YES}, {NO}]}}", False),
    ("and-missing", f"{{'and', [{MISSING}, {YES}]}}", False),
    ("or", f"{{'or', [{NO}, {MISSING}, {in_group('staff')}]}}", True),
    ("or-empty", "{'or', []}", False),
    ("for", f"{{for, [{{resource, exchange, {NO}}}, {{permission, configure, {YES}}}]}}", True),
    ("not-for", f"{{'not', {{for, [{{permission, read, {NO}}}]}}}}", False),
    ("equals", '{equals, "${username}@${vhost} ${resource}", {string, "alice@/" "\\squeue"}}', True),
    ("equals-any", f'{{equals, {MAIL}, "${{username}}@example.com"}}', True),
    ("equals-none", f'{{equals, "example.com", {MAIL}}}', False),
    ("equals-absent", '{equals, {attribute, "${user_dn}", "title"}, ""}', False),
    ("match", f'{{match, {MAIL}, "^${{username}}@\\\\w+"}}', True),
    ("match-not", '{match, "${name}", "^${username}"}', False),
    ("match-is-mine", '{match, "${name}", {attribute, "${user_dn}", "description"}}', True),
]


@pytest.fixture(scope="module")
def nodes(server):
    cases = "".join(f'  {{name, <<"{name}">>, {query}}},  % it\'s a comment\n' for name, query, _ in QUERIES)
    conf = f"""
auth_ldap.log = network_unsafe
auth_ldap.group_lookup_base = {GROUPS}
auth_ldap.queries.tags = [{{management, {in_group("staff")}}}, {{'a b', {YES}}}, {{administrator, {MISSING}}}]
auth_ldap.queries.vhost_access = '''{{'or', [{{equals, "${{vhost}}", "/"}}, {in_group("${vhost}")}]}}'''
auth_ldap.queries.resource_access = '''
{{for, [
{cases}
  {{resource, exchange, {YES}}},
  {{resource, queue, {{'and', [{{match, "${{name}}", "^${{username}}-\\\\Q${{username}}\\\\E$"}},
                             {nested("above-staff")}]}}}}
]}}.
'''  # The end.
auth_ldap.queries.topic_access = '''{{match, "${{routing_key}}",
  "^${{variable_map.username}}\\\\.${{permission}}$"}}'''
"""
    with Cluster(1, CHAIN + server.conf() + conf) as running:
        yield running


@pytest.mark.parametrize("name, is_allowed", [(name, is_allowed) for name, _, is_allowed in QUERIES])
def test_each_form_of_query(nodes, name, is_allowed):
    with connect(nodes, "n1", "/", "alice", "secret") as connection:
        assert declares(connection, name) == is_allowed
    assert state(nodes)["state"] == "running"


def test_only_the_right_password_logs_in(nodes, server):
    attempts = [("alice", "secret"), ("alice", "wrong"), ("alice", ""), ("nobody", "secret"), ("", "secret")]
    assert [logs_in(nodes, *attempt) for attempt in attempts] == [True, False, False, False, False]
    assert Api(nodes, login="alice:").request("GET", "whoami").status == 401
    assert state(nodes)["state"] == "running"
    log = nodes.do("logs", "n1").stdout
    assert f"LDAP: bind as '{ALICE}': Invalid credentials" in log and "secret" not in log


def test_tags_vhosts_and_topics_have_queries_of_their_own(nodes):
    assert sorted(Api(nodes, login="alice:secret").get("whoami")["tags"]) == ["a b", "management"]
    assert Api(nodes, login="bob:secret").request("GET", "whoami").status == 401
    for vhost in ("staff", "others", "inner,ou=teams"):
        nodes.ctl("n1", "add_vhost", vhost)
        assert logs_in(nodes, "alice", vhost=vhost) == (vhost == "staff")
        nodes.ctl("n1", "delete_vhost", vhost)
    with connect(nodes, "n1", "/", "alice", "secret") as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("amq.topic", "alice.write", b"")
        assert refusal(lambda: channel.basic_publish("amq.topic", "bob.write", b""))[0] == 403


@pytest.mark.parametrize("name", ODD_NAMES)
def test_a_name_is_text_in_a_dn_a_filter_and_a_regular_expression(nodes, name):
    with connect(nodes, "n1", "/", name, "secret") as connection:
        assert declares(connection, f"{name}-{name}")
        assert not declares(connection, "aa-aa") and not declares(connection, f"{name}-aa")


def test_users_who_share_connections_keep_their_own_rights(nodes):
    def works(number):
        user = ("alice", "bob")[number % 2]
        return logs_in(nodes, user, vhost="others") == (user == "bob") and not logs_in(nodes, user, "wrong")

    nodes.ctl("n1", "add_vhost", "others")
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(works, range(16)))


LOOKUP = f"auth_ldap.dn_lookup_attribute = uid\nauth_ldap.dn_lookup_base = {PEOPLE}\n"
LOOKUP += "auth_ldap.user_dn_pattern = ${username}\n"
STAFF_ONLY = f"auth_ldap.queries.vhost_access = {in_group('staff')}\n"


@pytest.mark.parametrize(
    "conf, accepted, refused",
    [
        (LOOKUP + account("dn_lookup_bind"), "al", ["alice", "a*", "al)(cn=alice", "twin"]),
        (LOOKUP + "auth_ldap.dn_lookup_bind = anon\n" + account("other_bind"), "al", ["*", "twin"]),
        (
            LOOKUP
            + "auth_ldap.user_dn_pattern = ${ad_user}@${ad_domain}\nauth_ldap.dn_lookup_attribute = mail\n"
            f"auth_ldap.user_bind_pattern = cn=${{ad_user}},{PEOPLE}\n",
            "example.com\\alice",
            ["alice", "example.com\\bob", "example.org\\alice"],
        ),
        ("auth_ldap.user_dn_pattern = ${username}\n", ALICE, ["alice", dn_of("bob")]),
        (f"auth_ldap.user_dn_pattern = cn=${{username}},{BASE}\n", None, ["alice,ou=people"]),
        ("auth_ldap.other_bind = anon\n", None, ["alice"]),  # Only users may read groups.
    ],
    ids=["account", "anonymous", "after_the_bind", "whole_dn", "comma", "anonymous_queries"],
)
def test_the_ways_to_find_a_dn(server, conf, accepted, refused):
    with Cluster(1, CHAIN + server.conf() + STAFF_ONLY + conf) as node:
        assert not accepted or (logs_in(node, accepted) and not logs_in(node, accepted, "wrong"))
        with ThreadPoolExecutor() as pool:
            assert not any(pool.map(lambda name: logs_in(node, name), refused))
        assert state(node)["state"] == "running"
        assert "reader-secret" not in node.ctl("n1", "environment").stdout


def test_a_wrong_password_of_the_account_is_an_error_of_the_back_end(server):
    conf = account("other_bind") + "auth_ldap.other_bind.password = old\n"
    with Cluster(1, CHAIN + server.conf() + STAFF_ONLY + conf) as node:
        assert not logs_in(node, "alice")
        assert f"bind as '{READER}': Invalid credentials" in state(node)["last_error"]
        await_finding(node, "auth_backend")


def test_ldap_gives_the_permissions_of_a_stored_user_or_of_a_certificate(server, box):
    authority = Identity(box.directory, "authority")
    port = box.spare_port()
    conf = (
        "auth_backends.1.authn = internal\nauth_backends.1.authz = ldap\nauth_backends.2 = ldap\n"
        f"listeners.ssl.1 = 127.0.0.1:{port}\nssl_options.verify = verify_peer\n"
        "ssl_cert_login_from = common_name\nauth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = EXTERNAL\n"
        + authority.issue("node").options("ssl_options")
        + server.conf()
        + STAFF_ONLY
    )

    def connect_as(name):
        tls = pika.SSLOptions(authority.client_context(authority.issue(name)), "localhost")
        return node.connect(port=port, credentials=pika.credentials.ExternalCredentials(), ssl_options=tls)

    with Node(box, conf + account("other_bind")).start() as node:
        for name in ("alice", "bob"):
            node.ctl("add_user", name, "stored")
        node.connect(user="alice", password="stored").close()
        connect_as("alice").close()
        for attempt in (lambda: node.connect(user="bob", password="stored"), lambda: connect_as("bob")):
            pytest.raises(pika.exceptions.AMQPConnectionError, attempt)
        assert node.stop() == 0
    with Node(box, conf).start() as node:
        pytest.raises(pika.exceptions.AMQPConnectionError, connect_as, "alice")
        node.await_log("a login without a password needs auth_ldap.other_bind")


def test_a_restart_of_the_server_fails_no_login_and_its_changes_apply():
    conf = f"auth_ldap.queries.resource_access = {in_group('staff')}\n"
    with LdapServer(ENTRIES) as server, Cluster(1, CHAIN + server.conf() + conf) as node:
        with connect(node, "n1", "/", "alice", "secret") as connection:
            assert declares(connection, "before")
            server.stop()
            server.load([person("alice", "new"), group("staff", ALICE)])
            server.start()
            assert logs_in(node, "alice", "new")
            assert not declares(connection, "after")  # Its queries run with the old password.
        assert state(node)["state"] == "running"
        server.stop()
        assert not logs_in(node, "alice", "new")
        assert "Connection refused" in state(node)["last_error"]
        server.start()
        assert logs_in(node, "alice", "new") and state(node)["state"] == "running"


def test_the_next_server_is_asked_if_one_is_down_or_hangs():
    with LdapServer(ENTRIES, host="127.0.0.2") as first, LdapServer(ENTRIES, port=first.port) as second:
        conf = "auth_ldap.servers.1 = 127.0.0.2\nauth_ldap.servers.2 = 127.0.0.1\n"
        with Cluster(1, CHAIN + second.conf() + conf) as node:
            assert logs_in(node, "alice") and ALICE not in second.log()
            with first.frozen():
                assert logs_in(node, "alice") and ALICE in second.log()
            second.stop()
            assert logs_in(node, "bob") and dn_of("bob") in first.log()


def ldap_threads(node):
    tasks = Path(f"/proc/{node.process.pid}/task").iterdir()
    return sum(thread_name(task) == "auth-ldap\n" for task in tasks)


def thread_name(task):
    try:
        return (task / "comm").read_text()
    except OSError:
        return ""


def test_a_user_may_be_in_more_groups_than_the_server_gives_in_one_answer():
    many = [group(f"many-{n}", ALICE) for n in range(511)]
    above = [group(f"above-{n}", f"cn=many-{n},{GROUPS}") for n in (0, 510)]
    query = f"{{'and', [{nested('above-0')}, {nested('above-510')}, {{'not', {nested('others')}}}]}}"
    conf = f"auth_ldap.group_lookup_base = {GROUPS}\nauth_ldap.queries.vhost_access = '''{query}'''\n"
    with LdapServer(ENTRIES + many + above) as server, Cluster(1, CHAIN + server.conf() + conf) as node:
        assert logs_in(node, "alice") and not logs_in(node, "bob")
        assert "err=4 " in server.log()  # The size limit was exceeded.


def test_the_slow_requests_of_one_user_leave_connections_for_others(box):
    held, release = [], threading.Event()

    def relay(client, server_port):
        with client, socket.create_connection(("127.0.0.1", server_port)) as directory:
            while request := client.recv(65536):
                if b"cn=alice" in request.lower():
                    held.append(request)
                    release.wait()
                directory.sendall(request)
                client.sendall(directory.recv(65536))

    def accept(listener, server_port):
        with suppress(OSError):
            while True:
                threading.Thread(target=relay, args=(listener.accept()[0], server_port), daemon=True).start()

    with LdapServer(ENTRIES) as server, socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, args=(listener, server.port), daemon=True).start()
        conf = f"auth_ldap.port = {listener.getsockname()[1]}\nauth_ldap.connection_pool_size = 8\n"
        conf += "auth_ldap.timeout = 600000\nhandshake_timeout = 600000\n"
        with Node(box, CHAIN + server.conf() + conf).start() as node, ThreadPoolExecutor(12) as pool:
            try:
                # Equal logins would share one request, so each spells the name differently.
                names = ["".join(letters) for letters in itertools.product("aA", "lL", "iI", "cC", "e")][:12]
                slow = [pool.submit(node.connect, user=name, password="secret") for name in names]
                wait_until(lambda: len(held) >= 2, "requests to be held")
                node.connect(user="bob", password="secret", stack_timeout=30).close()
                assert len(held) == 2
            finally:
                release.set()
            for attempt in slow:
                attempt.result().close()


def test_a_server_that_hangs_holds_few_threads_and_only_its_own_users(box):
    conf = "auth_ldap.timeout = 2000\nauth_ldap.connection_pool_size = 3\nauth_ldap.idle_timeout = 200\n"
    with LdapServer(ENTRIES) as server, Node(box, CHAIN + server.conf() + conf).start() as node:
        assert ldap_threads(node) == 0

        def is_refused(name):
            return pytest.raises(pika.exceptions.AMQPConnectionError, node.connect, user=name, password="x")

        with server.frozen(), ThreadPoolExecutor(12) as pool:
            attempts = [pool.submit(is_refused, f"user{n}") for n in range(12)]
            wait_until(lambda: ldap_threads(node) == 3, "three threads")
            node.connect().close()
            assert ldap_threads(node) <= 3 and all(attempt.result() for attempt in attempts)
        node.await_log("the server did not answer in time")
        wait_until(lambda: ldap_threads(node) == 0, "idle threads to end")
        node.connect(user="alice", password="secret").close()
        with server.frozen(), ThreadPoolExecutor(1) as pool:
            wait_until(lambda: ldap_threads(node) == 0, "the thread to end")
            pool.submit(is_refused, "alice")
            wait_until(lambda: ldap_threads(node) == 1, "a request to be under way")
            assert node.stop() == 0


@contextmanager
def server_that_answers(answer):
    def serve():
        while True:
            try:
                with listener.accept()[0] as client:
                    client.recv(4096)
                    client.sendall(answer)
            except ConnectionError:
                pass
            except OSError:
                return

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"HTTP/1.1 400 Bad Request\r\n\r\n",
        b"\x30\x84\x7f\xff\xff\xff\x02\x01\x01",
        b"\x30\x0c\x02\x01\x01\x61",
    ],
    ids=["nothing", "http", "huge", "cut"],
)
def test_an_answer_that_is_not_ldap_denies(answer):
    with server_that_answers(answer) as port:
        with Cluster(1, f"{CHAIN}auth_ldap.servers.1 = 127.0.0.1\nauth_ldap.port = {port}\n") as node:
            assert not logs_in(node, "alice")
            assert f"127.0.0.1 port {port}: " in state(node)["last_error"]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A server that takes passwords only over TLS, and only from clients with a certificate."""
    authority = Identity(tmp_path_factory.mktemp("ldap"), "authority")
    identity = authority.issue("ldap", hosts=("ldap.example.com", "127.0.0.1"))
    with LdapServer(ENTRIES, identity, "security simple_bind=128\nTLSVerifyClient demand") as running:
        yield running, authority


@pytest.mark.parametrize("mode", ["use_ssl", "use_starttls"])
@pytest.mark.parametrize(
    "options, error",
    [
        ("cacertfile = CA", None),
        ("sni = ldap.example.com", None),  # The system's authorities, which the variable names.
        ("sni = other.example.com", "for another host name"),
        ("cacertfile = STRANGER", "certificate"),
        ("cacertfile = STRANGER\nauth_ldap.ssl_options.verify = verify_none", None),
    ],
    ids=["trusted", "system", "other_host", "other_authority", "unverified"],
)
def test_tls(secured, mode, options, error):
    server, authority = secured
    client = authority.issue("client", password="key-secret")
    options = options.replace("STRANGER", Identity(authority.directory, "stranger").cert)
    lines = [f"certfile = {client.cert}", f"keyfile = {client.key}", "password = key-secret"]
    lines.append(re.sub("= CA$", f"= {authority.cert}", options))
    conf = server.conf() + STAFF_ONLY + "".join(f"auth_ldap.ssl_options.{line}\n" for line in lines)
    conf += (
        f"auth_ldap.{mode} = true\nauth_ldap.port = {server.tls_port if mode == 'use_ssl' else server.port}\n"
    )
    with Cluster(
        1, CHAIN + conf, env={ssl.get_default_verify_paths().openssl_cafile_env: authority.cert}
    ) as node:
        assert logs_in(node, "alice") == (error is None)
        assert error is None or error in state(node)["last_error"]


def test_no_password_is_sent_if_the_server_does_not_offer_starttls():
    with LdapServer(ENTRIES) as server:
        with Cluster(1, CHAIN + server.conf() + "auth_ldap.use_starttls = true\n") as node:
            assert not logs_in(node, "alice")
            assert "does not offer StartTLS" in state(node)["last_error"] and "BIND dn" not in server.log()


def checked(box, conf):
    return Node(box, f"{CHAIN}auth_ldap.servers.1 = 127.0.0.1\n{conf}\n")


@pytest.mark.parametrize(
    "line, message",
    [
        ("queries.vhost_access = '''\n{'or', [\n  {constant true}]}\n'''", "line 2, column 13, at `true}]}`"),
        ("queries.vhost_access = '''\n{constant, true}\n", "must end with '''"),
        (
            "queries.vhost_access = {'not', {constant, true}",
            "column 1, at `{'not', {constant, true}`: the closing",
        ),
        ('queries.vhost_access = {exists, "ou=${name}"}', "has no variable ${name}"),
        ('queries.vhost_access = {in_groups, "cn=a"}', "expected a query"),
        ('queries.vhost_access = {in_group_nested, "cn=a"}', "needs auth_ldap.group_lookup_base"),
        ('queries.vhost_access = {in_group, "cn=a", "a)(b"}', "the name of an attribute"),
        ('queries.resource_access = {match, "${name}", "("}', "no regular expression"),
        (
            "queries.resource_access = {for, [{permission, reed, {constant, true}}]}",
            "configure, write or read",
        ),
        ("queries.tags = {constant, true}", "expected a list"),
        ("queries.tags = " + "[" * 100, "nested too deeply"),
        ("user_dn_pattern = cn=admin", "needs ${username}"),
        ("dn_lookup_attribute = uid", "needs auth_ldap.dn_lookup_base"),
        ("other_bind.user_dn = cn=a", "needs auth_ldap.other_bind.password"),
        ("servers.2 = ldaps://host", "not a host name"),
        ("use_ssl = true\nauth_ldap.use_starttls = true", "cannot be combined"),
    ],
    ids=lambda value: value[:24],
)
def test_a_mistake_stops_the_start_and_names_its_place(box, line, message):
    done = checked(box, f"auth_ldap.{line}").run("--check-config")
    assert done.returncode != 0 and message in done.stderr and "warren.conf, line" in done.stderr


@pytest.mark.parametrize("name", ["advanced.config", "rabbitmq.config"])
def test_a_file_of_erlang_terms_makes_ldap_the_only_back_end(box, name):
    entries = [person("alice"), person("bob"), group("staff", ALICE)]
    with LdapServer(entries) as server, Node(box) as node:
        Path(node.directory, name).write_text(f"""
            [{{rabbit, [{{auth_backends, [rabbit_auth_backend_ldap]}}]}},
             {{rabbitmq_auth_backend_ldap, [
               {{servers, ["127.0.0.1"]}}, {{port, {server.port}}},
               {{user_dn_pattern, "{dn_of('NAME').replace('NAME', '${username}')}"}},
               {{other_bind, {{"{READER}", "reader-secret"}}}},
               {{vhost_access_query, {{'or', [  % Staff only
                                      {in_group("staff")}]}}}}]}}].""")
        node.start().connect(user="alice", password="secret").close()
        for user, password in (("bob", "secret"), ("guest", "guest")):
            with pytest.raises(pika.exceptions.AMQPConnectionError):
                node.connect(user=user, password=password)
        shown = node.ctl("environment").stdout
        assert f"{name}, line 6 (rabbitmq_auth_backend_ldap.other_bind)" in shown
        assert "reader-secret" not in shown + node.log() + node.run("--check-config").stdout


def test_the_samples_of_the_manual_are_valid(box):
    samples = re.findall(r"```ini\n(.*?)```", Path(sandbox.TOP, "docs/reference/ldap.md").read_text(), re.S)
    done = checked(box, "".join(samples)).run("--check-config")
    assert len(samples) > 1 and done.returncode == 0, done.stderr
    assert checked(box, done.stdout).run("--check-config").returncode == 0  # It reads what it prints.
