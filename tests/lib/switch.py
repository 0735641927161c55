"""A vhost that `warrenctl migrate` switches between Warren and another broker, and a way to interrupt it."""
import contextlib
import json
import os
import re
import select
import signal
import socket
import subprocess
import tempfile
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pika
import proton
import pytest
from proton.utils import BlockingConnection

import stomp_raw
from http_api import Api, path
from mqtt_raw import Mqtt
from real_rabbitmq import RabbitMQ
from stream_client import StreamClient
from waiting import LIMIT_S
from warren import Cluster, build

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}
PASSWORD = "s3cret"
PROTOCOLS = {"amqp", "amqp10", "mqtt", "stomp", "stream", "http"}
CHANGE = re.compile(rb'^(PUT|POST|DELETE) /api/|"verb": ?"(set_vhost_state|import_def|load_mess|delete_mess|'
                    rb'restore_write|unload_chunks)')


OTHER_BROKERS = ["stand-in",
                 *(pytest.param(version, marks=pytest.mark.alone) for version in ("3.13.7", "4.3"))]


def lone_broker(kind, plugins=("stream", "shovel", "amqp1_0", "consistent_hash_exchange")):
    """One node of a kind in OTHER_BROKERS. The stand-in is a second Warren."""
    if kind == "stand-in":
        return Cluster(1, env={"WARREN_PROTOCOLS": " ".join({"mqtt", "stomp"} & set(plugins))})
    return RabbitMQ(kind, plugins=tuple(f"rabbitmq_{name}" for name in ("management", *plugins)))


def without_plugin(overview):
    """For Switch.edited_answers. It hides the stream listener."""
    overview["listeners"] = [each for each in overview["listeners"] if each["protocol"] != "stream"]


def kill(process):
    process.kill()
    process.wait()


def put(broker, *names, **body):
    answer = Api(broker).request("PUT", path(*names), body)
    assert answer.status in (201, 204), answer.body


def delete(broker, *names):
    Api(broker).expect(204, "DELETE", path(*names))


