"""The changelog's steps by which pods of the previous release take the files that encrypt between them."""
from pathlib import Path

import pytest

from containers import Image, image_of
from deployed_pods import Chart, Operator, ask, await_running_nodes, encryption_steps
from pods import Load
from waiting import wait_until
from warren import PREVIOUS_RELEASE, release_build, top
from wire_capture import capture


def is_readable(load):
    with capture() as seen:
        with load.pods.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("probe", durable=True)
            channel.basic_publish("", "probe", b"a body to hide")
    assert seen[True]
    return b"a body to hide" in seen[True]


@pytest.mark.long
@pytest.mark.parametrize("kind", [Chart, Operator], ids=["chart", "operator"])
def test_the_steps_keep_the_cluster_whole_and_a_pod_that_skips_them_stays_out(kind, tmp_path):
    release = Path(release_build(PREVIOUS_RELEASE)).parent
    new = Image(tmp_path / "new")
    with kind(image_of(release, tmp_path / "old"), tmp_path) as pods:
        pods.take_files(release)
        pods.create(0, 1, 2)
        await_running_nodes(pods, 3)
        with Load(pods) as load:
            assert is_readable(load)
            pods.image = new
            pods.take_files(top)
            pods.delete(2)
            pods.start(2)
            pods[2].container.await_line("during the TLS handshake")
            load.await_progress()
            wait_until(lambda: len(ask(pods[0], "rabbitmqctl", "cluster_status")["running_nodes"]) == 2,
                       "the others to go on without it")
            assert not pods[2].accepts(5672)
            pods.stop(2)

            assert len(encryption_steps()) == 3
            for line in encryption_steps():
                pods.take_files(top, line)
                for ordinal in (2, 1, 0):
                    if ordinal in pods.pods:
                        pods.delete(ordinal)
                    pods.create(ordinal)
                    await_running_nodes(pods, 3)
                    load.await_progress()
            assert not is_readable(load)
            load.check_that_nothing_is_lost()
        assert pods.failed_probes == []
