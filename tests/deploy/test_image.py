"""Builds the image with buildah, which needs no engine, and starts a node in it on each kind of volume.

The build compiles Warren and takes several minutes. WARREN_BASE names a base image in place of one that
debootstrap makes, and WARREN_TEST_IMAGE names an image of buildah that is already built.
"""
import json
import os
import subprocess

import pytest

from base_image import base_tar
from commands import run
from waiting import wait_until

pytestmark = [pytest.mark.alone, pytest.mark.unsampled, pytest.mark.timeout(3600)]
BUILDAH = ["buildah", "--storage-driver", "vfs"]


def import_base(name):
    container = run(*BUILDAH, "from", "scratch").strip()
    run(*BUILDAH, "add", container, base_tar(), "/")
    run(*BUILDAH, "commit", "--rm", container, name)
    return name


@pytest.fixture(scope="module")
def image():
    if os.geteuid() != 0:
        pytest.skip("buildah's chroot isolation needs root here")
    if "WARREN_TEST_IMAGE" in os.environ:
        yield os.environ["WARREN_TEST_IMAGE"]
        return
    name = f"warren-test-{os.getpid()}"
    try:
        base = os.environ.get("WARREN_BASE") or import_base(f"{name}-base")
        run(*BUILDAH, "build", "--isolation", "chroot", "--build-arg", f"BASE={base}", "-t", name, ".")
        yield name
    finally:
        for made in (name, f"{name}-base"):
            subprocess.run([*BUILDAH, "rmi", made], capture_output=True)


class Container:
    """A container with a new volume, in a network of its own. It runs as the image's user."""

    def __init__(self, image, folder, scratch):
        self.name, self.volume = run(*BUILDAH, "from", image).strip(), scratch / "volume"
        self.config = json.loads(run(*BUILDAH, "inspect", self.name))["Docker"]["config"]
        self.covered = run(*BUILDAH, "mount", self.name).strip() + folder
        self.run = [*BUILDAH, "run", "--isolation", "chroot", f"-v={self.volume}:{folder}", self.name, "--"]
        self.log, self.process = scratch / "output.log", None

    def start(self, *command):
        # A new volume gets the owner and content of the image's folder. Otherwise root owns it.
        self.volume.mkdir()
        setup = (f"ip link set lo up && mount -t tmpfs -o mode=755 tmpfs {self.volume} && "
                 f'{{ [ ! -d {self.covered} ] || cp -a {self.covered}/. {self.volume}; }} && exec "$@"')
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(
                ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child",
                 "sh", "-c", setup, "sh", *self.run, *self.config["Entrypoint"], *command],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def is_up(self):
        assert self.process.poll() is None, self.log.read_text()
        return " is up" in self.log.read_text()

    def files(self):
        """What the volume holds, which only the container's mount namespace shows."""
        return run("nsenter", "-t", self.process.pid, "--mount", "find", self.volume, "-printf", "%U %P\n")

    def remove(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        run(*BUILDAH, "rm", self.name)


@pytest.mark.parametrize("folder, command", [
    ("/var/lib/rabbitmq/mnesia", []), ("/var/lib/rabbitmq", ["rabbitmq-server"]), ("/var/lib/warren", [])])
def test_a_node_keeps_its_data_on_a_new_volume(image, tmp_path, folder, command):
    container = Container(image, folder, tmp_path)
    try:
        container.start(*command)
        wait_until(container.is_up, "the node to start", details=container.log.read_text)
        files = container.files().splitlines()
        assert any(line.endswith("/wal") for line in files)
        assert {line.split(" ")[0] for line in files} == {"999"}
    finally:
        container.remove()