class Switch:
    """The vhost begins on `home`, which is the other broker unless it is named."""

    def __init__(self, other, warren, home=None):
        self.other, self.warren, self.vhost = other, warren, f"v{uuid.uuid4().hex[:8]}"
        self.user, self.mover = f"app-{self.vhost}", f"mover-{self.vhost}"
        self.http_port, self.node = other.port("n1", "http"), "n1"  # Where the command reaches each broker.
        put(other, "users", self.mover, password=PASSWORD, tags="administrator")
        put(home or other, "vhosts", self.vhost)
        self.add_user(home or other, self.user)
        if not home:
            put(other, "permissions", self.vhost, self.mover, **EVERYTHING)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for broker in (self.other, self.warren):
            for names in (("vhosts", self.vhost), ("users", self.user), ("users", self.mover),
                          ("global-parameters", f"warren-cutover-{self.vhost}")):
                Api(broker).request("DELETE", path(*names))

    def add_user(self, broker, name):
        put(broker, "users", name, password=PASSWORD, tags="management")
        put(broker, "permissions", self.vhost, name, **EVERYTHING)

    # ---- the command ----

    def command(self, way, *options, port=None, control=None, password=PASSWORD):
        url = f"http://{self.mover}:{password}@127.0.0.1:{port or self.http_port}"
        return [os.path.join(build, "warrenctl"), "--socket", control or self.control_socket(), "migrate",
                way, url, "-p", self.vhost, "--formatter", "json", *options]

    def control_socket(self):
        return f"{self.warren.root}/{self.node}/control.sock"

    def call(self, *words, **more):
        done = subprocess.run(self.command(*words, **more), capture_output=True, text=True)
        assert PASSWORD not in done.stdout + done.stderr and done.returncode in (0, 64, 65, 69, 75), done
        return done

    def run(self, *words, code=0):
        done = self.call(*words)
        assert done.returncode == code, done.stdout + done.stderr
        return {(row["kind"], row["name"], row["action"]): row for row in json.loads(done.stdout)}

    @contextlib.contextmanager
    def edited_answers(self, **edits):
        """Each edit changes in place what the other broker answers to a GET of /api/NAME or below."""
        api, port = Api(self.other, login=f"{self.mover}:{PASSWORD}"), self.http_port

        class Proxy(BaseHTTPRequestHandler):
            def do_GET(self):
                sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                sent = sent.replace(b'"arguments_base64"', b'"ignored"')  # As RabbitMQ does.
                answer = api.request(self.command, self.path.removeprefix("/api/"), sent)
                edit = edits.get(re.split("[/?]", self.path)[2])
                if edit and answer.status == 200:
                    edit(answer.body)
                self.send_response(answer.status)
                self.end_headers()
                self.wfile.write(b"" if answer.body == b"" else json.dumps(answer.body).encode())
            do_PUT = do_POST = do_DELETE = do_GET

        with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            self.http_port = server.server_port
            try:
                yield
            finally:
                self.http_port = port
                server.shutdown()

    def interrupt(self, is_due, fault, *words):
        """Calls `fault` with the process in place of the first change for which `is_due` is true.

        The change is passed on afterwards if the process still runs. Returns None if none was due, and
        otherwise the exit code.
        """
        struck = []

        def may_pass(data):
            is_change = CHANGE.search(data) and b"parameters/warren-migrate" not in data
            if not struck and is_change and is_due(data):
                struck.append(fault(process))
            return process.poll() is None

        # The command ignores SIGHUP if it inherits that from nohup.
        with (tempfile.TemporaryDirectory(dir="/tmp") as folder,
              socket.create_server(("127.0.0.1", 0)) as http,
              socket.create_server(f"{folder}/s", family=socket.AF_UNIX) as control,
              subprocess.Popen(self.command(*words, port=http.getsockname()[1], control=f"{folder}/s"),
                               preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL))
              as process):
            targets = {http: ("127.0.0.1", self.http_port), control: self.control_socket()}
            relays = []
            while process.poll() is None:
                for listener in select.select(list(targets), [], [], 0.02)[0]:
                    relays.append(threading.Thread(
                        target=relay, args=(listener.accept()[0], targets[listener], may_pass)))
                    relays[-1].start()
            for thread in relays:
                thread.join()
        assert struck or process.returncode == 0
        return process.returncode if struck else None

    # ---- clients ----

    def url(self, broker):
        return f"amqp://{self.user}:{PASSWORD}@127.0.0.1:{broker.port('n1')}/{self.vhost}"

    def connect(self, broker):
        return pika.BlockingConnection(pika.URLParameters(f"{self.url(broker)}?stack_timeout={LIMIT_S}"))

    @contextlib.contextmanager
    def channel(self, broker):
        with self.connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def fill(self, broker, queue, kind, numbers, arguments=None):
        with self.channel(broker) as channel:
            channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind, **(arguments or {})})
            for number in numbers:
                channel.basic_publish("", queue, str(number), pika.BasicProperties(delivery_mode=2))

    def take(self, broker, queue):
        with self.channel(broker) as channel:
            return list(iter(lambda: channel.basic_get(queue, auto_ack=True), (None, None, None)))

    def numbers(self, broker, queue):
        return [int(body) for _, _, body in self.take(broker, queue)]

    def open_client(self, broker, protocol, stack, stream_wait_s=LIMIT_S):
        """Raises an exception if the broker refuses it."""
        port = broker.port("n1", protocol.removesuffix("10"))
        if protocol == "amqp":
            return stack.enter_context(self.connect(broker))
        if protocol == "amqp10":
            client = BlockingConnection(self.url(broker), timeout=LIMIT_S, virtual_host=f"vhost:{self.vhost}",
                                        allowed_mechs="PLAIN", allow_insecure_mechs=True)
            stack.callback(client.close)
            is_old = getattr(broker, "version", "").startswith("3")
            return client.create_sender("/exchange/amq.fanout" if is_old else "/exchanges/amq.fanout")
        if protocol == "mqtt":
            return stack.enter_context(Mqtt(port, user=f"{self.vhost}:{self.user}", password=PASSWORD))
        if protocol == "stomp":
            client = stack.enter_context(stomp_raw.Client(port))
            return client.connect(login=self.user, passcode=PASSWORD, host=self.vhost)
        if protocol == "stream":
            client = stack.enter_context(StreamClient(port, login=False, timeout=stream_wait_s))
            client.login(self.user, PASSWORD, self.vhost)
            return client
        return Api(broker, login=f"{self.user}:{PASSWORD}").publish("nowhere", "", self.vhost)

    def served(self, broker, protocols=PROTOCOLS, stream_wait_s=LIMIT_S):
        """Returns those in which the broker admits a client.

        The stream protocol delays a refusal by 3 s. A test that expects many can wait less for each.
        """
        admitted = set()
        for protocol in protocols:
            with contextlib.suppress(*REFUSALS), contextlib.ExitStack() as stack:
                self.open_client(broker, protocol, stack, stream_wait_s)
                admitted.add(protocol)
        return admitted

    def access(self, broker):
        """What a cutover changes for a while."""
        api = Api(broker)
        return (sorted(api.get(path("vhosts", self.vhost, "permissions")), key=lambda p: p["user"]),
                api.get(path("vhost-limits", self.vhost)), api.get(path("users", self.mover)),
                [p for p in api.get("global-parameters") if self.vhost in p["name"]])


REFUSALS = (AssertionError, OSError, EOFError, pika.exceptions.AMQPError, proton.ProtonException)


def relay(client, target, may_pass):
    with client, socket.socket(client.family) as server, contextlib.suppress(OSError):
        server.connect(target)
        for end in (client, server) if client.family == socket.AF_INET else ():
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            for end in select.select([client, server], [], [])[0]:
                data = end.recv(1 << 16)
                if not data or (end is client and not may_pass(data)):
                    return
                (server if end is client else client).sendall(data)
