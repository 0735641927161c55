# SPDX-License-Identifier: Apache-2.0
"""migrate carries data at the limits of the protocols, or names what it cannot carry."""
from pathlib import Path

import pika
import pytest

from http_api import Api, path
from switch import OTHER_BROKERS, Switch, lone_broker
from warren import Cluster

pytestmark = pytest.mark.keeps_vhost("each test makes a vhost of its own")
ABOVE_FRAME_MAX = {"large": "x" * 200_000}


@pytest.fixture(scope="module")
def warren():
    with Cluster(1) as running:
        yield running


@pytest.fixture(scope="module", params=OTHER_BROKERS)
def other(request):
    with lone_broker(request.param, ("sharding",)) as running:
        yield running


@pytest.fixture
def roomy():
    """Unlike RabbitMQ, Warren takes no headers above its frame_max in any protocol."""
    with Cluster(1, conf="frame_max = 0\n") as running:
        yield running


@pytest.fixture
def s(other, warren):
    with Switch(other, warren) as switch:
        yield switch


def fill_around_large_headers(s, broker, kind):
    s.fill(broker, "q", kind, [0])
    Api(broker, login=f"{s.user}:s3cret").publish(
        "q", "1", s.vhost, properties={"headers": ABOVE_FRAME_MAX, "delivery_mode": 2})
    s.fill(broker, "q", kind, [2])


@pytest.mark.parametrize("kind", ["classic", pytest.param("quorum", marks=pytest.mark.long)])
def test_headers_above_frame_max_are_named_and_arrive_once_warren_allows_them(other, roomy, warren, kind):
    with Switch(roomy if isinstance(other, Cluster) else other, warren) as s:
        fill_around_large_headers(s, s.other, kind)
        if s.other is roomy:
            roomy.do("stop", "n1")
            conf = Path(roomy.root, "n1.conf")
            conf.write_text(conf.read_text().replace("frame_max = 0", ""))
            roomy.do("start", "n1")
            roomy.do("await", "n1")
            assert "frame_max" not in conf.read_text()
        row = s.run("--from", code=75)["messages", "q", "incomplete"]
        assert "frame_max allows" in row["detail"] and s.numbers(warren, "q") == [0]
        with Cluster(1, conf="frame_max = 0\n") as larger:
            s.warren = larger
            s.run("--from")
            taken = s.take(larger, "q")
        s.warren = warren
    assert [body for _, _, body in taken] == [b"1", b"2"]
    assert taken[0][1].headers["large"] == ABOVE_FRAME_MAX["large"]


def test_the_way_back_names_frame_max_and_doubles_no_message(other, roomy):
    with Switch(other, roomy) as s:
        s.run("--from")
        fill_around_large_headers(s, roomy, "classic")
        row = s.run("--to", "--keep-existing", code=75)["messages", "q", "incomplete"]
        assert "frame_max is 131072" in row["detail"]
        assert (s.numbers(other, "q"), s.numbers(roomy, "q")) == ([0], [1, 2])


def test_the_way_back_takes_headers_that_just_fit(s, other, warren):
    s.run("--from")
    s.fill(warren, "q", "classic", [])
    with s.channel(warren) as channel:
        # The header's frame then has exactly frame_max bytes.
        channel.basic_publish("", "q", "0", pika.BasicProperties(headers={"h": "x" * (131072 - 33)}))
    s.run("--to", "--keep-existing")
    assert s.numbers(other, "q") == [0]


@pytest.mark.parametrize("number", [2 ** 63, 10 ** 30, -2 ** 64])
@pytest.mark.parametrize("way", ["--from", "--to"])
def test_a_number_beyond_64_bits_is_named_with_its_policy(s, warren, way, number):
    def add_policies(definitions):
        definitions["policies"] += [
            {"vhost": "elsewhere", "name": name, "pattern": ".*", "definition": {"max-length": length}}
            for name, length in (("largest", 2 ** 63 - 1), ("endless", number))]

    with s.edited_answers(definitions=add_policies):
        done = s.call(way)
    assert done.returncode == 65 and "'max-length' of 'endless' in the vhost 'elsewhere'" in done.stderr
    Api(warren).expect(404, "GET", path("vhosts", s.vhost))


def test_a_modulus_hash_exchange_gets_the_warning_about_its_keys(s, other):
    with s.channel(other) as channel:
        channel.exchange_declare("shards", "x-modulus-hash", durable=True)
    for way in ("--from", "--to"):
        assert ("hash", "shards", "warning") in s.run(way, "--keep-existing")
