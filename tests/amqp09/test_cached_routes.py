"""A publisher's cached routes, and above all its last one, never stand in for another."""
import itertools


def test_each_message_follows_its_own_exchange_and_key(single):
    routes = list(itertools.product(["a", "ab"], ["bc", "c"]))  # Two of them spell the same when joined.
    sent = {route: [] for route in routes}
    with single.connect("n1") as connection:
        channel = connection.channel()
        for exchange, key in routes:
            channel.exchange_declare(exchange)
            channel.queue_declare(f"{exchange}.{key}", durable=True)
            channel.queue_bind(f"{exchange}.{key}", exchange, key)
        channel.confirm_delivery()
        for number, route in enumerate(itertools.chain.from_iterable(itertools.product(routes, repeat=2))):
            sent[route].append(b"%d" % number)
            channel.basic_publish(*route, sent[route][-1])
        for route, bodies in sent.items():
            received = [channel.basic_get(".".join(route), auto_ack=True)[2] for _ in range(len(bodies) + 1)]
            assert received == [*bodies, None]
