"""A service for the HTTP authentication back end, on a loopback port. It records what it is asked."""
import re
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

PATHS = ("user", "vhost", "resource", "topic")
HANG_UP = object()  # An answer that closes the connection without a word.


@dataclass
class Account:
    """The patterns match as those of stored permissions do."""

    password: str = "secret"
    tags: str = ""
    vhost: str = ".*"
    configure: str = ".*"
    write: str = ".*"
    read: str = ".*"
    topic: str = ".*"
    # If set, it is called with the path and the fields, and may block. It returns a body, a pair of a status
    # and a body, HANG_UP, or None for the usual answer.
    answer: object = None
    requests: list = field(default_factory=list)  # Pairs of a path and its fields.

    def asked(self, path=None, **fields):
        return [f for p, f in list(self.requests) if path in (None, p) and fields.items() <= f.items()]

    def allows(self, path, fields):
        if path == "user":
            return fields.get("password", self.password) == self.password
        if path == "vhost":
            return re.search(self.vhost, fields["vhost"])
        if path == "topic":
            return re.search(self.topic, fields["routing_key"])
        return re.search(getattr(self, fields["permission"]), fields["name"])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.serve(urlsplit(self.path).query)

    def do_POST(self):
        self.serve(self.rfile.read(int(self.headers["Content-Length"])).decode())

    def serve(self, form):
        service = self.server.service
        service.last = (self.command, self.path, self.headers.get("Content-Type"))
        pairs = parse_qsl(form, keep_blank_values=True)
        assert len(dict(pairs)) == len(pairs), form
        answer = service.answer(urlsplit(self.path).path[1:], dict(pairs))
        if answer is HANG_UP:
            self.close_connection = True
            return
        status, body = answer if isinstance(answer, tuple) else (200, answer)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body.encode())))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """The broker hangs up on an answer that comes too late."""


class AuthService:
    def __init__(self, port=0, tls=None):
        self.accounts = {}
        self.last = None  # The method, the target and the content type of the last request.
        self.server = Server(("127.0.0.1", port), Handler)
        self.server.service = self
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def conf(self):
        return "".join(f"auth_http.{path}_path = {self.url}/{path}\n" for path in PATHS)

    def add(self, name, **settings):
        self.accounts[name] = Account(**settings)
        return self.accounts[name]

    def answer(self, path, fields):
        account = self.accounts.get(fields["username"])
        if not account:
            return "deny"
        account.requests.append((path, fields))
        special = account.answer(path, fields) if account.answer else None
        if special is not None:
            return special
        if not account.allows(path, fields):
            return "deny"
        return f"allow {account.tags}".strip() if path == "user" else "allow"
