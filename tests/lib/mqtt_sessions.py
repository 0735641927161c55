"""MQTT sessions for test_mqtt_recorded.py. Each yields pairs of a case and the broker's answer to it."""
import contextlib
import itertools
import struct
import time

from http_api import path
from mqtt_raw import (CONNACK, CONNECT, DISCONNECT, PINGREQ, PINGRESP, PUBACK, PUBCOMP, PUBLISH, PUBREC,
                      PUBREL, SUBACK, SUBSCRIBE, UNSUBACK, UNSUBSCRIBE, encode_properties, packet, text)

NAMES = {CONNACK: "CONNACK", PUBACK: "PUBACK", PUBREC: "PUBREC", PUBREL: "PUBREL", PUBCOMP: "PUBCOMP",
         SUBACK: "SUBACK", UNSUBACK: "UNSUBACK", PINGRESP: "PINGRESP", DISCONNECT: "DISCONNECT"}
PERSISTENT = {"clean": False, "session_expiry": 60}


def describe(p):
    if p.kind == PUBLISH:
        topic = p.topic if len(p.topic) < 40 else f"{len(p.topic)} bytes"
        flags = "".join(f" {name}" for name in ("retain", "dup") if getattr(p, name))
        properties = f" {sorted(p.properties.items())}" if p.properties else ""
        return f"PUBLISH {topic!r} {p.payload[:20]} qos={p.qos}{flags}{properties}"
    reasons = p.payload if p.kind in (SUBACK, UNSUBACK) else bytes([p.reason]).strip(b"\0")
    return f"{NAMES[p.kind]} {reasons.hex(' ')}{' present' if getattr(p, 'present', False) else ''}".strip()


def answer(client):
    try:
        return describe(client.early.pop(0) if client.early else client.read())
    except ConnectionError:
        return "closed"


def after(client, data):
    """The answer to these bytes, or else that to a PINGREQ behind them."""
    with contextlib.suppress(ConnectionError):
        client.socket.sendall(data + packet(PINGREQ))
    return answer(client)


def raw_connect(site, version=5, flags=2, name="MQTT", client_id="raw", properties=b"\0", will=b"", rest=b""):
    client = site.connect(version=version, connect=False)
    head = text(name) + struct.pack(">BBH", version, flags | 0xC0, 0) + (properties if version == 5 else b"")
    client.send(CONNECT, head + text(client_id) + will + text(site.user) + text("guest") + rest)
    return answer(client)


def publish(client, topic, payload=b"m", qos=1, **more):
    client.send_message(topic, payload, qos, **more)
    return answer(client)


def subscribe(client, *filters, options=1, **properties):
    body = b"".join(text(name) + bytes([options]) for name in filters)
    client.send(SUBSCRIBE, b"\0\1" + client.properties(properties) + body, 2)
    return answer(client)


def subscriber(site, *filters, options=1, **more):
    client = site.connect(**more)
    for name in (*filters, "end"):
        assert client.subscribe(name, options) < 0x80
    return client


def received(site, client):
    """What the subscriber gets before a last message."""
    site.connect().publish("end", b"end")
    return [describe(m) for m in client.receive_until(b"end")]


