"""Filter expressions of AMQP 1.0, and what they select from one stream. It works with RabbitMQ too."""
from concurrent.futures import ThreadPoolExecutor

import pika

import amqp10
from amqp10_client import Client, split, stream_filter

PROPERTIES = ["id-1", b"guest", "orders", "Order placed", "/queues/q1", ("ulong", 7),
              ("symbol", "text/plain"), ("symbol", "gzip"), ("timestamp", 4102444800000),
              ("timestamp", 1700000000000), "A", ("uint", 9), "B"]
MESSAGES = [
    ([True, ("ubyte", 7)], PROPERTIES, {
        "color": "blue", "n": 10, "price": 9.5, "flag": True, "order-status": "new", "name": "John Q Doe",
        "bytes": b"\x01\xab", "when": ("timestamp", 5000), "sign": "&p:x", "größe": "é😎"}),
    ([True], [("uuid", bytes(16)), None, None, "Reorder", None, b"\x01\x02"], {
        "color": ("symbol", "red"), "n": ("ubyte", 3), "price": ("float", 20.0), "flag": False,
        "name": "_foo", "quote": "It's", "nothing": None}),
    ([True, ("ubyte", 0)], None, {"color": 5, "n": ("int", -7), "price": 10, "flag": "true", "name": "100%\n",
                                  "big": ("ulong", (1 << 64) - 1)}),
    (None, None, None),
]
SQL = r"""
TRUE
FALSE
color = 'blue'
a.color = "red"
application_properties.color <> 'blue'
color != 'red'
NOT color = 'blue'
NOT (color > 3)
color > 'c'
color <= 'blue'
n = 10.0
n >= 3 AND n < 10
price > 9.5
price = 1.0E1
price = 95E-1
price < +10
price > .5
price > 10.
n = -7
-n = 7
- -n = 3
n + 2 * 3 = 16
(n + 2) * 3 = 15
n - 1 - 1 = 8
n / 4 = 2
n / 4 = 2.5
n / 4 = -1
n / 4.0 = 2.5
n % 4 = 2
n % 4 = -3
NOT (n / 0 = 1)
NOT (price / 0.0 = 1)
NOT (n % 0 = 1)
NOT (price % 2 = 1)
NOT (color + 1 = 2)
big > 9223372036854775807
big = 18446744073709551615
big + 1 > big
n * 9223372036854775807 > 0
flag
NOT flag
flag = TRUE
flag <> FALSE
flag > FALSE
NOT (flag > FALSE)
flag OR n = 3
flag AND n = 10
missing = 1 OR n = 3
NOT (missing = 1 AND n = 3)
NOT (missing = 1 OR n = 3)
n = 3 OR n = 10 AND flag
(n = 3) = TRUE
n IS NULL
n IS NOT NULL
nothing IS NULL
(n + 1) IS NULL
color IN ('blue', 'red')
color NOT IN ('blue', 'green')
n IN (3, 10.0, 'x')
n NOT IN (3, missing)
n IN (1 + 2, -7)
flag IN (TRUE)
name LIKE 'John%'
name NOT LIKE 'John%'
name LIKE '%o%o%'
name LIKE 'John _ Doe'
name LIKE '%_oe'
name LIKE '_foo'
name LIKE '\_%' ESCAPE '\'
name LIKE '%!%_' ESCAPE '!'
name LIKE '%'
name LIKE ''
name LIKE 'john%'
name LIKE 'J.hn%'
color NOT LIKE 'b%'
[größe] LIKE '__'
[größe] = 'é😎'
quote = 'It''s'
[order-status] = 'new'
a.[order-status] = 'new'
[p.subject] = 'Reorder'
bytes = 0x01AB
bytes = 0x01ab
when = 5000
when < UTC()
h.priority = 7
header.priority = 4
h.priority IS NULL
p.message_id = 'id-1'
p.message_id = 0x00000000000000000000000000000000
properties.user_id = 'guest'
p.user_id = 0x6775657374
p.to = 'orders' AND p.reply_to = '/queues/q1'
p.subject LIKE '%rder%'
p.correlation_id = 7
p.correlation_id = 0x0102
p.content_type = 'text/plain' AND p.content_encoding IN ('gzip')
p.absolute_expiry_time > UTC() AND p.creation_time < UTC() - 3600000
p.group_id = 'A' AND p.group_sequence % 3 = 0 AND p.reply_to_group_id = 'B'
n
n + 1
'text'
n BETWEEN 1 AND 5
n = 3 or n = 10
flag = true
n =
n = 3 n
(n = 3
n = 1 = 2
color = 'blue
color IN ()
n = NULL
name LIKE name
name LIKE 'a' ESCAPE 'ab'
name LIKE 'a!' ESCAPE '!'
name LIKE '!John%' ESCAPE '!'
bytes = 0x1
p.unknown = 1
h.ttl = 1
m.x = 1
x.y = 1
_x = 1
größe = 1
order-status = 'new'
LOWER(color) = 'blue'
EXISTS(color)
lower = 1
n = INF
n = 1E999
[] = 1
""".strip().splitlines()


