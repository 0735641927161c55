"""What each shipped deployment gives away to another host, and to another account on its own host.

Every deployment runs in network namespaces of the test, and gets one queue with one message. The table lists
all that a stranger finds there. Its entries are trials, images that are used as RabbitMQ's is, and metrics.
"""
import base64
import contextlib
import http.client
import json
import re
import shlex
import signal
import socket
import ssl
import subprocess
from pathlib import Path
from typing import Callable, NamedTuple

import pika
import pytest
import yaml

import netns
from containers import Container, Image, Mount
from deployed_pods import COOKIE, Chart, Manifests, Operator
from dev_node import Account
from guides import blocks
from package_hosts import INIT, TLS, Host, hosts_folder
from waiting import wait_until
from warren import CONNECTION_LIMITS, Cluster, build, top
from wire_capture import capture

QUEUE, BODY = "queue-to-hide", "body-to-hide"
HOME, ADDRESS = f"{netns.PREFIX}n1", "10.77.0.1"  # Of the first node.
AS_STRANGER = "setpriv --reuid=65534 --regid=65534 --clear-groups"

LOGIN, LOCAL_LOGIN = "a login from another host", "a login from another account"
NAMES, LOCAL_NAMES = "queue names for another host", "queue names for another account"
PLAIN_CLIENTS, PLAIN_PEERS = "a client port without TLS", "messages in plain text between the nodes"
FILES = "the secret, a message or the command socket for another account"


class Site(NamedTuple):
    """Each function runs a line of shell on the first node's host, and returns its output."""
    operator: Callable
    stranger: Callable
    folders: str  # With the configuration and the data.
    secret: str = COOKIE


def here(script):
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True).stdout


# ---- The deployments ----

def site_of_host(host, secret=COOKIE):
    host.await_node()
    return Site(lambda line: host.shell(line).stdout,
                lambda line: host.shell(f"{AS_STRANGER} {line}; true").stdout, "/etc/warren /var/lib/warren",
                secret)


def three_hosts(scratch):
    return [Host(scratch / f"host{i}", f"host{i}", i) for i in (1, 2, 3)]


def init_and_join(stack, scratch, options=""):
    first, *others = hosts = three_hosts(scratch)
    for host in hosts:
        host.write("etc/warren/warren.conf", "warren.workers = 1\n")  # The package's file has its own row.
        host.add_certificate()
    token = first.shell(f"{INIT} {options}").stdout
    for host in others:
        host.shell(f"warren join {options}", typed=token)
    first.shell("warrenctl await_online_nodes 3")
    return site_of_host(first, first.secret())


def init_with_a_certificate(stack, scratch):
    return init_and_join(stack, scratch, TLS)


def the_package(stack, scratch):
    host = Host(scratch / "host", number=1)
    host.shell("systemctl enable")
    return site_of_host(host)


def by_hand(stack, scratch):
    text = next(text for _, text in blocks("operating/cluster.md", "ini") if "classic_config" in text)
    hosts = three_hosts(scratch)
    for host in hosts:
        host.write("etc/warren/warren.conf", re.sub(r"(cluster_secret = ).*", rf"\g<1>{COOKIE}", text))
        host.shell("cd /etc/warren; chgrp warren warren.conf; chmod 640 warren.conf; cd /; systemctl enable")
    site = site_of_host(hosts[0])
    site.operator("warrenctl await_online_nodes 3")
    return site


def site_of_trial(control, folder):
    ctl = shlex.join([f"{build}/warrenctl", "--socket", str(control)])
    return Site(lambda line: here(line.replace("warrenctl", ctl)),
                lambda line: here(f"{AS_STRANGER} {line}"), folder)


def dev_node(stack, scratch):
    account = stack.enter_context(Account(scratch))
    with netns.inside(HOME):
        account.spawn().summary()
    return site_of_trial(next(account.tmp.rglob("control.sock")), account.tmp)