def connecting(site):
    for version in 3, 4, 5:
        name = "MQIsdp" if version == 3 else "MQTT"
        yield f"version {version}", raw_connect(site, version, name=name)
        yield f"version {version}, no id", raw_connect(site, version, name=name, client_id="")
        yield f"version {version}, no id, not clean", raw_connect(site, version, 0, name, "")
        yield f"version {version}, an id of 300 bytes", raw_connect(site, version, 2, name, "i" * 300)
    yield "version 6", raw_connect(site, 6)
    yield "version 3 named MQTT", raw_connect(site, 3)
    yield "version 4 named MQIsdp", raw_connect(site, 4, name="MQIsdp")
    yield "another protocol name", raw_connect(site, 4, name="MQTX")
    for version in 3, 4:
        name = "MQIsdp" if version == 3 else "MQTT"
        yield f"version {version} from a bridge", raw_connect(site, version | 0x80, name=name)
    for version in 4, 5:
        yield f"version {version}, the reserved flag", raw_connect(site, version, 3)
        yield f"version {version}, a will's QoS without a will", raw_connect(site, version, 2 | 8)
        yield f"version {version}, a will's retain flag without a will", raw_connect(site, version, 2 | 32)
        yield f"version {version}, bytes behind the password", raw_connect(site, version, rest=b"x")
        yield f"version {version}, an id that is not UTF-8", raw_connect(site, version, client_id=b"\xff")
        yield f"version {version}, an id with a NUL", raw_connect(site, version, client_id=b"a\0")
        refused = site.connect(version=version, password=None)
        yield f"version {version}, no password", describe(refused.connack)
        for case, topic, qos in ("QoS 2", "w", 2), ("a wildcard", "w/+", 0), ("no topic", "", 0):
            will = (b"\0" if version == 5 else b"") + text(topic) + text("gone")
            flags = 6 | qos << 3
            yield f"version {version}, a will with {case}", raw_connect(site, version, flags, will=will)
    for properties in {"receive_max": 0}, {"packet_max": 0}, {"auth_method": "X"}, {"alias": 1}:
        yield f"{properties}", raw_connect(site, properties=encode_properties(properties))
    yield "a property twice", raw_connect(site, properties=encode_properties({"receive_max": [1, 1]}))
    yield "PINGREQ first", after(site.connect(connect=False), b"")


def connack_properties(site):
    properties = site.connect(session_expiry=0xFFFFFFFF).connack.properties
    for name in "session_expiry", "alias_max", "packet_max", "qos_max", "shared_available", "receive_max":
        yield name, properties.get(name)
    yield "an id is assigned", len(properties["assigned_id"]) > 0


def unexpected_packets(site):
    for version in 4, 5:
        def sent(data, version=version):
            return after(site.connect(version=version), data)

        properties = b"\0" if version == 5 else b""
        again = text("MQTT") + struct.pack(">BBH", version, 2, 0) + properties + text("again")
        yield f"version {version}, a second CONNECT", sent(packet(CONNECT, again))
        for kind in PUBACK, PUBCOMP:
            yield f"version {version}, an unknown {NAMES[kind]}", sent(packet(kind, b"\0\7"))
        for kind in PUBREC, PUBREL:
            client = site.connect(version=version)
            client.acknowledge(kind, 7)
            yield f"version {version}, an unknown {NAMES[kind]}", answer(client)
        yield f"version {version}, PINGRESP", sent(packet(PINGRESP))
        yield f"version {version}, PINGREQ with flags", sent(packet(PINGREQ, flags=2))
        yield f"version {version}, packet type 0", sent(packet(0))
        yield f"version {version}, QoS 3", sent(packet(PUBLISH, text("t") + b"\0\1" + properties, 6))
        yield f"version {version}, DUP at QoS 0", sent(packet(PUBLISH, text("t") + properties, 8))
        yield f"version {version}, packet id 0", sent(packet(PUBLISH, text("t") + b"\0\0" + properties, 2))
        one = b"\0\1" + properties + text("t") + b"\0"
        yield f"version {version}, SUBSCRIBE without its flag", sent(packet(SUBSCRIBE, one))
        yield f"version {version}, SUBSCRIBE with DUP", sent(packet(SUBSCRIBE, one, 10))


def publishing(site):
    listener = subscriber(site, "p/#")
    for version in 4, 5:
        for case, topic in (("a topic", "p/1"), ("no subscriber", "nobody"), ("a wildcard", "nobody/+"),
                            ("no topic", ""), ("a NUL", "nobody/\0"), ("no UTF-8", b"nobody/\xff"),
                            ("300 bytes", "p/" + "x" * 298), ("5,000 bytes", "nobody/" + "x" * 4993)):
            yield f"version {version}, {case}", publish(site.connect(version=version), topic)
        yield f"version {version}, QoS 2", publish(site.connect(version=version), "p/2", qos=2)
    for case, properties in (("alias 0", {"alias": 0}), ("alias 17", {"alias": 17}),
                             ("a subscription id", {"subscription_id": 1}),
                             ("a wildcard to respond to", {"response_topic": "r/#"}),
                             ("payload format 2", {"format": 2})):
        yield case, publish(site.connect(), "nobody", **properties)
    yield "text that is not UTF-8", publish(site.connect(), "nobody", b"\xff", format=1)
    yield "an unknown alias", publish(site.connect(), "", alias=3)
    yield "what arrived", sorted({line for line in received(site, listener) if "p/2" not in line})


