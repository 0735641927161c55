"""Where the keys for tokens come from: files, discovery and downloads. Also the settings, and chains."""
import contextlib
import json
import re
import socket
import time

import pika
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from pika.exceptions import ChannelClosedByBroker

from amqp_raw import Broker
from certificates import Identity
from doctor import await_finding, await_no_problems
from http_api import Api
from identity_provider import DISCOVERY, Provider
from lone_node import Node, round_trip
from raw_client import CAPABILITIES
from tokens import Key, rsa_key
from waiting import wait_until
from warren import Cluster

BASE = "auth_backends.1 = oauth2\nauth_oauth2.resource_server_id = rabbitmq\n"
PAUSE_S = 2  # Between two downloads.


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Identity(tmp_path_factory.mktemp("certificates"), "authority")


@pytest.fixture
def provider(authority):
    with Provider(authority.issue("provider", hosts=["127.0.0.1"])) as running:
        yield running


def trusting(authority, provider, prefix="auth_oauth2"):
    return f"{prefix}.issuer = {provider.issuer}\n{prefix}.https.cacertfile = {authority.cert}\n"


@contextlib.contextmanager
def running(box, conf):
    with Node(box, conf) as node:
        yield node.start()
        assert node.stop() == 0 and "eyJ" not in node.log()


def begin_login(port, token, user="x"):
    client = Broker(port, "").connect()
    client.is_quiet = True
    client.push(b"AMQP\0\0\x09\x01")
    client.recv()
    client.send(
        0,
        "connection.start-ok",
        client_properties={"capabilities": CAPABILITIES},
        mechanism="PLAIN",
        response=f"\0{user}\0{token}".encode(),
        locale="en_US",
    )
    return client


def is_admitted(client):
    answer = client.recv()
    client.drop()
    return bool(answer) and answer.name == "connection.tune"


def logs_in(node, token, user="x"):
    return is_admitted(begin_login(node.port, token, user))


def login(node, token):
    return Broker(node.port, "").connect().login(response=f"\0x\0{token}".encode())


def await_login(node, token):
    """On a slow machine, a download may miss its deadline."""
    wait_until(lambda: logs_in(node, token), "a login", details=node.log)


# ---- downloads ----


def test_keys_are_discovered_and_rotated_with_few_downloads(box, authority, provider):
    with running(box, BASE + trusting(authority, provider)) as node:
        old, new = provider.keys[0], Key("second", "EdDSA")
        await_login(node, provider.token())
        downloads = len(provider.received("/keys"))
        with node.connect(password=provider.token(groups=["g" * 4500])) as connection:  # It has over 6 kB.
            round_trip(connection)
        assert len(provider.received("/keys")) == downloads

        started = time.monotonic()
        strangers = [begin_login(node.port, provider.token(Key(f"stranger-{i}"))) for i in range(30)]
        for client in strangers[20:]:
            client.drop()
        assert not any(is_admitted(client) for client in strangers[:20])
        provider.keys = [new]
        await_login(node, provider.token(new))
        assert len(provider.received("/keys")) - downloads <= 1 + (time.monotonic() - started) / PAUSE_S
        assert not logs_in(node, provider.token(old))
        node.await_log("there is no key 'first'")


@pytest.mark.parametrize("published", [[{"use": "enc"}], pytest.param([], marks=pytest.mark.long)],
                         ids=["encryption", "empty"])
def test_a_key_is_withdrawn_by_a_set_without_signing_keys(box, authority, provider, published):
    conf = BASE + trusting(authority, provider) + "warren.auth_oauth2.key_refresh_interval = 2\n"
    with running(box, conf) as node:
        await_login(node, provider.token())
        provider.overrides["/keys"] = lambda _: (200, {"keys": [Key("e").jwk(**more) for more in published]})
        node.await_log("'oauth2' has failed")
        assert not logs_in(node, provider.token())


def test_credentials_in_addresses_and_parameters_are_not_shown(box, authority, provider):
    conf = BASE + trusting(authority, provider)
    conf += (
        f"auth_oauth2.jwks_uri = {provider.origin}/keys?key=hush\n"
        f"auth_oauth2.oauth_providers.other.token_endpoint = {provider.origin}/token?key=hush\n"
        "auth_oauth2.discovery_endpoint_params.key = hush\n"
        "management.oauth_token_endpoint_params.key = hush\n"
        "management.oauth_authorization_endpoint_params.key = hush\n"
    )
    with running(box, conf) as node:
        environment = node.ctl("environment").stdout
        assert provider.issuer in environment and "jwks_uri" in environment
        assert "hush" not in environment + node.ctl("report").stdout + node.run("--check-config").stdout


