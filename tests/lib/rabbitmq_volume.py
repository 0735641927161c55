"""A node on RabbitMQ's volume, and the volumes that tests/import keeps."""
import hashlib
import json
import re
import tarfile
from pathlib import Path

from lone_node import Node
from warren import top

SAMPLES = Path(top, "tests/import/samples")
IMPORTS = "warren.import_rabbitmq_data = true\n"
STARTED = "Server startup complete"


def unpack(name, folder):
    """Afterwards the folder is a volume with mnesia/, and also has served.json."""
    with tarfile.open(SAMPLES / f"{name}.tar.xz") as archive:
        archive.extractall(folder)
    return folder


def pack(name, folder):
    def without_owner(entry):
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        return entry

    with tarfile.open(SAMPLES / f"{name}.tar.xz", "w:xz") as archive:
        for entry in ("mnesia", "served.json"):
            archive.add(folder / entry, entry, filter=without_owner)


def files_of_rabbitmq(volume):
    """The content and time of everything below mnesia/ that is named after RabbitMQ's node."""
    return {path: (path.stat().st_mtime_ns, path.is_file() and hashlib.sha256(path.read_bytes()).digest())
            for entry in volume.glob("mnesia/rabbit@*") for path in [entry, *entry.rglob("*")]}


class NodeOnVolume(Node):
    """It listens on the ports that `box` has for n1, so clients take the box for a cluster."""

    def __init__(self, box, volume, conf=IMPORTS, name="warren@localhost", **more):
        super().__init__(box, name=name, **more)
        self.env["RABBITMQ_MNESIA_BASE"] = str(volume / "mnesia")
        self.data = str(volume / "mnesia" / (f"warren.{name}" if name == "rabbit@localhost" else name))
        self.port = box.port("n1")
        self.basics = re.sub(r"^(warren.data_dir|.*listeners.*|management.tcp.port) = .*\n", "", self.basics,
                             flags=re.M)
        self.basics += f"management.tcp.port = {box.port('n1', 'http')}\n"
        for kind, prefix in (("amqp", ""), ("stream", "stream."), ("mqtt", "mqtt.")):
            self.basics += f"{prefix}listeners.tcp.1 = 127.0.0.1:{box.port('n1', kind)}\n"
        self.configure(conf)

    def start(self):
        """The log has only this start."""
        Path(self.log_path).write_text("")
        super().start().await_log(STARTED)
        return self

    def json(self, *args):
        return json.loads(self.ctl(*args, "--formatter", "json").stdout)

    def counts(self):
        return {row["name"]: row["messages"] for row in self.json("list_queues", "name", "messages")}
