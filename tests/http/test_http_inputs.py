"""Unusual input that RabbitMQ 4.3 accepts: forms, older field names, and names with any bytes."""
import base64
import json
import subprocess

import pika
import pytest

from http_api import Api, path
from waiting import wait_until

TEXT = json.dumps({"queues": [{"name": "q", "durable": True}]}, indent=1).replace("\n", "\r\n")
FORM = "multipart/form-data; boundary=cut"


@pytest.fixture
def api(cluster):
    client = Api(cluster)
    client.put("vhosts/v")
    yield client
    client.expect(204, "DELETE", "vhosts/v")


def field(disposition='form-data; name="file"; filename="d.json"', content=TEXT, boundary="cut"):
    head = f"Content-Disposition: {disposition}\r\nContent-Type: text/plain\r\n"
    return f"--{boundary}\r\n{head}\r\n{content}\r\n"


def form(*fields, boundary="cut"):
    return "".join(fields or [field(boundary=boundary)]) + f"--{boundary}--\r\n"


@pytest.mark.parametrize("padding, options",
                         [(0, []), (2 << 20, []), (0, ["-H", "Transfer-Encoding: chunked"])])
def test_curl_uploads_definitions(api, tmp_path, padding, options):
    (tmp_path / "definitions.json").write_text(TEXT.replace('"name"', " " * padding + '"vhost": "v", "name"'))
    command = ["curl", "-s", "--noproxy", "*", "-u", "guest:guest", "-w", "%{http_code}", *options,
               "-F", "file=@definitions.json", f"http://127.0.0.1:{api.port}/api/definitions"]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout == "204"
    api.get("queues/v/q")


FORMS = {
    "upper case": ("Multipart/Form-Data; Boundary=cut", form()),
    "a parameter behind the boundary": (f"{FORM}; charset=UTF-8", form()),
    "a quoted boundary": ('multipart/form-data;boundary="a;b=c"', form(boundary="a;b=c")),
    "a short boundary": ("multipart/form-data; boundary=c", form(boundary="c")),
    "as .NET sends it": (FORM, form(field("form-data; name=file; filename=d.json; filename*=utf-8''d.json"))),
    "no spaces": (FORM, form(field('form-data;filename="a; name=b";name="file"'))),
    "other fields and a preamble": (FORM, "hello\r\n" + form(field('form-data; name="a"', ""), field())),
}


@pytest.mark.parametrize("name", FORMS)
def test_a_form_is_read_however_a_client_writes_it(api, name):
    content_type, body = FORMS[name]
    api.expect(204, "POST", "definitions/v", body.encode(), {"Content-Type": content_type})
    api.get("queues/v/q")


WRONG_FORMS = {
    "must name a boundary": ("multipart/form-data", form()),
    "does not contain the boundary": (FORM, form(boundary="other")),
    "ends before its closing boundary": (FORM, field()),
    "no field named 'file'": (FORM, form(field('form-data; name="upload"'))),
    "more than one field named 'file'": (FORM, form(field(), field())),
    "no empty line": (FORM, "--cut\r\nContent-Disposition: form-data\r\n--cut--"),
    "more than 100 fields": (FORM, form(*[field("form-data; name=a", "")] * 100, field())),
    "Content-Type is not multipart/form-data": ("application/json", form()),
    "the definitions are missing": (FORM, form(field(content=""))),
    "not valid JSON": (FORM, form(field(content="definitions.json"))),
}


@pytest.mark.parametrize("cause", WRONG_FORMS)
def test_a_wrong_form_is_refused_with_its_cause(api, cause):
    content_type, body = WRONG_FORMS[cause]
    refusal = api.expect(400, "POST", "definitions/v", body.encode(), {"Content-Type": content_type})
    assert cause in refusal["reason"]
    assert api.get("queues/v") == []


def test_topic_permissions_may_name_the_default_exchange(cluster, api, single):
    wanted = [{"user": user, "vhost": "t", "exchange": "", "write": user, "read": ""} for user in ("a", "b")]
    users = [{"name": user, "password_hash": "", "tags": []} for user in ("a", "b")]
    source = Api(single)
    document = {"users": users, "vhosts": [{"name": "t"}], "topic_permissions": wanted}
    source.expect(204, "POST", "definitions", document)
    cluster.ctl("n1", "migrate", "--from", f"http://guest:guest@127.0.0.1:{source.port}", "-p", "t")
    assert sorted(api.get("definitions")["topic_permissions"], key=lambda p: p["user"]) == wanted
    cluster.ctl("n1", "set_topic_permissions", "-p", "t", "guest", "", "x", "y")
    api.expect(204, "PUT", "topic-permissions/t/guest", {"exchange": "", "write": "z", "read": "z"})
    cluster.ctl("n1", "clear_topic_permissions", "-p", "t", "a", "")
    api.expect(204, "DELETE", "users/b")
    assert [(p["user"], p["write"]) for p in api.get("vhosts/t/topic-permissions")] == [("guest", "z")]


