"""A small client for the HTTP API."""
import base64
import http.client
import json
from collections import namedtuple
from urllib.parse import quote

Response = namedtuple("Response", "status body headers")


def path(*names):
    return "/".join(quote(name, safe="") for name in names)


class Api:
    def __init__(self, cluster, node="n1", login="guest:guest", timeout_s=60):
        self.port, self.login, self.timeout_s = cluster.port(node, "http"), login, timeout_s

    def request(self, method, target, body=None, headers=None):
        """A body that is not bytes is sent as JSON. A target that starts with "/" is not below /api."""
        sent = {"Content-Type": "application/json", **(headers or {})}
        if self.login:
            sent["Authorization"] = "Basic " + base64.b64encode(self.login.encode()).decode()
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=self.timeout_s)
        try:
            connection.request(method, target if target.startswith("/") else f"/api/{target}", data, sent)
            answer = connection.getresponse()
            text = answer.read()
        finally:
            connection.close()
        is_json = text and answer.headers["Content-Type"] == "application/json"
        return Response(answer.status, json.loads(text) if is_json else text, answer.headers)

    def expect(self, status, method, target, body=None, headers=None):
        answer = self.request(method, target, body, headers)
        assert answer.status == status, f"{method} {target}: {answer.status} {answer.body}"
        return answer.body

    def get(self, target):
        return self.expect(200, "GET", target)

    def put(self, target, body=None):
        self.expect(201, "PUT", target, body)

    def publish(self, queue, payload, vhost="/", **more):
        message = {"routing_key": queue, "properties": {}, "payload": payload, "payload_encoding": "string"}
        return self.expect(200, "POST", path("exchanges", vhost, "amq.default", "publish"), message | more)

    def take(self, queue, vhost="/", **more):
        options = {"count": 10, "ackmode": "ack_requeue_false", "encoding": "auto"}
        return self.expect(200, "POST", path("queues", vhost, queue, "get"), options | more)
