"""The hash and random exchange types, and alternate exchanges, as far as their answers are predictable."""
from amqp_raw import Broker, Connection
from protocol_scenarios import mistake, scenario

Step = tuple[str, dict[str, object]]


def exchange(name: str, kind: str, arguments: dict[str, object] | None = None) -> Step:
    return "exchange.declare", {"exchange": name, "type": kind, "arguments": arguments or {}}


def bind(queue: str, source: str, key: str) -> Step:
    return "queue.bind", {"queue": queue, "exchange": source, "routing_key": key}


def prepare(c: Connection, *steps: Step) -> None:
    for name, fields in steps:
        c.hush(lambda name=name, fields=fields: c.call(1, name, **fields))


def spread(b: Broker, source: str, queues: list[str], messages: list[tuple[str, dict[str, object]]]) -> None:
    """Publishes, then notes how many messages arrived in how many queues, and empties them."""
    c = b.login()
    c.is_quiet = True
    c.call(1, "confirm.select")
    for key, properties in messages:
        c.publish(source, key, props=properties)
        c.until("basic.ack")
    counts = [c.call(1, "queue.purge", queue=queue).message_count for queue in queues]
    b.note(f"{source}: {sum(counts)} of {len(messages)} messages, in {sum(map(bool, counts))} queues")
    c.close()


def three_queues(b: Broker) -> tuple[Connection, list[str]]:
    c = b.login()
    queues = ["a~", "b~", "c~"]
    for queue in queues:
        c.declare(queue)
    return c, queues


MANY_KEYS: list[tuple[str, dict[str, object]]] = [(f"key{i}", {}) for i in range(60)]
ONE_KEY: list[tuple[str, dict[str, object]]] = [("key", {"message_id": f"m{i}"}) for i in range(60)]


@scenario
def exchange_type_consistent_hash(b: Broker) -> None:
    c, queues = three_queues(b)
    kind = "x-consistent-hash"
    mistake(b, "both", exchange("no~", kind, {"hash-header": "h", "hash-property": "message_id"}))
    mistake(b, "unknown property", exchange("no~", kind, {"hash-property": "app_id"}))
    mistake(b, "declare", exchange("weights~", kind))
    mistake(b, "another type", exchange("weights~", "direct"))
    mistake(b, "other arguments", exchange("weights~", kind, {"hash-header": "h"}))
    for key in ("1", "+2", "007", "10000", "10001", "99999999999999999999", "0", "-1", "", "x", "1.5", " 1"):
        if not (b.is_for_3 and key.startswith("999")):  # That would take all of its memory.
            mistake(b, f"weight '{key}'", bind("a~", "weights~", key))
    sources = {"key~": {}, "header~": {"hash-header": "h"}}
    sources |= {f"{name}~": {"hash-property": name} for name in ("message_id", "correlation_id", "timestamp")}
    for name, arguments in sources.items():
        prepare(c, exchange(name, kind, arguments), *(bind(queue, name, "1") for queue in queues))
        spread(b, name, queues, MANY_KEYS)
        spread(b, name, queues, ONE_KEY)
    spread(b, "header~", queues, [("key", {"headers": {"h": i}}) for i in range(60)])
    spread(b, "header~", queues, [(f"key{i}", {"headers": {"h": "same"}}) for i in range(60)])
    spread(b, "correlation_id~", queues, [("key", {"correlation_id": f"c{i}"}) for i in range(60)])
    spread(b, "timestamp~", queues, [("key", {"timestamp": 1700000000 + i}) for i in range(60)])


@scenario
def exchange_type_modulus_hash_and_random(b: Broker) -> None:
    c, queues = three_queues(b)
    for name, kind in (("modulus~", "x-modulus-hash"), ("random~", "x-random")):
        mistake(b, "declare", exchange(name, kind))
        spread(b, name, queues, MANY_KEYS[:1])
        prepare(c, *(bind(queue, name, f"any key {queue}") for queue in queues))
        spread(b, name, queues, MANY_KEYS)
        spread(b, name, queues, ONE_KEY)


