"""Three nodes hold a fleet of MQTT devices, while all of them reconnect and a node is killed.

The sessions' queues are classic queues on raft, as in all our deployments for several nodes.
FLEET_SCALE=0.1 takes a tenth of the fleet. FLEET_CONF adds lines to the configuration.
"""
import os
import signal

import pytest

from fleet import DEVICE_FILTERS, Fleet, complaints
from flood import IS_SANITIZED, MB
from turns import TURN_MAX_MS, TURN_MAX_STEPS, now_ms, peak, read_turns
from waiting import wait_until
from warren import AS_SHIPPED, IS_BENCH, Cluster, log_phrase

pytestmark = [pytest.mark.alone, pytest.mark.unsampled, pytest.mark.timeout(7200)]
SCALE = float(os.environ.get("FLEET_SCALE", "1"))
SESSIONS, CONNECTED, RETAINED = (int(count * SCALE) for count in (100_000, 15_000, 200_000))
WATERMARK_MB = 8000 if IS_SANITIZED else 600
KILLED = "n3"
AT_ONCE = 2000  # The devices that connect at the same time, where not all do.


class Run:
    """Prints the figures of each phase, and collects what is wrong, so that one run shows all of it."""

    def __init__(self, cluster, fleet):
        self.cluster, self.fleet = cluster, fleet
        self.nodes, self.wrong, self.since_ms = ["n1", "n2", "n3"], [], now_ms()

    def finish(self, phase, **options):
        result = self.fleet.wait(**options)
        self.note(phase, complaints(result, None if KILLED in self.nodes else 2))
        turns, self.since_ms = read_turns(self.cluster, self.since_ms, self.nodes), now_ms()
        steps, steps_where = peak(turns, "steps", "steps_doing")
        cpu_ms, where = peak(turns, "cpu_ms", "doing")
        memory = "/".join(f"{self.cluster.memory(node) / MB:.0f}" for node in self.nodes)
        print(f"# {phase}: {result.seconds:.1f} s, {memory} MB, longest turn {cpu_ms} ms ({where})")
        if steps > TURN_MAX_STEPS:
            self.note(phase, [f"a turn took {steps} steps on {steps_where}"])
        if IS_BENCH and cpu_ms > TURN_MAX_MS:
            self.note(phase, [f"a turn took {cpu_ms} ms on {where}"])
        assert result.is_done, self.wrong

    def note(self, phase, found):
        for text in found:
            print(f"# WRONG in '{phase}': {text}", flush=True)
            self.wrong.append(f"{phase}: {text}")

    def leaders(self):
        def read():
            rows = self.cluster.json("n1", "list_queues", "name", "leader")
            found = {row["name"]: row["leader"] for row in rows}
            for row in self.cluster.json("n1", "metadata_store_status"):
                if row["Raft State"] == "leader":
                    found["the metadata store"] = row["Node Name"]
            return found if len(found) > SESSIONS and all(found.values()) else None

        return wait_until(read, "every queue to have a leader", limit_s=600, step_s=2)

    def kill(self):
        self.nodes.remove(KILLED)
        os.kill(self.cluster.pid(KILLED), signal.SIGKILL)


def fill(run):
    fleet = run.fleet
    fleet.start("open", "hub", count=10)
    fleet.start("publish", "hub", topic="state/{message}/value", count=RETAINED // 10, size=200, retain=True)
    run.finish(f"{RETAINED:,} retained messages")
    fleet.start("open", "device", DEVICE_FILTERS, first=CONNECTED, count=SESSIONS - CONNECTED,
                persistent=True, leaves=True, at_once=AT_ONCE)
    run.finish(f"{SESSIONS - CONNECTED:,} sessions of absent devices")
    fleet.start("close", "device")
    fleet.start("open", "device", DEVICE_FILTERS, count=CONNECTED, persistent=True, at_once=AT_ONCE)
    run.finish(f"{CONNECTED:,} connected devices")


def reconnect_and_kill(run):
    """Meanwhile, every session is sent one message. The node dies when a third of the devices are back."""
    fleet = run.fleet
    fleet.start("reconnect", "device")
    fleet.start("publish", "hub", topic="device/{message}/command/on", count=SESSIONS // 10)
    begun = fleet.wait(connected=CONNECTED // 3)
    run.note("before the kill", complaints(begun))
    run.kill()
    run.finish("all reconnect, and a node is killed")


def collect(run):
    """The killed node stays down. The last phase ends when every acknowledged message has been received."""
    fleet = run.fleet
    fleet.start("open", "reader", ["state/#"], expects=RETAINED, leaves=True)
    run.finish("one client reads all retained messages")
    fleet.start("open", "absent", DEVICE_FILTERS, prefix="device", first=CONNECTED,
                count=SESSIONS - CONNECTED, persistent=True, present=True, expects=1, leaves=True,
                at_once=AT_ONCE)
    run.finish("the absent devices fetch their messages", received=True)


def test_a_fleet_survives_a_reconnect_of_all_and_the_loss_of_a_node():
    # One is the default on two cores. Each further worker has its own copy of the sessions' bindings and
    # records, for which this watermark has no room (docs/reference/mqtt.md).
    workers = os.environ.get("WARREN_TEST_WORKERS", "1")
    conf = (f"vm_memory_high_watermark.absolute = {WATERMARK_MB}MB\n"
            f"warren.workers = {workers}\n{os.environ.get('FLEET_CONF', '')}\n")
    with (Cluster(3, conf, env={"WARREN_PROTOCOLS": "mqtt", **AS_SHIPPED}) as cluster,
          Fleet([cluster.port(node, "mqtt") for node in ("n1", "n2", "n3")]) as fleet):
        run = Run(cluster, fleet)
        fill(run)
        before = run.leaders()
        reconnect_and_kill(run)
        collect(run)
        after = run.leaders()
        moved = [name for name, node in before.items() if after[name] != node and not node.startswith(KILLED)]
        run.note("leaders", [f"{len(moved)} have left a living node, such as {moved[0]}"] if moved else [])
        alarm = log_phrase("resource limit alarm set")
        run.note("alarms", [node for node in run.nodes if alarm in cluster.do("logs", node).stdout])
        assert run.wrong == []