def test_the_issuer_is_checked(box, authority, provider):
    provider.overrides[DISCOVERY] = lambda values: (
        200,
        {**provider.describe(values)[1], "issuer": "https://own"},
    )
    conf = BASE + trusting(authority, provider) + "auth_oauth2.token_issuers.1 = https://sts/tenant/\n"
    with running(box, conf) as node:
        for issuer in (provider.issuer, provider.issuer + "/", "https://own", "https://sts/tenant/"):
            await_login(node, provider.token(iss=issuer))
        for issuer in (None, provider.origin, provider.issuer + "2", [provider.issuer]):
            assert not logs_in(node, provider.token(iss=issuer))
        node.await_log(f"the token's iss '{provider.origin}' is not the issuer")


def test_a_provider_that_fails_is_reported_and_its_keys_keep_working(authority, provider):
    conf = (
        BASE
        + trusting(authority, provider)
        + "auth_backends.2 = internal\nwarren.auth_oauth2.key_refresh_interval = 2\n"
    )
    with Cluster(1, conf) as cluster:

        def accepts(token):
            return is_admitted(begin_login(cluster.port("n1"), token))

        def state():
            return next(row for row in Api(cluster).get("auth/backends") if row["name"] == "oauth2")

        old = provider.token()
        wait_until(lambda: accepts(old))
        provider.overrides["/keys"] = lambda _: (503, {})
        assert "/keys: HTTP status 503" in await_finding(cluster, "auth_backend")["problem"]
        assert accepts(old) and not accepts(provider.token(Key("unknown")))
        assert accepts(old) and state()["state"] == "failing"

        provider.keys = [Key("next")]
        provider.overrides.clear()
        await_no_problems(cluster)  # No login has asked for this download.
        assert "503" in state()["last_error"]
        assert accepts(provider.token()) and not accepts(old)


def test_downloads_go_through_the_configured_proxy(box, provider):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        conf = f"auth_oauth2.jwks_url = {provider.origin}/keys\n"
        conf += f"auth_oauth2.https.proxy = http://me:hush@127.0.0.1:{proxy.getsockname()[1]}\n"
        proxy.settimeout(60)
        with running(box, BASE + conf) as node, proxy.accept()[0] as client:
            assert client.makefile().readline().split()[:2] == ["CONNECT", provider.origin.split("/")[2]]
            proxy.close()  # Otherwise the node's second attempt would wait until its deadline.
            client.sendall(b"HTTP/1.1 403 Forbidden\r\n\r\n")
            node.await_log("'oauth2' has failed")
            assert provider.requests == [] and "hush" not in node.log() + node.ctl("environment").stdout


@pytest.mark.long
def test_a_provider_that_hangs_delays_nobody_else(box, authority, provider, tmp_path):
    static = Key("static")
    provider.may_answer.clear()
    with running(box, BASE + trusting(authority, provider) + static.setting(tmp_path)) as node:
        waiting = begin_login(node.port, provider.token())
        round_trip(node.connect(password=provider.token(static)))
        assert not is_admitted(waiting)
        node.await_log("timed out")
        begin_login(node.port, provider.token())  # The node stops while this one waits.