def subscribing(site):
    for version in 4, 5:
        for qos in 0, 1, 2:
            yield f"version {version}, QoS {qos}", subscribe(site.connect(version=version), "s", options=qos)
        for name in "s/#/s", "s+", "", "$share/g/s", "$share/g", "$SYS/#", "s/" * 300:
            yield f"version {version}, {name[:12]!r}", subscribe(site.connect(version=version), name)
        yield f"version {version}, two filters", subscribe(site.connect(version=version), "s/1", "s/2")
        yield f"version {version}, no filter", subscribe(site.connect(version=version))
        client = site.connect(version=version)
        yield f"version {version}, reserved options", subscribe(client, "s", options=65)
        client = subscriber(site, "s", version=version)
        for case in "unsubscribe", "unsubscribe again":
            client.send(UNSUBSCRIBE, b"\0\1" + client.properties({}) + text("s"), 2)
            yield f"version {version}, {case}", answer(client)
    yield "version 4, No Local", subscribe(site.connect(version=4), "s", options=5)
    yield "subscription id 0", subscribe(site.connect(), "s", subscription_id=0)
    yield "Retain Handling 3", subscribe(site.connect(), "s", options=49)


def matching(site):
    for name, topic in (("m/#", "m"), ("m/+", "m/"), ("m/+", "m"), ("+/m", "/m"), ("m/+/b", "m//b"),
                        ("M", "m"), ("m b", "m b"), ("m/ü", "m/ü"), ("m.b", "m.b"), ("m/b", "m.b"),
                        ("m/+", "m/1.5"), ("m/*", "m/b"), ("+/m", "$x/m"), ("$x/#", "$x/m")):
        client = subscriber(site, name)
        site.connect().publish(topic, b"m")
        yield f"{name} and {topic}", received(site, client)
        client.disconnect()


def delivering(site):
    new, old, sender = subscriber(site, "d"), subscriber(site, "d", version=4), site.connect()
    sender.publish("d", b"all", format=1, content_type="text/plain", response_topic="r/1", correlation=b"\0",
                   user=[("k", "2"), ("k", "1")])
    yield "properties", received(site, new)
    yield "properties under 3.1.1", received(site, old)[0]
    sender.publish("d", b"first", alias=2)
    sender.publish("", b"second", alias=2)
    yield "a publisher's alias", received(site, new)
    aliased = subscriber(site, "d/aliased", alias_max=1)
    sender.publish("d/aliased", b"first")
    sender.publish("d/aliased", b"second")
    yield "a subscriber's alias", received(site, aliased)
    small = subscriber(site, "d", packet_max=100)
    sender.publish("d", b"x" * 200)
    yield "above Maximum Packet Size", received(site, small)
    both = subscriber(site)
    both.subscribe("o/+", 1, subscription_id=7)
    both.subscribe("o/#", 1, subscription_id=8)
    sender.publish("o/1", b"m")
    yield "subscription ids", sorted(both.receive().properties["subscription_id"])
    own = subscriber(site, "own", options=1 | 4)
    own.publish("own", b"mine")
    sender.publish("own", b"yours")
    yield "No Local", received(site, own)


def retaining(site):
    sender = site.connect()
    plain, as_published = subscriber(site, "r/1"), subscriber(site, "r/1", options=1 | 8)
    sender.publish("r/1", b"kept", retain=True, content_type="t")
    yield "live", received(site, plain)
    yield "Retain As Published", received(site, as_published)
    for case, filters, options in (("new", ["r/1"], 1), ("again", ["r/1", "r/1"], 1), ("never", ["r/1"], 33),
                                   ("only if new", ["r/1", "r/1"], 17), ("a wildcard", ["r/+"], 1)):
        yield case, received(site, subscriber(site, *filters, options=options))
    yield "at QoS 0", describe(subscriber(site, "r/1", options=0).receive())
    sender.publish("r/1", b"", retain=True)
    yield "clearing", received(site, plain)
    yield "cleared", received(site, subscriber(site, "r/1"))


