"""A plain listing is written straight from its rows. It must equal the one that is made of objects."""
import json
import urllib.request

import pytest

from http_api import Api

ODD_NAME = 'a"\\\x01\t é😀'
CHANGING = {"idle_since", "memory", "disk_writes", "disk_reads", "term", "last_index", "commit_index",
            "applied_index"}


@pytest.fixture
def api(single):
    with single.connect("n1") as connection:
        channel = connection.channel()
        for kind in "classic", "quorum", "stream":
            channel.queue_declare(kind + ODD_NAME, durable=True, arguments={"x-queue-type": kind})
            channel.queue_bind(kind + ODD_NAME, "amq.topic", ODD_NAME, {"nested": {"bytes": b"\xff\0"}})
        channel.queue_declare("expiring", durable=True, arguments={"x-message-ttl": 5})
    client = Api(single)
    client.put("policies/%2F/short", {"pattern": "^quorum", "definition": {"max-length": 3}})
    return client


def without_repeated_keys(pairs):
    assert len(dict(pairs)) == len(pairs)
    return {key: "changes" if key in CHANGING else value for key, value in pairs}


def get(api, target):
    request = urllib.request.Request(f"http://127.0.0.1:{api.port}/api/{target}",
                                     headers={"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
        return json.load(answer, object_pairs_hook=without_repeated_keys)


@pytest.mark.parametrize("target", ["queues?", "queues?page=2&page_size=3", "queues?disable_stats=true",
                                    "exchanges?", "exchanges?disable_stats=true", "bindings?", "policies?",
                                    "exchanges/%2F/amq.topic/bindings/source?", "users?", "vhosts?"])
def test_both_ways_give_the_same_answer(api, target):
    direct, of_objects = get(api, target), get(api, f"{target}&columns=")
    assert direct
    if "disable_stats" in target:  # Any `columns` turns that off.
        assert not [key for row in direct for key in row if key.endswith(("_details", "message_stats"))]
        of_objects = [{key: whole[key] for key in row} for row, whole in zip(direct, of_objects, strict=True)]
    # A vhost's byte rates change with each sample, which may fall before or after the second request.
    assert of_objects in (direct, get(api, target))
