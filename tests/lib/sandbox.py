"""Gives each test cluster a block of ports and a directory that no other process uses."""
import atexit
import hashlib
import os
import re
import shlex
import shutil
import socket

from namespaces import inside

TOP = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BUILD = os.path.abspath(os.environ.get("WARREN_BUILD", os.path.join(TOP, "build")))
# The build's compiler, for the small programs and libraries that tests compile.
CC = [*shlex.split(os.environ.get("CC", "cc")), "-std=gnu23"]
BLOCK = 200
# These ranges avoid the broker's default ports and the kernel's ephemeral ones.
BASES = [*range(16000, 25400, BLOCK), *range(26000, 32600, BLOCK), *range(10000, 13800, BLOCK)]
# Recorded data names the ports on which it was made, so these blocks are left to recordings.py.
RECORDING_BASES = range(13800, 15400, BLOCK)
# The order matches `port` in deploy/local-cluster, which takes the first 90 ports of a block.
KINDS = ("amqp", "stream", "http", "prometheus", "cluster", "stomp", "mqtt", "web_stomp", "web_mqtt",
         "web_amqp")
# Ports and their locks belong to a network namespace, and a sandbox outlives those that tests make.
FIRST_NETWORK = f"/proc/self/fd/{os.open('/proc/thread-self/ns/net', os.O_RDONLY)}"


def plain_folder(name):
    """A folder in the build folder, or in /var/tmp if its path has a character that breaks LD_PRELOAD."""
    if re.fullmatch(r"[\w/.+-]+", BUILD, re.ASCII):
        return os.path.join(BUILD, name)
    parent = f"/var/tmp/warren-{os.getuid()}-{hashlib.sha256(os.fsencode(BUILD)).hexdigest()[:8]}"
    os.makedirs(parent, mode=0o755, exist_ok=True)
    assert os.lstat(parent).st_uid == os.getuid(), f"{parent} belongs to another user"
    return os.path.join(parent, name)


def is_unused(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@inside(FIRST_NETWORK)
def lock_block(base):
    """Returns None, or the lock of a free block: an abstract socket that the kernel frees when we exit."""
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0warren-test-ports-{base}")
        if all(is_unused(port) for port in range(base, base + BLOCK)):
            return lock
    except OSError:
        pass
    lock.close()
    return None


def reserve():
    """Returns a free block and its lock."""
    for base in BASES:
        if lock := lock_block(base):
            return base, lock
    raise RuntimeError("every block of test ports is in use")


class Sandbox:
    def __init__(self, reserved=None):
        self.base, self.lock = reserved or reserve()
        parent = os.environ.get("WARREN_TEST_DIR") or plain_folder("tmp")
        self.directory = os.path.join(parent, f"{os.getpid()}-{self.base}")
        self.root = os.path.join(self.directory, "cluster")
        self.env = {"WARREN_PORT_BASE": str(self.base), "WARREN_CLUSTER_DIR": self.root}
        self.spares_given = 0
        self.is_taken = False
        os.makedirs(self.directory, exist_ok=True)
        atexit.register(shutil.rmtree, self.directory, ignore_errors=True)

    def port(self, node, kind="amqp"):
        return self.base + 10 * KINDS.index(kind) + int(node[1:])

    def spare_port(self):
        """Returns the next port of the block that deploy/local-cluster does not use."""
        self.spares_given += 1
        return self.base + 10 * len(KINDS) + self.spares_given % (BLOCK - 10 * len(KINDS))

    def release(self):
        self.is_taken = False


sandboxes = []


def take():
    """Returns the first sandbox of this process that is not taken, or a new one."""
    box = next((b for b in sandboxes if not b.is_taken), None)
    if box is None:
        box = Sandbox()
        sandboxes.append(box)
    box.is_taken = True
    return box
