"""Records what a broker serves from a directory that rabbitmq_work made, and compares two such records."""
import contextlib
import difflib
import hashlib
import json
import re
import shutil
import time

import amqp10
import proton_binaries  # noqa: F401
from conversion import describe_amqp09, describe_mqtt
from http_api import Api
from rabbitmq_work import (PASSWORD, PASSWORDS, REFERENCES, STREAMS, USER, USERS, Channel, amqp10_address,
                           amqp10_connection, mqtt_client, release, stream_client)
from stream_client import Code
from waiting import wait_until

# RabbitMQ can lose a message that expires while it starts, so it is no model for the first two.
NOT_BY_AMQP09 = ("expiring", "expired", "to-amqp10", "mqtt-subscription-deviceqos1", "unused-stream",
                 *STREAMS)
MADE_BY_THE_BROKER = ("internal_cluster_id", "cluster_name", "cluster_tags", "amq.rabbitmq.log",
                      "announced_version")


def short(body):
    return f"{body[:8]!r}, {len(body)} bytes, {hashlib.sha256(body).hexdigest()[:12]}"


def read_queue(channel, queue, has_flags):
    messages = []
    while batch := channel.get(queue, min(len(messages) + 1, 100), no_ack=True):
        for fields, header, body in batch:
            flags = {"redelivered": fields["redelivered"]} if has_flags else {}
            messages.append(describe_amqp09(fields, header, b"") | flags | {"body": short(body)})
    return messages


def read_by_amqp10(broker, version):
    with contextlib.closing(Channel(broker, "/")) as channel:
        channel.put("", "to-amqp10", b"last")
        channel.await_confirms()
    names = ("subject", "id", "correlation_id", "group_id", "content_type", "properties", "durable")
    messages = []
    with amqp10_connection(broker) as connection:
        receiver = connection.create_receiver(amqp10_address(version, "to-amqp10"), credit=1000)
        while (message := receiver.receive()).body != b"last":
            body = short(message.body) if isinstance(message.body, bytes) else repr(message.body)
            messages.append({name: repr(getattr(message, name)) for name in names} | {"body": body})
    return messages


def read_by_mqtt(broker, version):
    """The last message arrives only if the session still has its subscription."""
    with mqtt_client(broker, version, "device", clean=False) as client:
        client.publish("sensor/last", b"last")
        messages = [describe_mqtt(m) | {"body": short(m.payload)} for m in client.receive_until(b"last")]
        return [{"session present": client.connack.present}, *messages]


def read_stream(broker, stream, marker):
    with stream_client(broker) as client:
        wait_until(lambda: client.subscribe(1, stream) == Code.OK, f"the stream {stream}")
        messages, last = [], None
        while last != marker.encode():
            chunk = client.next_chunk()
            messages += [{"offset": offset, "time": chunk.timestamp, "message": short(message)}
                         for offset, message in chunk.messages]
            last = amqp10.body(chunk.messages[-1][1])
        tracking = [{"name": name, "offset": repr(client.query_offset(name, stream)),
                     "sequence": repr(client.query_sequence(name, stream))} for name in REFERENCES]
    return {f"stream {stream}": messages, f"tracking {stream}": tracking}


def observe(broker, facts):
    """Returns lists of flat records by their subject. It consumes the messages. `facts` are from Work.run."""
    api = Api(broker, login=f"{USER}:{PASSWORD}")
    seen = {kind: rows for kind, rows in api.get("definitions").items() if isinstance(rows, list)}
    seen["logins"] = [{"user": user, "password": password} for user in USERS for password in PASSWORDS
                      if Api(broker, login=f"{user}:{password}").request("GET", "whoami").status == 200]
    for vhost in seen["vhosts"]:
        with contextlib.closing(Channel(broker, vhost["name"])) as channel:
            for queue in seen["queues"]:
                if queue["vhost"] == vhost["name"] and queue["name"] not in NOT_BY_AMQP09:
                    messages = read_queue(channel, queue["name"], facts.get("has_flags", False))
                    seen[f"queue {queue['name']} in {vhost['name']}"] = messages
    seen["by AMQP 1.0"] = read_by_amqp10(broker, getattr(broker, "version", "4.3"))
    seen["by MQTT"] = read_by_mqtt(broker, facts["version"])
    for stream in STREAMS if release(facts["version"]) >= (3, 9) else ():
        seen |= read_stream(broker, stream, facts["marker"])
    return seen