def test_what_a_provider_answers_is_checked(box, authority, provider):
    key, secret = provider.keys[0], Key("oct", "HS256", private="secret")
    other_host = Provider(authority.issue("elsewhere", hosts=["example.org"]))
    revoked = authority.issue("revoked", hosts=["127.0.0.1"])
    intermediate = authority.issue("intermediate", is_authority=True)
    chained = intermediate.issue("chained", hosts=["127.0.0.1"])
    with open(chained.cert, "a") as chain, open(intermediate.cert) as issuer:
        chain.write(issuer.read())
    answers = {
        "moved": ((302, f"{provider.origin}/keys"), "HTTP status 302"),
        "page": ((200, "<html>"), 'not JSON with a list of "keys"'),
        "large": ((200, {"keys": [key.jwk()], "more": "x" * (1 << 20)}), "larger than 1048576 bytes"),
        "secret": ((200, {"keys": [{"kty": "oct", "kid": "oct", "k": "c" * 48}]}), "must not be published"),
        "encryption": ((200, {"keys": [key.jwk(use="enc")]}), "not meant for signatures"),
        "mixed": (
            (200, {"keys": [7, {"kty": "new"}, rsa_key().jwk(kid="first"), key.jwk(alg="ES256")]}),
            None,
        ),
        "plain": ((200, {"jwks_uri": provider.origin.replace("https", "http")}), "that uses HTTPS"),
    }
    provider.overrides = {
        f"/{name}": lambda _, answer=answer: answer for name, (answer, _) in answers.items()
    }
    with other_host, Provider(revoked) as withdrawn, Provider(chained) as deep:
        deep.keys = provider.keys
        trust = f"https.cacertfile = {authority.cert}"
        cases = {
            name: ([f"jwks_uri = {provider.origin}/{name}?code=hush", trust], error)
            for name, (_, error) in answers.items()
        }
        cases["plain"] = (
            [
                f"issuer = {provider.origin}/",
                "discovery_endpoint_path = /plain",
                trust,
                "discovery_endpoint_params.appid = a&b",
            ],
            answers["plain"][1],
        )
        cases["deep"] = ([f"jwks_uri = {deep.origin}/keys", trust, "https.depth = 1"], None)
        cases["shallow"] = ([f"jwks_uri = {deep.origin}/keys", trust, "https.depth = 0"], "chain too long")
        cases["untrusted"] = ([f"jwks_uri = {provider.origin}/keys"], "SSL certificate problem")
        cases["unverified"] = ([f"jwks_uri = {provider.origin}/keys", "https.verify = verify_none"], None)
        cases["host"] = (
            [f"jwks_uri = {other_host.origin}/keys", trust, "https.hostname_verification = none"],
            "no alternative certificate subject name",
        )
        cases["revoked"] = (
            [f"jwks_uri = {withdrawn.origin}/keys", trust, f"https.crlfile = {authority.revoke(revoked)}"],
            "certificate revoked",
        )
        conf = "auth_backends.1 = oauth2\n" + "".join(
            f"auth_oauth2.resource_servers.{name}.oauth_provider_id = {name}\n"
            + "".join(f"auth_oauth2.oauth_providers.{name}.{line}\n" for line in lines)
            for name, (lines, _) in cases.items()
        )
        with running(box, conf) as node:
            left = set(cases)

            def all_are_as_expected():
                tokens = {name: (secret if name == "secret" else key).token(aud=name) for name in left}
                clients = {name: begin_login(node.port, token, name) for name, token in tokens.items()}
                for name, client in clients.items():
                    error, admitted = cases[name][1], is_admitted(client)
                    assert not (error and admitted), name
                    if admitted or error and re.search(f"user '{name}'.*{re.escape(error)}", node.log()):
                        left.remove(name)
                return not left

            wait_until(
                all_are_as_expected,
                "each provider's outcome",
                details=lambda: f"{left}\n{node.log()[-3000:]}",
            )
            assert {"appid": "a&b"} in provider.received("/plain") and "hush" not in node.log()
            assert "is not verified" in node.log()
            assert "--provider" in node.ctl("add_signing_key", "k", "--pem", key.pem(), check=False).stderr
            node.ctl("add_signing_key", key.kid, "--pem", key.pem(), "--provider", "page")
            assert logs_in(node, key.token(aud="page"))


# ---- key files and settings ----


def test_keys_are_read_in_every_usual_form(box, authority, tmp_path):
    key, signer = rsa_key(), authority.issue("signer")
    pem, form = serialization.Encoding.PEM, serialization.PrivateFormat
    head, *lines, foot = key.pem().splitlines()
    files = {
        "pkcs1": key.private.public_key().public_bytes(pem, serialization.PublicFormat.PKCS1),
        "private": key.private.private_bytes(pem, form.PKCS8, serialization.NoEncryption()),
        "traditional": key.private.private_bytes(pem, form.TraditionalOpenSSL, serialization.NoEncryption()),
        "windows": b"\xef\xbb\xbf" + key.pem().replace(b"\n", b"\r\n").rstrip(),
        "indented": b"The realm's key:\n\n  " + key.pem().replace(b"\n", b" \n\n  "),
        "one.line": b"\n".join([head, b"".join(lines), foot]),
        "jwk": b"\n" + json.dumps(key.jwk(), indent=2).encode(),
    }
    conf = BASE + f"auth_oauth2.signing_keys.certificate = {signer.cert}\n"
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
        conf += "auth_oauth2.signing_keys." + name.replace(".", "\\.") + f" = {tmp_path / name}\n"
    with running(box, conf) as node:
        assert [name for name in files if not logs_in(node, key.token(headers={"kid": name}))] == []
        assert logs_in(node, Key("certificate", private=signer.private).token())
        assert not logs_in(node, key.token(headers={"kid": None}))
        node.await_log("no kid, and default_key is not set")
        with open(f"/proc/{node.process.pid}/maps") as f:
            assert "libcurl" not in f.read()


