"""Runs the image's files as an engine would, with namespaces and an overlay file system. It needs root.

The image is what the Dockerfile's two scripts make of the programs under test, so nothing is compiled.
"""
import hashlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import pytest

from base_image import base_tar, one_at_a_time
from commands import run
from installation import Installation
from lone_node import with_mounts
from namespaces import inside
from waiting import wait_until
from warren import build, top

PREPARE_BASE = Path(top, "deploy/image/prepare-base")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
STARTED = "Server startup complete"


def stage(name):
    """The variables and the user of a stage of the Dockerfile, with those that it inherits."""
    found = re.search(rf"^FROM (\S+) AS {name}\n(.*?)(?=^FROM)", Path(top, "Dockerfile").read_text(),
                      re.M | re.S)
    env, user = ({"PATH": PATH}, "0:0") if "BASE" in found[1] else stage(found[1])
    env = env | dict(re.findall(r"^ENV (\w+)=(\S+)$", found[2], re.M))
    return env, next(iter(re.findall(r"^USER (\S+)", found[2], re.M)), user)


def prepare(root, from_host, *options, tree=top):
    script = Path(tree, PREPARE_BASE.relative_to(top)).read_text()
    mounts = with_mounts({path: f"{root}{path}" for path in from_host})
    run(*mounts, "chroot", root, "sh", "-c", script, "prepare", *options, env={"PATH": PATH})


@one_at_a_time("image-base")
def debian_base():
    """A minimal Debian with the image's packages. It is kept for the next run."""
    root = Path(build, "image-base-" + hashlib.sha256(PREPARE_BASE.read_bytes()).hexdigest()[:12])
    if not root.exists():
        partial = Path(tempfile.mkdtemp(prefix="image-base-partial-", dir=build))
        run("tar", "-C", partial, "-xf", base_tar())
        partial.chmod(0o755)
        prepare(partial, ["/dev/null"])
        partial.rename(root)
    return root