def make_cluster(stack, scratch):
    with netns.inside(HOME):
        cluster = stack.enter_context(Cluster(3))
    return site_of_trial(f"{cluster.root}/n1/control.sock", cluster.root)


def site_of_container(container):
    container.groups = ()  # A pod's fsGroup is how its own processes share its volumes.
    return Site(lambda line: container.execute("sh", "-c", line).stdout,
                lambda line: container.execute(*shlex.split(line), user="65534:65534", check=False).stdout,
                "/etc/warren /var/lib/warren /var/lib/rabbitmq")


def image(target, covered=None, conf=None, env=None):
    def start(stack, scratch):
        (scratch / "empty").mkdir()
        (scratch / "conf").write_text(conf or "")
        container = Container(Image(scratch), scratch, target=target, network=HOME, env=env,
                              mounts=[Mount(scratch / "empty", covered)] if covered else [],
                              files={"/etc/rabbitmq/rabbitmq.conf": scratch / "conf"} if conf else {})
        return site_of_container(stack.enter_context(container).await_line())
    return start


def compose(stack, scratch):
    """The other host is a container of its network. Only what it publishes on loopback reaches further."""
    text = re.sub(r"\$\{\w+:-([^}]*)\}", r"\1", Path(top, "docker-compose.yaml").read_text())
    services = yaml.safe_load(text)["services"]
    assert {port.split(":")[0] for service in services.values() for port in service["ports"]} == {"127.0.0.1"}
    (scratch / "hosts").write_text("".join(f"10.77.0.{i} n{i}\n" for i in (1, 2, 3)))
    built, nodes = Image(scratch), []
    for name in ("n1", "n2", "n3"):
        volumes = [volume.split(":") for volume in services[name]["volumes"] if volume.startswith(".")]
        nodes.append(stack.enter_context(Container(
            built, scratch, hostname=name, hosts=scratch / "hosts", network=f"{netns.PREFIX}{name}",
            env={key: str(value) for key, value in services[name]["environment"].items()},
            mounts=[Mount(Path(top, source), target, True) for source, target, _ in volumes])))
    nodes[0].await_line().execute("warrenctl", "await_online_nodes", "3")
    return site_of_container(nodes[0])


def pods_of(kind, *options):
    def start(stack, scratch):
        pods = kind(Image(scratch), scratch, *options)
        stack.callback(lambda: [pod.container.stop(signal.SIGKILL) for pod in pods.pods.values()
                                if pod.container])
        pods.create(0, 1, 2)
        pods[0].container.execute("warrenctl", "await_online_nodes", "3")
        return site_of_container(pods[0].container)
    return start


ON_A_HOST = {PLAIN_CLIENTS, LOCAL_NAMES}  # No certificate was given, and the metrics are on loopback.
SCRAPED = ON_A_HOST | {NAMES}
AS_RABBITMQS = SCRAPED | {LOGIN, LOCAL_LOGIN}
DEPLOYMENTS = {
    "init and join": (init_and_join, ON_A_HOST),
    "init and join with a certificate": (init_with_a_certificate, {LOCAL_NAMES}),
    "the package": (the_package, ON_A_HOST),
    "the guide for setting up by hand": (by_hand, ON_A_HOST),
    "warren --dev": (dev_node, {LOCAL_LOGIN, LOCAL_NAMES}),
    "make cluster": (make_cluster, {LOCAL_LOGIN, LOCAL_NAMES}),
    "compose": (compose, AS_RABBITMQS | {PLAIN_PEERS}),
    "the image": (image("node"), AS_RABBITMQS),
    "the drop-in image": (image("drop-in"), AS_RABBITMQS),
    "Testcontainers": (image("drop-in", conf="channel_max = 77\n", env={
        "RABBITMQ_CONFIG_FILE": "/etc/rabbitmq/rabbitmq", "RABBITMQ_DEFAULT_USER": "guest",
        "RABBITMQ_DEFAULT_PASS": "guest"}), AS_RABBITMQS),
    "a mount over /etc/rabbitmq": (image("drop-in", "/etc/rabbitmq"), ON_A_HOST | {LOCAL_LOGIN}),
    "a mount over its conf.d": (image("drop-in", "/etc/rabbitmq/conf.d"), SCRAPED | {LOCAL_LOGIN}),
    "a file that confines guest": (image("drop-in", conf="loopback_users.guest = true\n"),
                                   SCRAPED | {LOCAL_LOGIN}),
    "a file that wants no guest": (image("drop-in", conf="warren.default_guest = none\n"), SCRAPED),
    "the manifests": (pods_of(Manifests, "backup"), SCRAPED),
    "the manifests with TLS": (pods_of(Manifests), {NAMES, LOCAL_NAMES}),
    "the chart": (pods_of(Chart), SCRAPED),
    "the operator": (pods_of(Operator), SCRAPED),
}


