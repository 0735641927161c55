"""pika against a three-node cluster: every operation of the first version, and RabbitMQ's answers to mistakes."""
import os

import pika
import pytest
from pika.exceptions import AMQPConnectionError, ChannelClosedByBroker, ConnectionClosedByBroker, UnroutableError

from waiting import LIMIT_S, wait_until
from warren import CONNECTION_LIMITS, QUORUM, Consumer


def test_messages_of_all_sizes_pass_any_pair_of_nodes_unchanged_and_in_order(cluster):
    for publish_at in ("n1", "n2", "n3"):
        for consume_at in ("n1", "n2", "n3"):
            queue = f"trip-{publish_at}-{consume_at}"
            p, s = cluster.connect(publish_at), cluster.connect(consume_at)
            ch = p.channel(); ch.confirm_delivery()
            ch.queue_declare(queue, durable=True, arguments=QUORUM)
            sent = [os.urandom(n) for n in (0, 1, 100, 4096, 131064, 131065, 300000)]
            for body in sent: ch.basic_publish("", queue, body, pika.BasicProperties(content_type="x/y", headers={"a": 1, "b": "two", "c": [1, 2]}, message_id="m", delivery_mode=2))
            sc = s.channel()
            got = []
            for method, properties, body in sc.consume(queue, inactivity_timeout=LIMIT_S):
                if method is None: break
                got.append(body); sc.basic_ack(method.delivery_tag)
                assert properties.headers == {"a": 1, "b": "two", "c": [1, 2]} and properties.content_type == "x/y", f"properties changed: {properties}"
                assert method.routing_key == queue and method.exchange == "" and not method.redelivered, f"delivered as {method}"
                if len(got) == len(sent): break
            sc.cancel()
            assert got == sent, f"{queue}: {len(got)} of {len(sent)} bodies, equal: {[a == b for a, b in zip(got, sent)]}"
            p.close(); s.close()


def test_every_kind_of_binding_routes_as_in_rabbitmq(cluster):
    """direct, fanout, topic, headers, exchange to exchange, alternate exchange."""
    k = cluster.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    for q in "abcd": ch.queue_declare(f"x-{q}", durable=True, arguments=QUORUM)
    for kind in ("direct", "fanout", "topic", "headers"): ch.exchange_declare(f"x-{kind}", kind, durable=True)
    ch.exchange_declare("x-alternate", "fanout", durable=True)
    ch.exchange_declare("x-with-alternate", "direct", durable=True, arguments={"alternate-exchange": "x-alternate"})
    ch.queue_bind("x-d", "x-alternate")
    ch.queue_bind("x-a", "x-direct", "k1"); ch.queue_bind("x-b", "x-direct", "k1"); ch.queue_bind("x-b", "x-direct", "k2")
    ch.queue_bind("x-a", "x-fanout"); ch.queue_bind("x-b", "x-fanout")
    ch.queue_bind("x-a", "x-topic", "stock.*.nyse"); ch.queue_bind("x-b", "x-topic", "stock.#"); ch.queue_bind("x-c", "x-topic", "#")
    ch.queue_bind("x-a", "x-headers", arguments={"x-match": "all", "h": 1, "i": "two"}); ch.queue_bind("x-b", "x-headers", arguments={"x-match": "any", "h": 1, "i": "two"})
    ch.exchange_bind("x-fanout", "x-direct", "e2e")
    def check(where, key, queues, headers=None):
        ch.basic_publish(where, key, b"m", pika.BasicProperties(headers=headers))
        got = ""
        for q in "abcd":
            while True:
                m, _, _ = ch.basic_get(f"x-{q}", auto_ack=True)
                if m is None: break
                got += q
        assert got == queues, f"{where} '{key}' {headers}: went to '{got}', expected '{queues}'"
    check("x-direct", "k1", "ab"); check("x-direct", "k2", "b"); check("x-direct", "none", ""); check("x-direct", "e2e", "ab")
    check("x-fanout", "any", "ab")
    check("x-topic", "stock.ibm.nyse", "abc"); check("x-topic", "stock", "bc"); check("x-topic", "bond.ibm.nyse", "c"); check("x-topic", "", "c")
    check("x-headers", "", "ab", {"h": 1, "i": "two"}); check("x-headers", "", "b", {"h": 1}); check("x-headers", "", "", {"h": 2})
    check("x-with-alternate", "nowhere", "d")
    ch.queue_unbind("x-b", "x-direct", "k1"); check("x-direct", "k1", "a")
    ch.exchange_delete("x-fanout"); check("x-direct", "e2e", "")
    k.close()


