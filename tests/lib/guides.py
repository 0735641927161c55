"""The code blocks of the guides, and the cluster of docs/operating/cluster.md on this machine."""
import contextlib
import re
import textwrap
from pathlib import Path

import sandbox
from commands import run
from warren import AS_SHIPPED, Cluster, build

DOCS = Path(sandbox.TOP, "docs")
TLS_PORTS = {"5671": "amqp", "15671": "http", "15691": "prometheus"}


def blocks(guide, *kinds):
    """Of a page of the reference, only the examples before its first section count."""
    text = (DOCS / guide).read_text()
    if guide.startswith("reference/"):
        text = text.partition("\n## ")[0]
    found = re.findall(r"^ *```(\w*)\n(.*?)^ *```$", text, re.M | re.S)
    return [(kind, textwrap.dedent(text)) for kind, text in found if kind in kinds]


def on_this_machine(cluster, directory, text):
    """Replaces the hosts and paths of a guide. A port that the cluster has closed is an error."""
    assert not re.search(r"(localhost|127\.0\.0\.1)\W+\d", text), "use host1 and a port with TLS"
    text = re.sub(r"host(\d):(\d+)", lambda m: f"localhost:{cluster.port(f'n{m[1]}', TLS_PORTS[m[2]])}", text)
    return re.sub(r"warren@host(\d)", r"n\1@localhost", text).replace("/etc/warren", str(directory))


@contextlib.contextmanager
def tls_cluster(directory, count=3):
    """Nodes with the guide's tls.conf. Their certificates are in `directory`/tls."""
    nodes = [f"n{i}" for i in range(1, count + 1)]
    if not (directory / "tls").exists():
        run(f"{build}/warren", "--trial-certificates", directory / "tls", "node,localhost")
    settings, = [text for _, text in blocks("operating/cluster.md", "ini") if "listeners.ssl" in text]
    settings = settings.replace("/etc/warren", str(directory)).replace("= 5671", "= 127.0.0.1:5671")
    settings += "management.ssl.ip = 127.0.0.1\nprometheus.ssl.ip = 127.0.0.1\n"
    with Cluster(count, env=AS_SHIPPED) as cluster:
        cluster.do("stop-all")
        for node in nodes:
            path = Path(cluster.root, f"{node}.conf")
            own = re.sub(rf"\b({'|'.join(TLS_PORTS)})$", lambda m: str(cluster.port(node, TLS_PORTS[m[0]])),
                         settings, flags=re.M)
            path.write_text(re.sub(r"^[\w.]+\.tcp\..*\n", "", path.read_text(), flags=re.M) + own)
            cluster.do("start", node)
        for node in nodes:
            cluster.do("await", node)
            cluster.ctl(node, "await_online_nodes", count)
        yield cluster