def test_older_field_names_are_read(api):
    api.expect(204, "PUT", "vhosts/v", {"defaultqueuetype": "stream"})
    assert api.get("vhosts/v")["default_queue_type"] == "stream"
    api.expect(204, "PUT", "vhosts/v", {"defaultqueuetype": "stream", "default_queue_type": "classic"})
    assert api.get("vhosts/v")["default_queue_type"] == "classic"
    assert "queue type" in api.expect(400, "PUT", "vhosts/v", {"defaultqueuetype": "x"})["reason"]

    patterns = {"configure": "a", "write": "b", "read": "c"}
    api.put("users/old", {"password": "p", "administrator": True, "permissions": {"v": patterns}})
    assert api.get("users/old")["tags"] == ["administrator"]
    assert api.get("users/old/permissions") == [{"user": "old", "vhost": "v", **patterns}]
    body = {"password": "p", "tags": "", "permissions": {"absent": patterns}}
    assert "absent" in api.expect(400, "PUT", "users/lost", body)["reason"]


@pytest.mark.parametrize("method, target, body", [
    ("PUT", "users/lapsed", {"tags": "monitoring"}),
    ("POST", "definitions", {"users": [{"name": "lapsed", "tags": "monitoring"}]})])
def test_a_user_that_is_written_without_a_password_loses_it(cluster, api, method, target, body):
    api.put("users/lapsed", {"password": "p", "tags": "management"})
    cluster.ctl("n1", "set_user_tags", "lapsed", "policymaker")
    assert Api(cluster, login="lapsed:p").get("whoami")["tags"] == ["policymaker"]
    api.expect(204, method, target, body)
    for password in ("p", ""):
        Api(cluster, login=f"lapsed:{password}").expect(401, "GET", "whoami")
    user = api.get("users/lapsed")
    assert (user["password_hash"], user["tags"]) == ("", ["monitoring"])
    api.expect(204, "DELETE", "users/lapsed")


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_names_with_a_nul_are_used_whole(cluster, api, kind):
    """The objects "a" and "x" would be hit if a name were cut at its NUL."""
    name, arguments = "a\0b", {"durable": True, "arguments": {"x-queue-type": kind}}
    for queue in ("a", name):
        api.put(path("queues", "v", queue), arguments | {"node": "n2@localhost"})
        # n1 learns of the queue a moment after n2 has declared it.
        wait_until(lambda: api.publish(queue, queue, "v")["routed"])
    for exchange in ("x", "x\0y"):
        api.put(path("exchanges", "v", exchange), {})
    target, bindings = path("queues", "v", name), path("bindings", "v", "e", "x\0y", "q", name)
    location = api.request("POST", bindings, {"routing_key": "k\0"}).headers["Location"]
    assert location == "a%00b/k%2500"
    message = {"routing_key": "k\0", "properties": {}, "payload": "routed", "payload_encoding": "string"}
    assert api.expect(200, "POST", path("exchanges", "v", "x\0y", "publish"), message)["routed"]
    assert api.get(path("exchanges", "v", "x\0y"))["name"] == "x\0y"
    assert [b["source"] for b in api.get(f"{target}/bindings")] == ["", "x\0y"]
    wait_until(lambda: api.get(target)["messages"] == 2)
    assert [m["payload"] for m in api.get(f"{target}/messages")["messages"]] == [name, "routed"]
    assert api.take(name, "v", count=1)[0]["payload"] == name

    for doomed in (f"{target}/contents", f"{bindings}/k%2500", target, path("exchanges", "v", "x\0y")):
        api.expect(204, "DELETE", doomed)
    api.expect(404, "GET", target)
    api.get("exchanges/v/x")
    assert [m["payload"] for m in api.take("a", "v")] == ["a"]
    for elsewhere in ("vhosts/v%00x", "queues/v%00x/a", "users/guest%00x"):
        assert "NUL" in api.expect(400, "DELETE", elsewhere)["reason"]


def test_a_name_that_is_not_utf8_is_addressed_as_it_is_listed(cluster, api):
    listed = base64.b64encode(b"q\xff").decode()
    entry = {"name": listed, "name_is_base64": True}
    api.expect(204, "POST", "definitions/v", {"queues": [entry], "exchanges": [entry | {"type": "direct"}]})
    assert [q["name"] for q in api.get("queues/v")] == [listed]
    with cluster.connect("n1", virtual_host="v") as connection:
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="404"):
            connection.channel().queue_declare(listed, passive=True)  # That is not its real name.
    assert api.get(path("queues", "v", listed))["name"] == listed
    assert api.take(listed, "v") == []
    cluster.ctl("n1", "purge_queue", "-p", "v", listed)
    for kind in ("queues", "exchanges"):
        api.expect(204, "DELETE", path(kind, "v", listed))
        api.expect(404, "GET", path(kind, "v", listed))
