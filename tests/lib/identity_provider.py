"""A small OpenID Connect provider over HTTPS: discovery, keys, and the authorization code flow with PKCE."""
import base64
import hashlib
import html
import json
import secrets
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from tokens import Key

DISCOVERY = "/realm/.well-known/openid-configuration"


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def serve(self):
        provider, target = self.server.provider, urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        values = dict(parse_qsl(body or target.query))
        provider.requests.append((target.path, values, self.headers))
        provider.may_answer.wait()
        route = provider.overrides.get(target.path) or provider.routes.get(target.path, lambda _: (404, {}))
        status, content = route(values)
        self.send_response(status)
        if status == 302:
            self.send_header("Location", content)
        self.send_header("Content-Type", "text/html" if isinstance(content, str) else "application/json")
        self.send_header("Access-Control-Allow-Origin", "*")
        data = (content if isinstance(content, str) else json.dumps(content)).encode()
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_POST = serve


class Server(ThreadingHTTPServer):
    def handle_error(self, *_):
        """A client may refuse the certificate, or give up."""


class Provider:
    """A context manager. `overrides` maps a path to a function from parameters to a status and a body."""

    def __init__(self, identity):
        self.keys, self.requests, self.overrides, self.grants = [Key("first")], [], {}, {}
        self.claims, self.expires_in, self.client_secret = {}, 3600, None
        self.may_answer = threading.Event()
        self.may_answer.set()
        self.routes = {
            DISCOVERY: self.describe,
            "/keys": self.publish,
            "/authorize": self.ask_user,
            "/approve": self.approve,
            "/token": self.exchange,
            "/logout": lambda values: (302, values["post_logout_redirect_uri"]),
        }
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.cert, identity.key)
        self.server = Server(("127.0.0.1", 0), Handler)
        self.server.socket = context.wrap_socket(self.server.socket, True, do_handshake_on_connect=False)
        self.server.provider = self
        self.origin = f"https://127.0.0.1:{self.server.server_port}"
        self.issuer = f"{self.origin}/realm"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.may_answer.set()
        self.server.shutdown()
        self.server.server_close()

    def received(self, path):
        return [values for seen, values, _ in self.requests if seen == path]

    def token(self, key=None, **claims):
        return (key or self.keys[0]).token(**{"iss": self.issuer, **claims})

    def describe(self, _):
        paths = {
            "jwks_uri": "keys",
            "authorization_endpoint": "authorize",
            "token_endpoint": "token",
            "end_session_endpoint": "logout",
        }
        return 200, {"issuer": self.issuer, **{name: f"{self.origin}/{path}" for name, path in paths.items()}}

    def publish(self, _):
        return 200, {"keys": [key.jwk() for key in self.keys]}

    def ask_user(self, values):
        links = [
            f'<a href="/approve?{html.escape(urlencode({**values, "choice": choice}))}">{choice}</a>'
            for choice in ("Allow", "Deny")
        ]
        return 200, f'<link rel="icon" href="data:,"><main>Provider {" ".join(links)}</main>'

    def approve(self, values):
        answer = {"error": "access_denied", "error_description": "<b>not today</b>"}
        if values["choice"] == "Allow":
            answer = {"code": secrets.token_urlsafe()}
            self.grants[answer["code"]] = values
        return (
            302,
            f"{values['redirect_uri']}?{urlencode({'iss': self.issuer, 'state': values['state'], **answer})}",
        )

    def exchange(self, values):
        """Codes and refresh tokens are good for one use."""
        grant = self.grants.pop(values.get("code") or values.get("refresh_token"), None)
        is_valid = grant and (values["client_id"], values.get("client_secret")) == (
            grant["client_id"],
            self.client_secret,
        )
        if is_valid and values["grant_type"] == "authorization_code":
            digest = base64.urlsafe_b64encode(hashlib.sha256(values["code_verifier"].encode()).digest())
            expected = {
                "code_challenge": digest.decode().rstrip("="),
                "code_challenge_method": "S256",
                "redirect_uri": values["redirect_uri"],
                "response_type": "code",
            }
            is_valid = expected.items() <= grant.items()
        if not is_valid:
            return 400, {"error": "invalid_grant"}
        refresh = secrets.token_urlsafe()
        self.grants[refresh] = grant
        return 200, {
            "access_token": self.token(**self.claims),
            "token_type": "Bearer",
            "expires_in": self.expires_in,
            "refresh_token": refresh,
            "id_token": "the-id-token",
        }
