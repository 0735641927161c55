"""Debian 13 with systemd and cgroup v2, booted by qemu-system under software emulation. It needs root.

The guest has no way out to any network. Ports on this machine's loopback lead to its listeners, and commands
reach it through a serial port. Its disk is made once, in build/guest or WARREN_GUEST_DIR, and never changed.
"""
import base64
import fcntl
import hashlib
import json
import os
import shutil
import socket
import subprocess
from pathlib import Path

import sandbox
from commands import make_built, make_variable, run
from other_system import TOOL, need
from waiting import wait_until

COMMAND_LIMIT_S = 900
PORTS = {"amqp": 5672, "stream": 5552, "http": 15672, "prometheus": 15692, "mqtt": 1883, "stomp": 61613}
PACKAGES = ("linux-image-cloud-amd64 systemd-sysv dbus udev iproute2 procps python3 curl logrotate "
            "rabbitmq-server")
FILES = {
    "etc/hostname": "guest\n",
    "etc/hosts": "127.0.0.1 localhost guest\n",
    "etc/fstab": "/dev/vda / ext4 defaults 0 0\n",
    "etc/systemd/network/guest.network": "[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\n"
                                         "LinkLocalAddressing=no\nIPv6AcceptRA=no\n",
    "etc/systemd/system/commands.service":
        "[Unit]\nDefaultDependencies=no\nAfter=basic.target\n"
        "[Service]\nExecStart=/usr/bin/python3 /root/commands.py\nRestart=always\nKillMode=process\n"
        "OOMScoreAdjust=-900\n[Install]\nWantedBy=multi-user.target\n",
    "root/commands.py": """import base64, json, subprocess
port = open("/dev/virtio-ports/commands", "r+b", buffering=0)
answers = open(port.fileno(), "w", closefd=False)
print(json.dumps("booted"), file=answers, flush=True)
for line in open(port.fileno(), "rb", closefd=False):
    script, data = json.loads(line)
    done = subprocess.run(["bash", "-ec", script], input=base64.b64decode(data), stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, env={"PATH": "/usr/sbin:/usr/bin", "HOME": "/root"})
    print(json.dumps([done.returncode, done.stdout.decode(errors="replace")]), file=answers, flush=True)
""",
}


def package():
    """Makes the Debian package of this build."""
    make_built("deb")
    [path] = Path(sandbox.BUILD).glob(f"warren_{make_variable('VERSION')}_*.deb")
    return path


def create_disk(folder, depends):
    root = folder / "root"
    run(TOOL, "create", "trixie", root)
    run(TOOL, "enter", root, "env", "DEBIAN_FRONTEND=noninteractive", "sh", "-ec", f"""
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends {PACKAGES}
        apt-get satisfy -y -qq --no-install-recommends '{depends}'
        apt-get clean
        rm /usr/sbin/policy-rc.d""")
    for name, text in FILES.items():
        (root / name).write_text(text)
    run("systemctl", "--root", root, "enable", "commands", "systemd-networkd")
    run("systemctl", "--root", root, "disable", "rabbitmq-server", "epmd.socket", "epmd")
    for link, name in ("vmlinuz", "kernel"), ("initrd.img", "initrd"):
        shutil.copy(root / os.readlink(root / link), folder / name)
    run("mke2fs", "-q", "-t", "ext4", "-d", root, folder / "disk", "8G")
    shutil.rmtree(root)


