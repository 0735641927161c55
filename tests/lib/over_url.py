"""warrenctl --url, and the requests that it sends (docs/internals/management-protocol.md)."""
import json
import os
import subprocess

from http_api import Api
from waiting import LIMIT_S
from warren import build

CTL = f"{build}/warrenctl"
PASSWORD = "s3cret pass:word"
CLIENT = {"Sec-Warren-Client": "a test"}


def add_user(cluster, name, *tags, vhost=None, patterns=(".*", ".*", ".*")):
    permissions = {vhost: dict(zip(("configure", "write", "read"), patterns))} if vhost else None
    Api(cluster).put(f"users/{name}", {"password": PASSWORD, "tags": list(tags), "permissions": permissions})


def url_of(cluster, user, *nodes):
    hosts = ",".join(f"127.0.0.1:{cluster.port(node, 'http')}" for node in nodes or ["n1"])
    return f"http://{user}@{hosts}" if user else f"http://{hosts}"


def environment(**variables):
    """A variable that is None is left out."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
    merged = {**inherited, "WARREN_PASSWORD": PASSWORD, **variables}
    return {name: str(value) for name, value in merged.items() if value is not None}


def ctl(*words, stdin="", **variables):
    """Runs warrenctl without a terminal. No output of it may have the password."""
    done = subprocess.run([CTL, *map(str, words)], input=stdin, capture_output=True, errors="replace",
                          env=environment(**variables), start_new_session=True, timeout=LIMIT_S)
    assert "s3cret" not in done.stdout + done.stderr
    return done


def ctl_as(cluster, user, *words, **more):
    return ctl("--url", url_of(cluster, user), *words, **more)


def output(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def post(cluster, user, request, headers=CLIENT, node="n1"):
    """Gives the HTTP response to a request. Without a user it has no login."""
    api = Api(cluster, node, login=user and f"{user}:{PASSWORD}")
    return api.request("POST", f"commands/{request['verb']}", json.dumps(request).encode() + b"\n", headers)


def ask(cluster, user, verb, *args, node="n1", fields=None, **options):
    """Gives the node's answer, without its attachment."""
    request = {"verb": verb, "args": args, "options": options, **(fields or {})}
    response = post(cluster, user, request, node=node)
    assert response.status == 200, response
    return json.loads(response.body.partition(b"\n")[0])
