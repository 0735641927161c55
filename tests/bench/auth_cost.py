#!/usr/bin/env python3
"""Compares the message rate of a user of the HTTP back end, behind the cache, with that of a stored user.

Both run in turn on the same node. The service answers after a delay, and permissions are kept only briefly,
so that every run includes renewals. The target is a cost of at most 5 %.
"""
import argparse
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from auth_service import AuthService  # noqa: E402
from loads import BUSY, STREAM, perf  # noqa: E402
from warren import Cluster  # noqa: E402

CONF = """warren.workers = 1
          auth_backends.1 = internal
          auth_backends.2 = cache
          auth_cache.cached_backend = http
          mqtt.prefetch = 1000
          warren.auth.permission_ttl = 2000
       """
# For each scheme of a URI, the kind of port and the flags of warren-perf.
LOADS = {
    "amqp": ("amqp", BUSY),
    STREAM: ("stream", ""),
    "amqp10": ("amqp", BUSY),
    "mqtt": ("mqtt", BUSY),
    "stomp": ("stomp", BUSY),
}
LOGINS = ("guest:guest", "external:secret")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("schemes", nargs="*", default=list(LOADS), help=f"any of {', '.join(LOADS)}")
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--delay-ms", type=int, default=20, help="of each answer of the service")
    args = parser.parse_args()
    env = {"WARREN_PROTOCOLS": "mqtt stomp"}
    with AuthService() as service, Cluster(1, CONF + service.conf(), env) as node:
        account = service.add("external", answer=lambda *_: time.sleep(args.delay_ms / 1000))
        print("| Protocol | Stored user, messages/s | HTTP back end, messages/s | Cost | Requests |")
        print("|---|--:|--:|--:|--:|")
        for scheme in args.schemes:
            kind, flags = LOADS[scheme]
            account.requests.clear()
            rates: dict[str, list[float]] = {login: [] for login in LOGINS}
            for turn in range(args.rounds):
                for login in LOGINS[:: -1 if turn % 2 else 1]:
                    uri = f"{scheme}://{login}@127.0.0.1:{node.port('n1', kind)}"
                    rates[login].append(perf(uri, f"{flags} -z {args.seconds}")["received_per_s"])
            stored, external = (statistics.median(rates[login]) for login in LOGINS)
            cost = 1 - external / stored
            print(f"| {scheme} | {stored:,.0f} | {external:,.0f} | {cost:.1%} | {len(account.requests)} |")


if __name__ == "__main__":
    main()