def make_sample(rabbitmq, facts, sample):
    """Copies a stopped RabbitMQ's files to SAMPLE/mnesia, and records what it serves in SAMPLE/served.json.

    RabbitMQ is left stopped, with its files as they were.
    """
    facts = facts | {"has_flags": True}  # Not every kept sample has recorded `redelivered`.
    shutil.copytree(rabbitmq.data, sample / "mnesia", ignore=shutil.ignore_patterns("*-plugins-expand"))
    rabbitmq.start()
    rabbitmq.elect_quorum_leaders()
    (sample / "served.json").write_text(json.dumps(facts | {"served": observe(rabbitmq, facts)}, indent=1))
    rabbitmq.kill()
    shutil.rmtree(rabbitmq.data)
    shutil.copytree(sample / "mnesia", rabbitmq.data)


# ---- comparing ----

def sorted_tables(text):
    """The order of a table's fields has no meaning."""
    return re.sub(r"\{([^{}]*)\}", lambda table: "{" + ", ".join(sorted(table[1].split(", "))) + "}", text)


def plain_definition(kind, row):
    """Removes what depends on the version that exports it."""
    row = dict(row)
    if kind == "users":
        row["tags"] = row["tags"].replace(",", " ").split() if isinstance(row["tags"], str) else row["tags"]
    elif kind == "vhosts":
        row = {"name": row["name"]}
    elif kind == "queues":
        row["arguments"] = {"x-queue-type": "classic"} | row["arguments"]
        row.pop("type", None)
    elif kind == "exchanges":
        row.setdefault("internal", False)
    elif kind == "bindings":
        row.pop("arguments_base64", None)
        row["arguments"] = {key: value for key, value in row["arguments"].items()
                            if key != "x-mqtt-subscription-opts"}
    return row


def lines_of(subject, rows):
    if " " in subject:
        rows = [{name: sorted_tables(str(value)) for name, value in row.items()} for row in rows]
        return [json.dumps(row, sort_keys=True) for row in rows]
    return sorted(json.dumps(plain_definition(subject, row), sort_keys=True) for row in rows
                  if row.get("name") not in MADE_BY_THE_BROKER)


def check_expiry(broker, facts):
    """The message whose time ran out while no broker was running is dead-lettered, and never delivered."""
    with contextlib.closing(Channel(broker, "/")) as channel:
        assert channel.get("expiring", 1) == []
        wait_until(lambda: facts["marker"].encode() in [body for _, _, body in channel.get("expired", 5)],
                   "the expired message")


def differences(broker, sample):
    """Returns a diff between what RabbitMQ served from the sample and what this broker serves."""
    facts = json.loads((sample / "served.json").read_text())
    theirs, ours = facts["served"], observe(broker, facts)
    subjects = theirs.keys() | ours.keys()
    if time.time() > facts["expires_at"]:
        check_expiry(broker, facts)
    else:  # The sample is from a clock that was ahead. Retention takes its chunks for new ones, and applies.
        subjects -= {"stream trimmed", "tracking trimmed"}
    lines = []
    for subject in sorted(subjects):
        lines += difflib.unified_diff(lines_of(subject, theirs.get(subject, [])),
                                      lines_of(subject, ours.get(subject, [])),
                                      f"RabbitMQ: {subject}", "Warren", n=0, lineterm="")
    return lines
