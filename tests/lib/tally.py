"""Adds up a run, prints the closing line, and fails the run for what pytest alone would let pass.

That is a report of a sanitizer, and in CI a skipped test.
"""
import os
import subprocess
from pathlib import Path

import pytest

import sandbox

REPORTS = Path(sandbox.BUILD, "sanitizer-report")


def configure_sanitizers():
    """WARREN_SANITIZED tells the tests by which factor a build with sanitizers is slower."""
    names = subprocess.run(["nm", "-D", Path(sandbox.BUILD, "warren")], capture_output=True, text=True).stdout
    factor = 10 if "__tsan_init" in names else 4 if "__asan_init" in names else 0
    if factor:
        os.environ["WARREN_SANITIZED"] = str(factor)
        # A server that exits frees nothing, on purpose. Many tests preload a library that injects faults.
        os.environ["ASAN_OPTIONS"] = f"detect_leaks=0:verify_asan_link_order=0:log_path={REPORTS}"
        # Beside ASan, GCC's UBSan writes only its summary to this path, and by default it has none.
        os.environ["UBSAN_OPTIONS"] = f"print_summary=1:report_error_type=1:log_path={REPORTS}"
        os.environ["TSAN_OPTIONS"] = f"log_path={REPORTS} exitcode=0"
    # Check's own limits are for an idle machine, and other tests run at the same time.
    os.environ["CK_DEFAULT_TIMEOUT"] = "30"
    os.environ["CK_TIMEOUT_MULTIPLIER"] = str(5 * max(factor, 1))


def sanitizer_reports():
    return sorted(REPORTS.parent.glob(REPORTS.name + ".*"))


class Tally:
    def __init__(self):
        self.passed = self.failed = 0
        self.skips = []
        self.complaints = []

    def pytest_collectreport(self, report):
        self.failed += report.failed
        if report.skipped:
            self.skips.append(f"{report.nodeid}: {report.longrepr[2]}")

    def pytest_runtest_logreport(self, report):
        inside = dict(report.user_properties) if report.when == "call" else {}
        self.passed += inside.get("passed", report.passed and report.when == "call")
        if report.failed:
            self.failed += max(1, inside.get("failed", 0))
        elif report.skipped:
            self.skips.append(f"{report.nodeid}: {getattr(report, 'wasxfail', None) or report.longrepr[2]}")

    def pytest_sessionfinish(self, session):
        self.complaints = [path.read_text(errors="replace") for path in sanitizer_reports()]
        # A build with sanitizers fits neither the container image nor a limit on address space.
        if self.skips and os.environ.get("CI") and "WARREN_SANITIZED" not in os.environ:
            self.complaints.append("CI allows no skipped test")
        self.failed += len(self.complaints)
        if self.complaints:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_unconfigure(self):
        for line in [f"skipped: {skip}" for skip in self.skips] + self.complaints:
            print(line)
        print(f"{self.passed} passed, {self.failed} failed, {len(self.skips)} skipped")


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        return  # A worker inherits the environment, and reports to the main process.
    configure_sanitizers()
    for path in sanitizer_reports():
        path.unlink()
    config.pluginmanager.register(Tally())
