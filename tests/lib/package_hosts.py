"""Hosts with the package, for `warren init` and the service. They need root.

A host has its own name, network, /etc, /var/lib and /run. Its systemctl is a script that starts the node as
the user warren, so nothing touches a service of this machine.
tests/deploy/test_service.py has the real systemd.
"""
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
from pathlib import Path

import pika

import netns
from commands import run
from crashes import failed_assertions
from namespaces import unshare
from stream_files import has_ended
from waiting import wait_until
from warren import CONNECTION_LIMITS, NODE_ENV, build, top

UID = 64123
FILE = "etc/warren/conf.d/cluster.conf"
INIT = "warren init host1 host2 host3"
TLS = "--cert /etc/warren/tls/node.pem --key /etc/warren/tls/node.key"
AS_WARREN = "setpriv --reuid=warren --regid=warren --clear-groups"
SYSTEMCTL = f"""#!/bin/sh
echo "$*" >>/run/systemctl.log
case $1 in
is-failed) [ -e /run/broken ] && echo failed ;;
enable) [ -e /run/broken ] || [ -e /run/pid ] ||
  {{ setsid {AS_WARREN} warren >>/run/journal 2>&1 </dev/null & echo $! >/run/pid; }} ;;
esac
"""


class Host:
    """As the package leaves it. With a number, it is that host of netns.hosts, and otherwise it is alone."""

    def __init__(self, directory, name="host1", number=None, has_systemd=True):
        self.root, self.number = directory, number
        for folder in ("etc/warren/conf.d", "var-lib/warren", "run/bin", "run/programs"):
            (directory / folder).mkdir(parents=True)
        if has_systemd:
            (directory / "run/systemd/system").mkdir(parents=True)
        os.chown(directory / "var-lib/warren", UID, UID)
        self.write("etc/passwd",
                   f"root:x:0:0::/root:/bin/sh\nwarren:x:{UID}:{UID}::/var/lib/warren:/bin/sh\n")
        self.write("etc/group", f"root:x:0:\nwarren:x:{UID}:\n")
        self.write("etc/hosts",
                   "127.0.0.1 localhost\n" + "".join(f"10.77.0.{i} host{i}\n" for i in range(1, 5)))
        self.write("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n")
        self.write("etc/warren/warren.conf",
                   Path(top, "deploy/warren.conf").read_text() + "warren.workers = 1\n")
        self.write("run/bin/systemctl", SYSTEMCTL).chmod(0o755)
        enter = ('mount --bind "$1/etc" /etc && mount --bind "$1/var-lib" /var/lib && '
                 'mount --bind "$2" "$1/run/programs" && mount --rbind "$1/run" /run && '
                 f'hostname {name} && cd /var/lib && exec sh -c "$3"')
        network = ["nsenter", f"--net=/run/netns/{netns.PREFIX}n{number}"] if number else unshare("--net")
        self.prefix = [*network, *unshare("--uts", "--mount"), "sh", "-c", enter, "sh", directory, build]
        self.env = {**{k: v for k, v in os.environ.items() if not k.startswith(("WARREN_", "RABBITMQ_"))},
                    **NODE_ENV, "HOME": "/run",
                    "PATH": "/run/bin:/run/programs:/usr/sbin:/usr/bin:/sbin:/bin"}

    def write(self, path, text):
        (self.root / path).write_text(text)
        return self.root / path

    def read(self, path):
        return (self.root / path).read_text() if (self.root / path).exists() else ""

    def shell(self, script, code=0, typed="", **more):
        more = more or {"input": typed}
        done = subprocess.run([*self.prefix, script], env=self.env, capture_output=True, text=True, **more)
        assert done.returncode == code, done.stdout + done.stderr + self.read("run/journal")
        return done

    def json(self, command):
        return json.loads(self.shell(f"warrenctl {command} --formatter json").stdout)

    def ask(self, request):
        """Sends a request as a front end does (docs/internals/management-protocol.md)."""
        folder = os.open(next(self.root.glob("var-lib/warren/*@*")), os.O_PATH)  # Its path may be too long.
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(f"/proc/self/fd/{folder}/control.sock")
            os.close(folder)
            control.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(control.makefile().readline())

    def await_node(self, options=""):
        """For a node that was started by hand, and may not have its command socket yet."""
        script = f"warrenctl -q {options} await_startup -t 1; echo $?"
        wait_until(lambda: self.shell(script).stdout == "0\n", "the node",
                   details=lambda: self.read("run/journal"))

    def files(self):
        return {path: (path.stat().st_mode, path.stat().st_uid, path.is_file() and path.read_bytes())
                for folder in ("etc", "var-lib") for path in (self.root / folder).rglob("*")}

    def refusal(self, script, code, typed=""):
        before, calls = self.files(), self.read("run/systemctl.log").count("enable")
        done = self.shell(script, code, typed)
        assert self.files() == before and self.read("run/systemctl.log").count("enable") == calls
        assert done.stdout == "" and done.stderr.endswith("Nothing was changed.\n")
        return done.stderr

    def secret(self):
        return re.search(r"^warren.cluster_secret = (\w{32,})$", self.read(FILE), re.M)[1]

    def kill(self):
        pid = int(self.read("run/pid"))
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: has_ended(pid), "the node to end")  # Until then it has its data directory locked.
        (self.root / "run/pid").unlink()

    def add_certificate(self):
        tls = self.root / "etc/warren/tls"
        run(f"{build}/warren", "--trial-certificates", tls, "node,10.77.0.1")
        tls.chmod(0o755)
        os.chown(tls / "node.key", UID, UID)
        return ssl.create_default_context(cafile=tls / "ca.pem")

    def connect(self, user="guest", password="guest", port=5672, **more):
        return pika.BlockingConnection(pika.ConnectionParameters(
            f"10.77.0.{self.number}", port, credentials=pika.PlainCredentials(user, password),
            **CONNECTION_LIMITS, **more))


@contextlib.contextmanager
def hosts_folder(box):
    """The user warren must be able to read what the test writes."""
    path, former = Path(box.directory, "hosts"), os.umask(0o022)
    path.mkdir()
    try:
        yield path
    finally:
        os.umask(former)
        crashes = failed_assertions(*path.glob("*/run/journal"))
        for journal in path.glob("*/run/journal"):  # pytest shows this if the test has failed.
            print(f"the end of {journal}:\n{journal.read_text(errors='replace')[-3000:]}")
        shutil.rmtree(path)
    assert not crashes
