"""No command or route drops one of two values of an option that narrows what it does."""
import pika
import pytest

from http_api import Api

HEADERS = {"ax": {"tenant": "a", "kind": "x"}, "ay": {"tenant": "a", "kind": "y"},
           "bx": {"tenant": "b", "kind": "x"}}
BOTH = ["--header", "tenant=a", "--header", "kind=x"]
MESSAGES = "queues/%2F/q/messages"


def fill(cluster, node="n1", queue="q"):
    with cluster.connect(node) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "classic"})
        for body, headers in HEADERS.items():
            channel.basic_publish("", queue, body, pika.BasicProperties(headers=headers, delivery_mode=2))


def found(cluster, *words):
    return [m["payload"] for m in cluster.json("n1", *words)["messages"]]


def test_repeated_filters_must_all_match(single):
    fill(single)
    assert found(single, "find_messages", *BOTH) == ["ax"]
    assert found(single, "browse", "q", "--body", "x", "--body", "a") == ["ax"]
    assert single.json("n1", "delete_messages", "q", *BOTH, "--dry-run")["counts"] == {"messages": 1}
    single.ctl("n1", "delete_messages", "q", *BOTH)
    assert found(single, "browse", "q") == ["ay", "bx"]
    single.await_log("n1", '--header "tenant=a" --header "kind=x"')


@pytest.mark.parametrize("query, body", [("?header=tenant%3Da&header=kind%3Dx", {}),
                                         ("", {"header": ["tenant=a", "kind=x"]}),
                                         ("?header=tenant%3Da", {"header": "kind=x"})])
def test_repeated_filters_of_a_route_must_all_match(single, query, body):
    fill(single)
    assert Api(single).expect(200, "POST", f"{MESSAGES}/delete{query}", body)["removed"] == 1
    assert found(single, "browse", "q") == ["ay", "bx"]


def test_other_options_are_refused_if_their_values_differ(single):
    fill(single)
    for command in ["delete_messages q --routing-key other --routing-key q",
                    "delete_messages q --all --limit 1 --limit 3", "delete_messages q --ids 1 --ids 2",
                    "delete_messages q --all --dry-run --dry-run=false", "purge_queue q -p other -p /",
                    "delete_queue q --if-empty --if-empty=false", "list_queues --filter a --filter q",
                    "rebalance --queue-pattern a --queue-pattern q",
                    "delete_messages q" + " --body x" * 17]:
        done = single.ctl("n1", *command.split(), check=False)
        assert done.returncode == 64 and "given" in done.stderr, command
    api = Api(single)
    for method, target, body in [("POST", f"{MESSAGES}/delete?routing_key=other&routing_key=q", {}),
                                 ("POST", f"{MESSAGES}/delete?routing_key=other", {"routing_key": "q"}),
                                 ("POST", f"{MESSAGES}/delete", b'{"header": "tenant=a", "header": "kind"}'),
                                 ("POST", f"{MESSAGES}/delete", {"header": []}),
                                 ("POST", f"{MESSAGES}/delete", {"header": ["kind", 7]}),
                                 ("POST", f"{MESSAGES}/delete", {"header": [["kind"]]}),
                                 ("POST", f"{MESSAGES}/delete?body", {}),
                                 ("POST", f"{MESSAGES}/delete", {"header": ["kind"] * 17}),
                                 ("DELETE", "queues/%2F/q?if-empty=true&if-empty=false", None),
                                 ("GET", f"{MESSAGES}?state=delayed&state=ready", None),
                                 ("GET", "queues?page=1&name=a&name=q", None)]:
        api.expect(400, method, target, body)
    same = ["--routing-key", "q", "--routing-key", "q", "--timeout", "50", "--timeout", "60"]
    assert found(single, "browse", "q", *same) == list(HEADERS)