def resuming(site):
    for version in 4, 5:
        more = {"client_id": f"resumed-{version}", "version": version}
        client = subscriber(site, "kept", **more, **PERSISTENT)
        yield f"version {version}, new", describe(client.connack)
        site.connect().publish("kept", b"unacknowledged")
        yield f"version {version}, first", answer(client)
        client.disconnect()
        site.connect().publish("kept", b"away")
        client = site.connect(**more, **PERSISTENT)
        yield f"version {version}, resumed", [describe(client.connack), *received(site, client)]
        second = site.connect(**more)
        yield f"version {version}, taken over", [describe(second.connack), answer(client)]
    site.connect("empty", **PERSISTENT).disconnect()
    yield "without subscriptions", describe(site.connect("empty", **PERSISTENT).connack)
    site.connect("empty")
    subscriber(site, client_id="ended", **PERSISTENT).disconnect(session_expiry=0)
    time.sleep(0.5)  # RabbitMQ lets the session's queue expire, which takes a moment.
    yield "ended by DISCONNECT", describe(site.connect("ended", clean=False).connack)
    longer = packet(DISCONNECT, b"\0" + encode_properties({"session_expiry": 5}))
    yield "an expiry only in DISCONNECT", after(site.connect(), longer)


def wills(site):
    listener = subscriber(site, "will")

    def client(payload, **more):
        return site.connect("testator", will={"topic": "will", "payload": payload, "qos": 1, **more})

    client(b"polite").disconnect()
    client(b"dropped", content_type="t").socket.close()
    yield "a closed socket", describe(listener.receive())
    client(b"asked").disconnect(4)
    yield "DISCONNECT with 0x04", describe(listener.receive())
    client(b"failed").disconnect(0x80)
    yield "DISCONNECT with 0x80", describe(listener.receive())
    client(b"replaced")
    last = client(b"delayed", will_delay=3600)
    yield "a take-over", describe(listener.receive())
    last.socket.close()
    yield "a delay above the session's expiry", describe(listener.receive())


def permissions(site):
    name, vhost = f"mqtt-recorded-{site.vhost}", site.vhost
    site.api.put(path("users", name), {"password": "guest", "tags": ""})
    for version in 4, 5:
        refused = site.connect(version=version, login=name)
        yield f"version {version}, no access to the vhost", describe(refused.connack)
    site.api.put(path("permissions", vhost, name), {"configure": ".*", "write": ".*", "read": ".*"})
    only_own = {"exchange": "amq.topic", "write": "^own\\.{client_id}$", "read": "^own\\.{client_id}$"}
    site.api.put(path("topic-permissions", vhost, name), only_own)
    for version, topic in itertools.product((4, 5), ("own/me", "own/you")):
        client = site.connect("me", version=version, login=name)
        yield f"version {version}, publish to {topic}", publish(client, topic)
        client = site.connect("me", version=version, login=name)
        yield f"version {version}, subscribe to {topic}", [subscribe(client, topic), after(client, b"")]
    site.api.expect(204, "DELETE", path("users", name))


def operating(site):
    queue = path("queues", site.vhost, "full")
    site.api.put(queue, {"durable": True, "arguments": {"x-max-length": 0, "x-overflow": "reject-publish"}})
    site.api.expect(201, "POST", path("bindings", site.vhost, "e", "amq.topic", "q", "full"),
                    {"routing_key": "full"})
    client = site.connect()
    yield "a full queue", [publish(client, "full") for _ in range(3)][-1]
    site.api.expect(204, "DELETE", queue)
    client = subscriber(site, client_id="deleted", **PERSISTENT)
    site.api.expect(204, "DELETE", path("queues", site.vhost, "mqtt-subscription-deletedqos1"))
    if not getattr(site, "is_for_3", False):  # RabbitMQ 3.13 tells the client nothing.
        yield "the client's queue is deleted", answer(client)
    site.connect("deleted")
    limit = path("vhost-limits", site.vhost, "max-connections")
    site.api.expect(204, "PUT", limit, {"value": 0})
    for version in 4, 5:
        yield f"version {version}, a connection limit", describe(site.connect(version=version).connack)
    site.api.expect(204, "DELETE", limit)


SESSIONS = [connecting, connack_properties, unexpected_packets, publishing, subscribing, matching, delivering,
            retaining, resuming, wills, permissions, operating]
