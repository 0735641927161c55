"""Other Linux systems in folders, made and entered by tests/release/system. They need root.

SYSTEMS_DIR=FOLDER keeps them there and uses them again, with what was installed and built in them.
"""
import contextlib
import os
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from commands import run
from warren import top

TOOL = Path(top, "tests/release/system")
CHECKOUT = "/home/user/warren copy"
USER_ID, NOBODY_ID = 1000, 65534


def need(*programs):
    missing = [program for program in programs if not shutil.which(program)]
    if os.geteuid() != 0 or missing:
        pytest.skip(f"this needs {' and '.join(missing) or 'root'}")


def conda_install(prefix, *packages):
    run("micromamba", "create", "--yes", "--quiet", "--always-copy", "--prefix", prefix,
        "--override-channels", "--channel", "conda-forge", *packages)


class System:
    def __init__(self, root, pid):
        self.root, self.pid = root, pid

    def path(self, inside):
        return self.root / inside.lstrip("/")

    def shell(self, script, user=USER_ID, env=None):
        """Returns the output and the errors of a script that must succeed. What it starts keeps running."""
        variables = {"PATH": "/usr/local/bin:/usr/bin:/bin" + ("" if user else ":/usr/sbin:/sbin"),
                     "HOME": "/home/user" if user == USER_ID else "/tmp",
                     "PIP_CERT": "/etc/ssl/certs/ca-certificates.crt",
                     "NODE_EXTRA_CA_CERTS": "/etc/ssl/certs/ca-certificates.crt", **(env or {})}
        done = subprocess.run([shutil.which("nsenter"), f"--target={self.pid}", "--mount", "--pid",
                               f"--setuid={user}", f"--setgid={user}", "/bin/bash", "-ec", script],
                              env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, errors="replace")
        print(f"$ {script}\n{done.stdout}", flush=True)
        assert done.returncode == 0, f"{script}: {done.stdout[-2000:]}"
        return done.stdout

    def install(self, packages):
        self.shell(f"apt-get update -qq; apt-get install -y -qq --no-install-recommends {packages}", 0,
                   {"DEBIAN_FRONTEND": "noninteractive"})

    def install_python(self):
        """Adds the Python of the tests and the manual's site, which Debian does not have."""
        version = Path(top, ".python-version").read_text().strip()
        link = self.path(f"/usr/local/bin/python{version}")
        if not link.is_symlink():
            conda_install(self.path("/opt/python"), "--relocate-prefix", "/opt/python", f"python={version}")
            link.symlink_to(f"/opt/python/bin/{link.name}")

    def check_out(self):
        """Gives the user this checkout's last commit, with its history."""
        run("git", "bundle", "create", self.path("/tmp/warren.bundle"), "HEAD")
        self.path("/tmp/warren.bundle").chmod(0o644)
        self.shell(f"git -c init.defaultBranch=main init -q {shlex.quote(CHECKOUT)}")
        self.in_checkout("git fetch -q /tmp/warren.bundle HEAD; git reset -q --hard FETCH_HEAD")

    def in_checkout(self, script, env=None):
        return self.shell(f"cd {shlex.quote(CHECKOUT)}; {script}", env=env)


@contextlib.contextmanager
def running(name, create):
    """Gives a system whose files `create(root)` has made. All of its processes end with it."""
    with tempfile.TemporaryDirectory(prefix="warren-system-", dir="/var/tmp") as scratch:
        root = Path(os.environ.get("SYSTEMS_DIR", scratch), name).absolute()
        if not (root / "complete").exists():
            root.mkdir(parents=True)
            create(root)
            (root / "complete").touch()
        with subprocess.Popen([TOOL, "enter", root, "/bin/bash", "-c", "echo ready; read -r"], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout.readline() == "ready\n"
            yield System(root, int(run("pgrep", "--parent", holder.pid)))


def debian(suite, name=None, has_user=True):
    def create(root):
        run(TOOL, "create", suite, root)
        if has_user:
            run(TOOL, "add-user", root)

    need("debootstrap")
    return running(name or suite, create)


def conda_sysroot(glibc):
    """That version of glibc and a shell's tools. It has no other library, and no file of Debian."""
    def create(root):
        tools = root / "opt/tools"
        conda_install(tools, f"sysroot_linux-64={glibc}", "bash", "coreutils", "findutils", "grep", "sed",
                      "util-linux")
        shutil.copytree(tools / "x86_64-conda-linux-gnu/sysroot/lib64", root / "lib64", symlinks=True,
                        ignore=shutil.ignore_patterns("*.a", "locale", "gconv"))
        (root / "bin").symlink_to("opt/tools/bin")
        run("install", "-d", "-m1777", root / "tmp")
        run("install", "-Dm644", "/etc/hosts", root / "etc/hosts")

    need("micromamba")
    return running(f"glibc-{glibc}", create)
