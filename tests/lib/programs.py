"""Lets pytest run the tests that are programs: Check binaries, and scripts that print TAP.

Each program is one pytest item. It reports how many checks passed inside it, for the closing line.
"""
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

import sandbox
from warren import with_workers

TIME_LIMIT_S = {"unit": 240, "short": 900, "long": 7200}

# The settings with which `make test-long` runs a script a second time.
LONG_FORMS = {
    "test_all_killed.py": "RUNS=20 PAUSE_S=30",
    "test_backlog.py": "BACKLOG_GB=2 BACKLOG_QUEUES=1,100,1000",
    "test_chaos.py": "CHAOS_S=1800",
    "test_compaction.py": "COMPACTION_MESSAGES=1000000",
    "test_disturbances.py": "MASS=20000",
    "test_flips.py": "FLIPS_ROUNDS=5",
    "test_kill_leader.py": "RUNS=10",
    "test_many_queues.py": "MANY_QUEUES=100000",
    "test_memory.py": "MEMORY_SECONDS=60 PAUSE_SECONDS=60",
    "test_partition.py": "MINORITY_S=300 CUTS=5",
    "test_restarts.py": "ROUNDS=50 GAP_S=60",
    "test_unacked.py": "UNACKED=1000000",
    "test_wipe.py": "ROUNDS=30",
}
ONLY_LONG = {"soak.py": "SOAK_S=1200"}


class ProgramFailed(Exception):
    pass


def end_session(session):
    """Kills what a program left running. Check gives each test its own process group, so we go by session."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            if os.getsid(int(pid)) == session:
                os.kill(int(pid), signal.SIGKILL)
        except OSError:
            pass  # It has ended.


def count_check(output):
    lines = re.findall(r"Checks: (\d+), Failures: (\d+), Errors: (\d+)", output)
    totals = [tuple(map(int, line)) for line in lines]
    failed = sum(failures + errors for _, failures, errors in totals)
    return sum(checks for checks, _, _ in totals) - failed, failed, []


def count_tap(output):
    skips = re.findall(r"^ok\b.*# SKIP.*", output, re.M)
    passed = len(re.findall(r"^ok\b", output, re.M)) - len(skips)
    return passed, len(re.findall(r"^not ok\b", output, re.M)), skips


class Program(pytest.Item):
    def __init__(self, *, program, form, settings="", **more):
        super().__init__(**more)
        self.program, self.form = program, form
        self.settings = dict(pair.split("=") for pair in settings.split())
        self.add_marker(pytest.mark.timeout(0))  # Our own limit also ends the program's children.
        if form != "short":
            self.add_marker(form)

    def environment(self, box):
        conf = Path(box.directory, "test.conf")
        conf.write_text(with_workers(""))
        env = {**os.environ, "WARREN_BUILD": sandbox.BUILD, **self.settings}
        if self.form == "unit":
            env["ASAN_OPTIONS"] = "detect_leaks=1"
        if self.path.suffix in (".sh", ".js"):  # Python scripts reserve their own ports.
            env.update(box.env, WARREN_CONF=str(conf))
        return env

    def run_program(self, box):
        limit_s = TIME_LIMIT_S[self.form] * int(os.environ.get("WARREN_SANITIZED", "1"))
        log = Path(box.directory, "program.log")
        with open(log, "wb") as out:
            process = subprocess.Popen([self.program], cwd=sandbox.TOP, env=self.environment(box), stdout=out,
                                       stderr=out, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            ending = f"exit status {process.wait(limit_s)}"
        except subprocess.TimeoutExpired:
            ending = f"no end after {limit_s} s"
        finally:
            end_session(process.pid)
        return process.wait(), ending, log.read_text(errors="replace")

    def runtest(self):
        box = sandbox.take()
        try:
            status, ending, output = self.run_program(box)
        finally:
            box.release()
        passed, failed, skips = (count_check if self.form == "unit" else count_tap)(output)
        self.add_report_section("call", "output", "\n".join(output.splitlines()[-80:]))
        self.user_properties += [("passed", passed), ("failed", failed), ("skips", skips)]
        if status or failed or passed + len(skips) == 0:
            reasons = re.findall(r"^not ok.*(?:\n#   .*)*|^.*:[FE]:.*", output, re.M)
            raise ProgramFailed("\n".join([f"{passed} passed, {failed} failed, {ending}", *reasons]))

    def repr_failure(self, excinfo):
        if isinstance(excinfo.value, ProgramFailed):
            return str(excinfo.value)
        return super().repr_failure(excinfo)

    def reportinfo(self):
        return self.path, 0, f"{self.path.name} ({self.name})"


class UnitFile(pytest.File):
    def collect(self):
        program = Path(sandbox.BUILD, self.path.relative_to(sandbox.TOP)).with_suffix("")
        yield Program.from_parent(self, name="unit", program=program, form="unit")


class Script(pytest.Module):
    def collect(self):
        if self.path.name not in ONLY_LONG:
            yield Program.from_parent(self, name="short", program=self.path, form="short")
        settings = {**LONG_FORMS, **ONLY_LONG}.get(self.path.name)
        if settings:
            yield Program.from_parent(self, name="long", program=self.path, form="long", settings=settings)

    def setup(self):
        """A script runs its tests when it is imported, so pytest must not import it."""


def is_script(path):
    is_test = path.name.startswith("test_") or path.name in ONLY_LONG
    return is_test and os.access(path, os.X_OK)


def pytest_pycollect_makemodule(module_path, parent):
    return Script.from_parent(parent, path=module_path) if is_script(module_path) else None


def pytest_collect_file(file_path, parent):
    if file_path.suffix == ".c" and file_path.name.startswith("test_") and "unit" in file_path.parts:
        return UnitFile.from_parent(parent, path=file_path)
    if file_path.suffix != ".py" and is_script(file_path):
        return Script.from_parent(parent, path=file_path)
    return None