@scenario
def exchange_type_local_random(b: Broker) -> None:
    c = b.login()
    queues = ["a~", "b~", "c~"]
    for queue in queues:
        c.declare(queue, x_queue_type="classic")
    c.declare("quorum~")
    mistake(b, "declare", exchange("local~", "x-local-random"))
    mistake(b, "a key", bind("a~", "local~", "key"))
    mistake(b, "a quorum queue", bind("quorum~", "local~", ""))
    mistake(b, "an exchange", ("exchange.bind", {"destination": "amq.fanout", "source": "local~"}))
    prepare(c, *(bind(queue, "local~", "") for queue in queues))
    spread(b, "local~", queues, ONE_KEY)


N, CITY = '{\'ident\',<<"n">>}', '{\'ident\',<<"city">>}'
SELECTORS = [
    "true", "false", f"{{'>',{N},1}}", f"{{'<=',{N},1.5}}", f"{{'<>',{N},2}}", f"{{'=',{{'-',{N}}},-2}}",
    f"{{'=',{{'/',{{'*',{{'+',{N},1}},3}},2}},4.5}}", f"{{'>=',{{'-',{N},1}},1.0E0}}",
    f"{{'between',{N},2,3}}", f"{{'not_between',{N},{{'range',2,3}}}}", f"{{'not',{{'between',1,2,{N}}}}}",
    f"{{'is_null',{N}}}", f"{{'not_null',{CITY}}}", f"{{'not',{{'=',{CITY},<<\"Bern\">>}}}}",
    f"{{'like',{CITY},<<\"B%\">>,no_escape}}", f"{{'not_like',{CITY},<<\"_ern\">>,no_escape}}",
    f"{{'like',{CITY},<<\"50!%\">>,<<\"!\">>}}", f"{{'like',{CITY},<<\"50\\\\%\">>,<<\"\\\\\">>}}",
    f"{{'in',{CITY},[<<\"Bern\">>,<<\"Köln\">>]}}", f"{{'not_in',{CITY},[<<\"Bern\">>]}}",
    f"{{'in',{N},[1,3]}}",
    f"{{'in',{CITY},[{','.join(f'<<{chr(34)}{i}%{chr(34)}>>' for i in range(300))}]}}",
    f"{{'or',{{'>',{N},1}},{{'ident',<<\"on\">>}}}}", f"{{'and',{{'>',{N},1}},{{'not_null',{CITY}}}}}",
    "{'=',{'ident',<<\"on\">>},false}", f"{{'=',{N},<<\"1\">>}}",
]
HEADERS: list[dict[str, object]] = [
    {}, {"n": 1}, {"n": 2, "city": "Bern"}, {"n": 3, "city": "Köln"}, {"n": 1 << 30, "city": "50%"},
    {"city": "Berlin", "on": True}, {"city": "500", "on": False},
]


def select(queue: str, selector: str, verb: str = "queue.bind") -> Step:
    arguments = {"rjms_erlang_selector": selector + ".", "rjms_version": "3.4.0"}
    return verb, {"queue": queue, "exchange": "jms~", "routing_key": "topic", "arguments": arguments}


@scenario
def exchange_type_jms_topic(b: Broker) -> None:
    mistake(b, "declare", exchange("jms~", "x-jms-topic", {"rjms_version": "3.4.0"}))
    c = b.login()
    c.declare("q~", x_queue_type="classic")
    c.is_quiet = True
    c.call(1, "confirm.select")
    for selector in SELECTORS:
        prepare(c, select("q~", selector))
        counts = []
        for headers in HEADERS:
            c.publish("jms~", "any key", props={"headers": headers})
            c.until("basic.ack")
            counts.append(c.call(1, "queue.purge", queue="q~").message_count)
        b.note(f"{selector[:90]}: {counts}")
        prepare(c, select("q~", selector, "queue.unbind"))
    if b.is_for_3:
        return  # A malformed selector ends the connection.
    for selector in ("{'>',", "{'frobnicate',1}", f"{{'like',{CITY},<<\"a\">>,<<\"ab\">>}}", "n > 1"):
        refused = b.login()
        refused.is_quiet = True
        refused.send(1, *select("q~", selector)[:1], **select("q~", selector)[1])
        answer = refused.until("channel.close")
        b.note(f"{selector}: {answer.reply_code}, {'invalid JMS selector' in str(answer.reply_text)}")
