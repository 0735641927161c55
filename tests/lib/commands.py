"""Running make and other commands from tests."""
import os
import subprocess

from warren import build, top


def run(*command, env=None, cwd=top, **more):
    """Returns the output of a command that must succeed. A surrounding make's flags are left out."""
    outer = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "MAKELEVEL")}
    done = subprocess.run([str(word) for word in command], cwd=cwd, env={**outer, **(env or {})}, text=True,
                          capture_output=True, **more)
    assert done.returncode == 0, f"{command}: {(done.stdout + done.stderr)[-4000:]}"
    return done.stdout


def make_built(*args, **more):
    """Runs make on the programs under test, without rebuilding them. Packages get the plain server."""
    return run("make", "-s", "-o", "all", f"B={os.path.relpath(build, top)}", "PGO=0", *args, **more)


def debian_mirror():
    sites = run("apt-get", "indextargets", "--format", "$(SITE)").split()
    return next(site for site in sites if site.endswith("/debian"))


def make_variable(name, *settings):
    return run("make", "-s", *settings, f"--eval=print-variable: ; @echo $({name})", "print-variable").strip()