def disk_for(deb):
    """Returns a folder with a kernel, an initrd, and a disk that has what the package depends on."""
    depends = run("dpkg-deb", "--field", deb, "Depends").strip()
    parent = Path(os.environ.get("WARREN_GUEST_DIR", Path(sandbox.TOP, "build", "guest")))
    parent.mkdir(parents=True, exist_ok=True)
    folder = parent / hashlib.sha256(repr((PACKAGES, FILES, depends)).encode()).hexdigest()[:12]
    with open(parent / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            create_disk(folder, depends)
            (folder / "complete").touch()
    return folder


class Guest:
    """A context manager: booted on entry, with RabbitMQ installed but stopped, and without Warren."""

    def __init__(self, memory_mib=2048):
        need("debootstrap", "qemu-system-x86_64", "mke2fs")
        self.deb, self.memory_mib = package(), memory_mib
        self.disk = disk_for(self.deb)
        self.sandbox = sandbox.take()
        self.console = Path(self.sandbox.directory, "console.log")
        self.qemu = self.answers = self.channel = None

    def port(self, kind="amqp"):
        """The port on this machine's loopback that leads to the guest's usual port of that kind."""
        return self.sandbox.port("n1", kind)

    def __enter__(self):
        forwards = "".join(f",hostfwd=tcp:127.0.0.1:{self.port(kind)}-:{to}" for kind, to in PORTS.items())
        self.channel, theirs = socket.socketpair()
        with theirs:
            self.qemu = subprocess.Popen([
                "setpriv", "--pdeathsig", "KILL", "qemu-system-x86_64", "-nodefaults", "-display", "none",
                "-accel", "tcg", "-cpu", "Nehalem", "-smp", "2", "-m", str(self.memory_mib),
                "-kernel", self.disk / "kernel", "-initrd", self.disk / "initrd",
                "-append", "root=/dev/vda rw console=ttyS0 mitigations=off",
                "-drive", f"file={self.disk / 'disk'},format=raw,if=virtio,snapshot=on",
                "-nic", f"user,model=virtio-net-pci,restrict=on,ipv6=off{forwards}",
                "-device", "virtio-rng-pci", "-serial", f"file:{self.console}",
                "-chardev", f"socket,id=commands,fd={theirs.fileno()}", "-device", "virtio-serial-pci",
                "-device", "virtserialport,chardev=commands,name=commands",
            ], pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL, start_new_session=True)
        self.channel.settimeout(COMMAND_LIMIT_S)
        self.answers = self.channel.makefile()
        try:
            assert self.answer() == "booted"
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.qemu.kill()
        self.qemu.wait()
        self.answers.close()
        self.channel.close()
        self.sandbox.release()

    def answer(self):
        line = self.answers.readline()
        assert line, (f"the guest has ended, and qemu's exit code is {self.qemu.wait(COMMAND_LIMIT_S)}:\n"
                      f"{self.console.read_text(errors='replace')[-5000:]}")
        return json.loads(line)

    def attempt(self, script, data=b""):
        """Runs a script as root, with `data` as its input. Returns its exit code and all that it printed."""
        self.channel.sendall(json.dumps([script, base64.b64encode(data).decode()]).encode() + b"\n")
        status, output = self.answer()
        print(f"$ {script}\n{output}", flush=True)
        return status, output

    def shell(self, script, data=b""):
        """The same for a script that must succeed. Returns what it printed."""
        status, output = self.attempt(script, data)
        assert status == 0, f"{script}: {output[-3000:]}"
        return output

    def write(self, path, content):
        data = content.encode() if isinstance(content, str) else content
        self.shell(f"mkdir -p {Path(path).parent}; cat >{path}", data)

    def install(self, deb=None):
        self.write("/tmp/warren.deb", Path(deb or self.deb).read_bytes())
        return self.shell("dpkg --install --force-confold /tmp/warren.deb")

    def override(self, settings):
        """Gives the service these lines instead of any earlier ones, as `systemctl edit` does."""
        self.write("/etc/systemd/system/warren.service.d/override.conf", f"[Service]\n{settings}\n")
        self.shell("systemctl daemon-reload")

    def service(self, name):
        """A property of the service, such as ActiveState."""
        return self.shell(f"systemctl show warren --value --property={name}").strip()

    def reboot(self):
        self.shell("systemctl reboot --when=+1s")
        assert self.answer() == "booted"

    def await_boot(self):
        """Waits until systemd has reached the default target."""
        wait_until(lambda: self.attempt("systemctl is-active multi-user.target")[0] == 0, "the boot to end",
                   limit_s=COMMAND_LIMIT_S)