def test_wrong_settings_stop_the_start_by_name(box, authority, tmp_path):
    def key_file(name, content):
        (tmp_path / name).write_bytes(content)
        return f"auth_oauth2.signing_keys.k = {tmp_path / name}"

    issuer, console = "auth_oauth2.issuer = https://127.0.0.1/\n", "management.oauth_enabled = true\n"
    cases = [
        (
            "auth_oauth2.jwks_uri = http://127.0.0.1/keys",
            "'auth_oauth2.jwks_uri' must be an address that starts",
        ),
        ("auth_oauth2.oauth_providers.p.issuer = https://me:pw@127.0.0.1", "providers.p.issuer' must be an"),
        ("auth_oauth2.algorithms.1 = none", "(expected RS256"),
        ("auth_oauth2.https.depth = -1", "from 0 to 255"),
        ("auth_oauth2.https.crl_check = peer", "https.crlfile"),
        ("auth_oauth2.isuer = x", "did you mean 'auth_oauth2.issuer'"),
        ("auth_oauth2.default_oauth_provider = p", "no keys under 'auth_oauth2.oauth_providers.p'"),
        ("auth_oauth2.scope_aliases.1.alias = a", "'auth_oauth2.scope_aliases.1.alias' is half of an alias"),
        (
            "auth_oauth2.resource_servers.a.id = b\nauth_oauth2.resource_servers.b.id = b",
            "two resource servers",
        ),
        ("auth_oauth2.signing_keys.k = /no/such/file", "cannot read /no/such/file"),
        (key_file("empty", b""), "expected a public key"),
        (key_file("cut", Key("k").pem()[:90]), "expected a public key"),
        (key_file("utf16", Key("k").pem().decode().encode("utf-16")), "save it as UTF-8"),
        (key_file("set", json.dumps({"keys": [Key("k").jwk()]}).encode()), "a set of keys"),
        (
            key_file("small", Key("k", private=rsa.generate_private_key(65537, 1024)).pem()),
            "8192 bits, not 1024",
        ),
        (
            key_file("curve", Key("k", private=ec.generate_private_key(ec.SECP256K1())).pem()),
            "type must be RSA, EC",
        ),
        (f"auth_oauth2.signing_keys.k = {authority.issue('locked', password='x').key}", "has a password"),
        (issuer + console + "management.oauth_response_type = token", "(expected code)"),
        (
            issuer + console + "management.oauth_provider_url = javascript:1",
            "'management.oauth_provider_url' must",
        ),
        (issuer + console + "management.oauth_resource_servers.x.label = X", "has the id 'x'"),
        (
            console + "management.oauth_client_id = a\nmanagement.oauth_client_secret = b\n"
            "management.oauth_provider_url = https://127.0.0.1",
            "needs 'issuer' or 'token_endpoint'",
        ),
    ]
    node = Node(box)
    for conf, error in [(BASE + lines, error) for lines, error in cases] + [
        ("auth_backends.1 = oauth2", "needs 'auth_oauth2.resource_server_id'")
    ]:
        node.configure(conf + "\n")
        done = node.run("--check-config")
        assert (
            done.returncode == 78 and error in done.stderr and "warren.conf, line" in done.stderr
        ), done.stderr


def test_settings_that_are_probably_mistakes_get_a_warning(box):
    node = Node(
        box,
        BASE
        + """
auth_oauth2.scope_prefix = ""
auth_oauth2.default_oauth_provider = used
auth_oauth2.oauth_providers.used.discovery_endpoint_path = p
auth_oauth2.oauth_providers.spare.issuer = https://127.0.0.1
auth_oauth2.https.peer_verification = verify_none
management.oauth_client_id = console
""",
    )
    done = node.run("--check-config")
    warnings = [
        "quotes are part of the value of 'auth_oauth2.scope_prefix'",
        "no token can be verified",
        "is not verified",
        "keys for discovery have no effect",
        "uses the provider of 'auth_oauth2.oauth_providers.spare.*'",
        "'management.oauth_enabled' is false",
    ]
    assert done.returncode == 0 and [text for text in warnings if text not in done.stderr] == []