def host_base(root, tree):
    """An empty system, on which a container mounts this host's /usr. It takes no time to make."""
    for name in ("usr", "etc", "var/lib", "var/log", "proc", "dev", "tmp"):
        (root / name).mkdir(parents=True)
    (root / "tmp").chmod(0o1777)
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    (root / "etc/nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
    (root / "dev/null").touch()
    prepare(root, ["/usr", "/dev/null"], "--no-packages", tree=tree)
    return root


class Image:
    """With `is_on_debian`, it has only the programs and libraries that the real image has."""

    def __init__(self, directory, is_on_debian=False, tree=top, programs=build):
        if os.geteuid() != 0:
            pytest.skip("containers with users of their own need root")
        if "WARREN_SANITIZED" in os.environ:
            pytest.skip("the image is made of ordinary builds")
        self.files, self.is_on_debian = Path(directory, "files"), is_on_debian
        run("deploy/image/assemble", programs, self.files, cwd=tree)
        self.base = debian_base() if is_on_debian else host_base(Path(directory, "base"), tree)


def image_of(release, directory, is_on_debian=False):
    """Only a release's server and warrenctl are built. Its pods run no other program of the image."""
    directory.mkdir()
    (directory / "console").symlink_to(Path(build, "console"))
    Installation(directory).install(release / "build")
    return Image(directory, is_on_debian, tree=release, programs=directory)


class Mount(NamedTuple):
    source: Path
    target: str
    is_read_only: bool = False


class Container:
    """A context manager that kills the container on exit.

    `user` is "UID:GID". A confined container has a read-only root and no capabilities. `files` are copied in
    before the start. Without the name of a network namespace, it gets a new one that has only loopback.
    """

    def __init__(self, image, scratch, command=(), *, target="node", entry_point=("docker-entrypoint.sh",),
                 env=None, user=None, groups=(), mounts=(), files=None, is_confined=False, hostname="mq",
                 hosts=None, network=None):
        self.image, self.directory = image, Path(tempfile.mkdtemp(prefix=f"{hostname}-", dir=scratch))
        image_env, image_user = stage(target)
        self.env, self.user = image_env | {"HOSTNAME": hostname} | (env or {}), user or image_user
        self.groups, self.is_confined, self.hostname, self.network = groups, is_confined, hostname, network
        self.command, self.files = [*entry_point, *command], files or {}
        if not hosts:
            hosts = self.directory / "hosts"
            hosts.write_text(f"127.0.0.1 localhost {hostname}\n")
        self.mounts = [Mount(Path("/dev", name), f"/dev/{name}") for name in ("null", "urandom")]
        self.mounts += [Mount(hosts, "/etc/hosts", True), Mount(Path("/dev/null"), "/etc/resolv.conf"),
                        *mounts]
        self.process = self.pid = None

    def as_user(self, user=None):
        uid, gid = (user or self.user).split(":")
        groups = f"--groups={','.join(map(str, self.groups))}" if self.groups else "--clear-groups"
        confinement = ["--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"] if self.is_confined else []
        return ["/usr/bin/setpriv", f"--reuid={uid}", f"--regid={gid}", groups, *confinement, "/usr/bin/env",
                "-i",
                *(f"{name}={value}" for name, value in self.env.items())]

    def setup(self):
        """Yields the commands that make the container's root."""
        layer, image = self.directory / "layer", self.image
        root = layer / "root"
        yield "mkdir", layer
        yield "mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", layer
        yield "mkdir", root, layer / "upper", layer / "work"
        yield ("mount", "-t", "overlay", "overlay", root, "-o",
               f"lowerdir={image.files}:{image.base},upperdir={layer}/upper,workdir={layer}/work")
        if not image.is_on_debian:
            yield "mount", "-t", "overlay", "overlay", root / "usr", "-o", f"lowerdir={image.files}/usr:/usr"
        yield "mount", "-t", "proc", "proc", root / "proc"
        for target, source in self.files.items():
            yield "install", "-m644", source, f"{root}{target}"
        for source, target, is_read_only in self.mounts:
            yield "mkdir", "-p", f"{root}{target}" if source.is_dir() else os.path.dirname(f"{root}{target}")
            if not source.is_dir():
                yield "touch", f"{root}{target}"
            yield "mount", "--bind", "-o", "ro" if is_read_only else "rw", source, f"{root}{target}"
        if self.is_confined:
            yield "mount", "-o", "remount,bind,ro", root
        yield "hostname", self.hostname
        yield "ip", "link", "set", "lo", "up"
        yield "exec", "chroot", root, *self.as_user(), *self.command

    def start(self):
        script = "\n".join(shlex.join(map(str, words)) for words in self.setup())
        network = ["nsenter", f"--net=/run/netns/{self.network}", "unshare"] if self.network else ["unshare",
                                                                                                   "--net"]
        with open(self.directory / "stdout", "a") as out, open(self.directory / "stderr", "a") as errors:
            shutil.chown(out.name, int(self.user.split(":")[0]))  # Hooks write to /proc/1/fd/1.
            self.process = subprocess.Popen([*network, "--mount", "--uts", "--pid", "--fork", "--kill-child",
                                             "sh", "-ec", script], stdin=subprocess.DEVNULL, stdout=out,
                                            stderr=errors, start_new_session=True)
        wait_until(lambda: self.has_entered() or self.process.poll() is not None, "the container",
                   step_s=0.005)
        return self

    def has_entered(self):
        try:
            self.pid = int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())
            return not os.path.samefile(f"/proc/{self.pid}/root", "/")
        except (OSError, ValueError):
            return False

    def output(self, stream="stdout"):
        return (self.directory / stream).read_text(errors="replace")

    def log_end(self):
        return "\n".join([f"the end of the output of {self.hostname}:", *self.output().splitlines()[-20:],
                          self.output("stderr")])

    def await_line(self, text=STARTED, step_s=0.05):
        def has_come():
            assert self.process.poll() is None, self.log_end()
            return text in self.output()
        wait_until(has_come, f"{text!r} on standard output", step_s=step_s, details=self.log_end)
        return self

    def spawn(self, *command, user=None, **more):
        """Starts a further process in the container."""
        enter = ["nsenter", "-t", str(self.pid), "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        return subprocess.Popen([*enter, *self.as_user(user), *command], stdin=subprocess.DEVNULL,
                                stdout=subprocess.PIPE, stderr=subprocess.PIPE, **more)

    def execute(self, *command, check=True, user=None, text=True):
        process = self.spawn(*command, user=user, text=text)
        out, errors = process.communicate(timeout=180)
        assert not check or process.returncode == 0, f"{command}: exit {process.returncode}: {out} {errors}"
        return subprocess.CompletedProcess(command, process.returncode, out, errors)

    def in_its_network(self):
        """A context manager within which 127.0.0.1 is the container's."""
        return inside(f"/proc/{self.pid}/ns/net")

    def wait(self):
        return self.process.wait(180)

    def stop(self, how=signal.SIGTERM):
        """Returns the exit status."""
        if self.process.poll() is None and self.has_entered():
            os.kill(self.pid, how)
        return self.wait()

    def __enter__(self):
        return self.start()

    def __exit__(self, kind, value, traceback):
        self.stop(signal.SIGKILL)
        if kind:
            print(self.log_end())