# ---- What a stranger finds ----

def accepts(host, port):
    try:
        socket.create_connection((host, port), 60).close()
    except ConnectionRefusedError:
        return False
    return True


def get(host, port, is_tls, path):
    """Returns the body of a success."""
    connection = http.client.HTTPConnection(host, port, timeout=60)
    if is_tls:
        connection = http.client.HTTPSConnection(host, port, timeout=60,
                                                 context=ssl._create_unverified_context())
    with contextlib.closing(connection):
        login = "Basic " + base64.b64encode(b"guest:guest").decode()
        connection.request("GET", path, headers={"Authorization": login})
        answer = connection.getresponse()
        return answer.read().decode() if answer.status == 200 else ""


def admits_guest(host, port, is_tls):
    tls = pika.SSLOptions(ssl._create_unverified_context()) if is_tls else None
    try:
        pika.BlockingConnection(pika.ConnectionParameters(host, port, ssl_options=tls,
                                                          **CONNECTION_LIMITS)).close()
    except pika.exceptions.ProbableAuthenticationError:
        return False
    return True


def found_at(host, listeners, login, names):
    for listener in listeners:
        protocol, port, is_tls = listener["protocol"], listener["port"], "TLS" in listener["purpose"]
        if not accepts(host, port):
            continue
        if protocol.endswith("/prometheus"):
            wait_until(lambda: QUEUE in get(host, port, is_tls, "/metrics/per-object"), "the queue's metrics")
            yield names
            continue
        if protocol in ("amqp", "amqp/ssl") and admits_guest(host, port, is_tls):
            yield login
        if protocol in ("http", "https") and get(host, port, is_tls, "/api/whoami"):
            yield login
        if host == ADDRESS and not is_tls and protocol != "clustering":
            yield PLAIN_CLIENTS


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_a_deployment_gives_away_only_what_its_row_says(name, box):
    start, expected = DEPLOYMENTS[name]
    with hosts_folder(box) as directory, netns.hosts(3), contextlib.ExitStack() as stack:
        site = start(stack, directory)
        with capture() as seen:
            site.operator(f"warrenctl publish {QUEUE} {BODY} --declare")
        listeners = json.loads(site.operator("warrenctl listeners --formatter json"))["listeners"]
        found = set(found_at(ADDRESS, listeners, LOGIN, NAMES))
        with netns.inside(HOME):
            found.update(found_at("127.0.0.1", listeners, LOCAL_LOGIN, LOCAL_NAMES))
        if QUEUE.encode() in seen[True] or BODY.encode() in seen[True]:
            found.add(PLAIN_PEERS)
        search = f"grep -rls -D skip -e {BODY} -e {site.secret} {site.folders}"
        assert site.operator(f"{search}; true") and site.stranger("id -u") == "65534\n"
        if site.stranger(search) or site.stranger(f"find {site.folders} -type s -writable"):
            found.add(FILES)
    assert found == expected