def test_checks_can_be_turned_off_and_algorithms_restricted(box, tmp_path):
    key = Key("k")
    conf = (
        BASE + key.setting(tmp_path) + rsa_key().setting(tmp_path) + "auth_oauth2.algorithms.1 = ES256\n"
        "auth_oauth2.verify_aud = false\nauth_oauth2.require_exp = false\nwarren.auth_oauth2.clock_skew = 0\n"
        "auth_oauth2.token_issuers.1 = a\nauth_oauth2.verify_iss = false\n"
        "auth_oauth2.resource_servers.strict.verify_aud = true\n"
        "auth_oauth2.resource_servers.strict.require_exp = true\n"
    )
    with running(box, conf) as node:
        assert logs_in(node, key.token(aud=None, exp=None)) and logs_in(node, key.token(aud="other", iss="b"))
        assert logs_in(node, key.token(aud="strict"))
        refused = [
            key.token(aud="strict", exp=None),
            key.token(lasts_s=-1),
            key.token(nbf=time.time() + 59),
            rsa_key().token(),
            key.token(groups="g" * 8192),
        ]  # The last exceeds initial_frame_max.
        assert not any(logs_in(node, token) for token in refused)


def test_tokens_with_many_scopes_share_a_bound_on_memory(box, tmp_path):
    key = Key("k")
    conf = "initial_frame_max = 65536\nvm_memory_high_watermark.absolute = 512MiB\nwarren.workers = 1\n"
    large = key.token(scope=[f"rabbitmq.read:*/{i}" for i in range(2048)])
    with running(box, BASE + conf + key.setting(tmp_path)) as node:
        holders = []
        while logs_in(node, large) and len(holders) < 100:
            holders.append(begin_login(node.port, large))
            holders[-1].recv()
        assert 2 < len(holders) < 100 and logs_in(node, key.token())
        node.await_log("memory for long lists of permissions")
        for client in holders:
            client.drop()
        await_login(node, large)
        client = login(node, key.token())
        for _ in range(len(holders) + 2):  # Each renewal gives back what the token before it took.
            assert client.call(0, "connection.update-secret", new_secret=large, reason="").name.endswith(
                "-ok"
            )


# ---- chains ----


@pytest.mark.parametrize(
    "chain",
    ["auth_backends.1", "auth_backends.1 = cache\nauth_cache.cache_ttl = 3600000\nauth_cache.cached_backend"],
    ids=["split", "cached"],
)
def test_a_token_without_scopes_gets_the_permissions_of_another_back_end(box, tmp_path, chain):
    key = Key("k")
    conf = (
        f"{chain}.authn = rabbit_auth_backend_oauth2\n{chain.split()[-1]}.authz = internal\n"
        "auth_oauth2.resource_server_id = rabbitmq\n" + key.setting(tmp_path)
    )
    with running(box, conf) as node:
        assert not logs_in(
            node, key.token(), "guest"
        )  # There is no user alice, and the given name is ignored.
        node.ctl("add_user", "alice", "unused")
        node.ctl("set_permissions", "alice", ".*", ".*", ".*")
        with node.connect(user="", password=key.token(scope=None)) as connection:
            round_trip(connection)
        renewed = login(node, key.token(scope=None))
        for name, answer in [("alice", "connection.update-secret-ok"), ("guest", "connection.close")]:
            assert (
                renewed.call(0, "connection.update-secret", new_secret=key.token(sub=name), reason="").name
                == answer
            )
        token, clients = short_lived(node, key, scope=None)
        assert [client.recv().reply_code for client in clients] == [320, 320]
        assert not logs_in(node, token)


def test_a_split_step_gives_the_tags_of_the_token_and_of_the_stored_user(tmp_path):
    key = Key("k")
    conf = "auth_backends.1.authn = oauth2\nauth_backends.1.authz = internal\n"
    with Cluster(1, conf + "auth_oauth2.resource_server_id = rabbitmq\n" + key.setting(tmp_path)) as node:
        node.ctl("n1", "add_user", "alice", "unused")
        node.ctl("n1", "set_user_tags", "alice", "management")
        api = Api(node, login=f":{key.token(scope='rabbitmq.tag:monitoring')}")
        assert sorted(api.get("whoami")["tags"]) == ["management", "monitoring"]