def test_an_unroutable_message_is_returned_only_if_mandatory(cluster):
    k = cluster.connect("n2"); ch = k.channel(); ch.confirm_delivery()
    with pytest.raises(UnroutableError) as returned:
        ch.basic_publish("", "no-such-queue", b"m", mandatory=True)
    r = returned.value.messages[0]
    assert (r.method.reply_code, r.method.reply_text, r.body) == (312, "NO_ROUTE", b"m")
    ch.basic_publish("", "no-such-queue", b"m")  # Without mandatory: dropped and confirmed.
    k.close()


def test_requeue_keeps_order_flags_and_counts(cluster):
    """Requeue order, redelivered, delivery counts (data-plane 1.13, 4.4)."""
    k = cluster.connect("n1"); ch = k.channel(); ch.confirm_delivery()
    ch.queue_declare("settle", durable=True, arguments=QUORUM)
    for i in range(3): ch.basic_publish("", "settle", str(i).encode())
    def get(): return ch.basic_get("settle")
    m0, p0, b0 = get()
    assert b0 == b"0" and not m0.redelivered and not (p0.headers or {}).get("x-delivery-count") and m0.message_count == 2, f"first get: {m0} {p0} {b0}"
    ch.basic_nack(m0.delivery_tag, requeue=True)
    def again():
        m, p, b = get()
        return (m, p, b) if m else None
    m, p, b = wait_until(again)
    assert b == b"0" and m.redelivered, f"after nack: {b} redelivered={m.redelivered}"
    assert not (p.headers or {}).get("x-delivery-count"), f"nack counted as a failure: {p.headers}"
    assert (p.headers or {}).get("x-acquired-count") == 1, f"x-acquired-count after one nack: {p.headers}"
    ch.basic_reject(m.delivery_tag, requeue=True)
    m, p, b = wait_until(again)
    assert b == b"0" and (p.headers or {}).get("x-delivery-count") == 1, f"after reject: {b} {p.headers}"
    ch.basic_reject(m.delivery_tag, requeue=False)
    m, p, b = wait_until(again)
    assert b == b"1", f"a rejected message without requeue came back, or order is lost: {b}"
    m2, p2, b2 = wait_until(again)
    k.close()  # Holding 1 and 2: both come back, flagged, with a failure.
    k = cluster.connect("n3"); ch = k.channel()
    back = []
    def take():
        m, p, b = ch.basic_get("settle", auto_ack=True)
        if m: back.append((b, m.redelivered, (p.headers or {}).get("x-delivery-count")))
        return len(back) == 2
    wait_until(take)
    assert back == [(b"1", True, 1), (b"2", True, 1)], f"after the channel died: {back}"
    m, _, _ = ch.basic_get("settle")
    assert not m, "there is a message too many"
    k.close()


def test_prefetch_bounds_unacknowledged_deliveries(cluster):
    k = cluster.connect("n2"); ch = k.channel(); ch.confirm_delivery()
    ch.queue_declare("prefetch", durable=True, arguments=QUORUM)
    for i in range(20): ch.basic_publish("", "prefetch", str(i).encode())
    ch.basic_qos(prefetch_count=5)
    got = []
    ch.basic_consume("prefetch", lambda ch, m, p, b: got.append((m.delivery_tag, b)))

    def stops_at(count):
        wait_until(lambda: len(got) >= count or k.process_data_events(0.05), f"{count} deliveries", step_s=0)
        k.sleep(0.5)
        assert len(got) == count

    stops_at(5)
    ch.basic_ack(got[2][0], multiple=True)
    stops_at(8)
    assert [b for _, b in got] == [str(i).encode() for i in range(8)], f"order: {got}"
    k.close()


def test_the_single_active_consumer_goes_on_when_its_successor_is_cancelled(cluster):
    cluster.declare("n1", "single", dict(QUORUM, **{"x-single-active-consumer": True}))
    active = Consumer(cluster, "n2", "single", ack=False)
    active.start()
    with cluster.connect("n3") as k:
        ch = k.channel(); ch.confirm_delivery()
        ch.basic_publish("", "single", b"p:0:")
        active.wait_for([0])
        tag = ch.basic_consume("single", print, arguments={"x-priority": 5})
        ch.basic_publish("", "single", b"p:1:")
        ch.basic_cancel(tag)
    active.wait_for([1])
    active.stop()


def test_a_consumer_of_a_deleted_queue_is_told(cluster):
    k = cluster.connect("n1"); ch = k.channel()
    ch.queue_declare("doomed", durable=True, arguments=QUORUM)
    seen = []
    ch.add_on_cancel_callback(lambda f: seen.append(f))
    ch.basic_consume("doomed", lambda *a: None)
    o = cluster.connect("n3"); o.channel().queue_delete("doomed"); o.close()
    wait_until(lambda: (k.process_data_events(0.05), seen)[1])
    k.close()