def symbols(pairs):
    return {("symbol", key): value for key, value in pairs.items()}


def expression(descriptor, value, key=None):
    """One entry of a source's filter set."""
    encoded = amqp10.encode(("symbol" if isinstance(descriptor, str) else "ulong", descriptor))
    return {("symbol", key or str(descriptor)): ("raw", b"\0" + encoded + amqp10.encode(value))}


def sql(text):
    return expression("amqp:sql-filter", text, "sql-filter")


def properties(**fields):
    return expression("amqp:properties-filter", symbols({k.replace("_", "-"): v for k, v in fields.items()}))


def application(**pairs):
    return expression("amqp:application-properties-filter", pairs)


NAMES = ("message_id", "user_id", "to", "subject", "reply_to", "correlation_id", "content_type",
         "content_encoding", "absolute_expiry_time", "creation_time", "group_id", "group_sequence",
         "reply_to_group_id")
CASES = {text: sql(text) for text in SQL} | {
    "SQL that is empty": sql(""),
    "SQL of 199 tokens": sql(" OR ".join(["flag"] * 100)),
    "SQL of 201 tokens": sql(" OR ".join(["flag"] * 101)),
    "SQL of 4,096 characters": sql("color <> '" + "é" * 4085 + "'"),
    "SQL of 4,097 characters": sql("color <> '" + "x" * 4086 + "'"),
    "SQL that is a number": sql(1),
    "SQL by its code": expression(0x120, "flag", "sql-filter"),
    "SQL under another key": expression("amqp:sql-filter", "flag"),
    "SQL and then properties": sql("n = 3") | application(n=10),
    "properties and then SQL": application(n=10) | sql("n = 3"),
    "every property": properties(**dict(zip(NAMES, PROPERTIES))),
    "a prefix": properties(subject="&p:Order"),
    "a suffix": properties(subject="&s:order"),
    "a prefix of a symbol": properties(content_type=("symbol", "&p:text/")),
    "a prefix of an id": properties(message_id="&p:id"),
    "a uuid": properties(message_id=("uuid", bytes(16))),
    "a binary id": properties(correlation_id=b"\x01\x02"),
    "one property of two differs": properties(to="orders", subject="Reorder"),
    "a property of the wrong type": properties(subject=1),
    "a null property": properties(subject=None),
    "an unknown property": properties(colour="blue"),
    "no property": properties(),
    "properties by their code": expression(0x173, symbols({"to": "orders"})),
    "properties in a list": expression(0x173, ["to"]),
    "a string": application(color="blue"),
    "a string for a symbol": application(color="red"),
    "a symbol for a string": application(color=("symbol", "blue")),
    "a number of another type": application(n=3),
    "an integer for a float": application(price=20),
    "a boolean": application(flag=False),
    "a timestamp": application(when=("timestamp", 5000)),
    "a null": application(nothing=None),
    "an ampersand": application(sign="&&p:x"),
    "a lone ampersand": application(sign="&x"),
    "an empty prefix": application(color="&p:"),
    "a list": application(color=["blue"]),
    "a symbol as a key": expression(0x174, symbols({"color": "blue"})),
    "no application property": application(),
    "16 entries": application(**{f"k{i}": 1 for i in range(16)}),
    "17 entries": application(**{f"k{i}": 1 for i in range(17)}),
    "both kinds": properties(subject="&s:r") | application(n=3),
    "two of one kind": application(color="blue") | expression(0x174, {"n": 3}),
}
FIRST = stream_filter("rabbitmq:stream-offset-spec", "first")
CREDIT = 10


def select(port, filters):
    with Client(port).open().begin() as c:
        try:
            handle = c.receiver("/queues/filtered", FIRST | filters)
            deliveries, _ = c.drain(handle, 0, CREDIT)
        except (AssertionError, AttributeError):
            return "the session fails"
        in_force = [key.decode() for key in c.attached.fields[5].fields[7] if b"offset" not in key]
        return [sorted(in_force), [split(delivery.message)[1][b"x-stream-offset"] for delivery in deliveries]]


def observe(port):
    """Returns for each case the keys of the filters that are in force, and the messages that arrive."""
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port)) as old, \
            Client(port).open().begin() as c:
        channel = old.channel()
        channel.queue_declare("filtered", durable=True, arguments={"x-queue-type": "stream"})
        try:
            sender = c.sender("/queues/filtered")
            for header, fields, pairs in MESSAGES:
                assert c.publish(sender, amqp10.message(b"m", header, None, fields, pairs)).name == "accepted"
            with ThreadPoolExecutor(16) as pool:
                return dict(zip(CASES, pool.map(lambda filters: select(port, filters), CASES.values())))
        finally:
            channel.queue_delete("filtered")