def short_lived(node, key, **claims):
    """Gives a token and two connections with it. The lifetime grows until the machine is fast enough."""
    for lasts_s in (1.5 * 2**i for i in range(6)):
        token = key.token(lasts_s, **claims)
        with contextlib.suppress(AssertionError, AttributeError, OSError):
            return token, [login(node, token), login(node, token)]
    pytest.fail("no login has succeeded")


def test_a_token_expires_and_renews_behind_the_cache(box, tmp_path):
    key = Key("k")
    conf = (
        "auth_backends.1 = cache\nauth_cache.cached_backend = oauth2\nauth_cache.cache_ttl = 3600000\n"
        "auth_oauth2.resource_server_id = rabbitmq\n" + key.setting(tmp_path)
    )
    with running(box, conf) as node:
        limited = key.token(scope="rabbitmq.configure:*/{vhost}* rabbitmq.write:*/*")
        for _ in range(2):
            client = login(node, limited)
            assert client.call(1, "queue.declare", queue="/q", durable=True).name == "queue.declare-ok"
            client.publish("amq.topic", "key")
            assert client.recv().reply_code == 403
        renewal = client.call(0, "connection.update-secret", new_secret=key.token(lasts_s=-1), reason="")
        assert renewal.reply_code == 530

        token, clients = short_lived(node, key)
        assert [client.recv().reply_code for client in clients] == [320, 320]
        assert not logs_in(node, token)


def test_scopes_can_be_regular_expressions(box, tmp_path):
    key = Key("one", "ES256")
    names = ("q[0-9]+|other", "own-{team}", "x)|(.*", "(?i)upper", "{vhost}", "[")
    scopes = [rf"rabbitmq.configure:\x2F/{name}" for name in names] + ["rabbitmq.write:.*/amq.topic"]
    token = key.token(scope=" ".join(scopes), team="a.b", vhost="claimed")
    with (running(box, BASE + key.setting(tmp_path) + "auth_oauth2.scope_pattern_syntax = regex\n") as node,
          node.connect(password=token) as connection):
        for name in ("q12", "other", "own-a.b"):
            connection.channel().queue_declare(name, exclusive=True)
        for name in ("q12a", "another", "own-a-b", "x", "UPPER", "claimed"):
            with pytest.raises(ChannelClosedByBroker, match="403"):
                connection.channel().queue_declare(name, exclusive=True)
        channel = connection.channel()
        channel.confirm_delivery()
        with pytest.raises(ChannelClosedByBroker, match=r"403.*topic 'key'"):
            channel.basic_publish("amq.topic", "key", b"")


@pytest.mark.parametrize("word", ["regex", "regexpr"])
def test_a_regular_expression_can_name_the_vhost(box, tmp_path, word):
    key = Key("one", "ES256")
    token = key.token(scope="rabbitmq.configure:.*/{vhost}-[0-9]-{vhost}", vhost="claimed")
    with running(box, BASE + key.setting(tmp_path) + f"auth_oauth2.scope_pattern_syntax = {word}\n") as node:
        node.ctl("add_vhost", "a.b")
        login = pika.ConnectionParameters("127.0.0.1", node.port, "a.b", pika.PlainCredentials("", token))
        with pika.BlockingConnection(login) as connection:
            connection.channel().queue_declare("a.b-1-a.b", exclusive=True)
            for name in ("axb-1-a.b", "/-1-/", "claimed-1-claimed", "{vhost}-1-{vhost}"):
                with pytest.raises(ChannelClosedByBroker, match="403"):
                    connection.channel().queue_declare(name, exclusive=True)


def test_discovery_can_insist_on_the_configured_issuer(box, authority, provider):
    conf = BASE + trusting(authority, provider) + "auth_oauth2.discovery.verify_issuer = true\n"
    token = provider.token()
    with running(box, conf + "auth_oauth2.discovery.verify_https_endpoints = true\n") as node:
        assert logs_in(node, token)
    provider.issuer += "/other"
    with running(box, conf) as node:
        assert not logs_in(node, token)
        node.await_log("names another issuer")