def test_counts_in_declare_ok_purge_ok_and_delete_ok(cluster):
    k = cluster.connect("n3"); ch = k.channel(); ch.confirm_delivery()
    ch.queue_declare("counted", durable=True, arguments=QUORUM)
    for i in range(7): ch.basic_publish("", "counted", b"m")
    n = ch.queue_declare("counted", passive=True).method
    assert (n.message_count, n.consumer_count) == (7, 0), f"passive declare: {n}"
    n = ch.queue_purge("counted").method.message_count
    assert n == 7, f"purged {n}"
    assert ch.queue_declare("counted", passive=True).method.message_count == 0, "not empty after the purge"
    ch.basic_publish("", "counted", b"m")
    assert ch.queue_delete("counted").method.message_count == 1, "delete-ok count"
    k.close()


# Node, reply code, part of the reply text, and what the client does.
CHANNEL_ERRORS = {
    "404 for a queue that is not there": ("n1", 404, "NOT_FOUND - no queue 'nope' in vhost '/'", lambda ch: ch.queue_declare("nope", passive=True)),
    "404 for consuming from nowhere": ("n2", 404, "no queue 'nope' in vhost '/'", lambda ch: ch.basic_consume("nope", print)),
    "404 for an exchange that is not there": ("n3", 404, "no exchange 'nope' in vhost '/'", lambda ch: (ch.basic_publish("nope", "k", b"m"), ch.queue_declare("still-here", passive=True))),
    "406 for another argument": ("n1", 406, "inequivalent arg 'x-max-length'", lambda ch: (ch.queue_declare("args", durable=True, arguments=QUORUM), ch.queue_declare("args", durable=True, arguments=dict(QUORUM, **{"x-max-length": 5})))),
    "406 for an unknown delivery tag": ("n1", 406, "unknown delivery tag 7", lambda ch: (ch.basic_ack(7), ch.queue_declare("still-here", passive=True))),
    "403 for a reserved name": ("n1", 403, "queue name 'amq.mine' contains reserved prefix 'amq.*'", lambda ch: ch.queue_declare("amq.mine", durable=True, arguments=QUORUM)),
    "406 for an unknown exchange type": ("n1", 406, "unknown exchange type 'x-odd'", lambda ch: ch.exchange_declare("odd", "x-odd")),
    "406 for an exclusive quorum queue": ("n2", 406, "invalid property 'exclusive-owner'", lambda ch: ch.queue_declare("mine", exclusive=True, arguments=QUORUM)),
}
CONNECTION_ERRORS = {
    "530 for a consumer tag used twice": ("n1", 530, "attempt to reuse consumer tag 'one'", lambda ch: (ch.queue_declare("tags", durable=True, arguments=QUORUM), ch._impl.basic_consume("tags", print, consumer_tag="one"), ch._impl.consumer_tags.clear() if hasattr(ch._impl, "consumer_tags") else None, ch._impl._consumers.clear(), ch._impl.basic_consume("tags", print, consumer_tag="one"), ch.queue_declare("tags", passive=True))),
}


@pytest.mark.parametrize("node, code, text, mistake", CHANNEL_ERRORS.values(), ids=CHANNEL_ERRORS)
def test_a_mistake_closes_only_the_channel(cluster, node, code, text, mistake):
    cluster.declare(node, "still-here")
    with cluster.connect(node) as connection:
        with pytest.raises(ChannelClosedByBroker) as closed:
            mistake(connection.channel())
        assert closed.value.reply_code == code and text in closed.value.reply_text
        connection.channel().queue_declare("still-here", durable=True, arguments=QUORUM)


@pytest.mark.parametrize("node, code, text, mistake", CONNECTION_ERRORS.values(), ids=CONNECTION_ERRORS)
def test_a_mistake_closes_the_connection(cluster, node, code, text, mistake):
    with pytest.raises(ConnectionClosedByBroker) as closed:
        mistake(cluster.connect(node).channel())
    assert closed.value.reply_code == code and text in closed.value.reply_text


def test_a_wrong_password_is_refused_with_403(cluster):
    with pytest.raises(AMQPConnectionError) as refusal:
        pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", cluster.port("n1"), credentials=pika.PlainCredentials("guest", "wrong"), **CONNECTION_LIMITS))
    assert "ACCESS_REFUSED" in repr(refusal.value) and "403" in repr(refusal.value)
