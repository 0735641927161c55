"""Keeps `make test` to tests/packages.txt and tests/requirements.txt, also on a machine that has more."""
import os
import re
import sys

# These come from the lists for the slow tests and the linters.
OTHER_PROGRAMS = {"ansible", "ansible-playbook", "buildah", "chromedriver", "clang-format-22", "debootstrap",
                  "haproxy", "java", "mandoc", "mosquitto", "mvn", "node", "npm", "php", "prometheus",
                  "promtool", "slapadd", "slapd", "systemd-analyze"}
OTHER_MODULES = ("celery", "kombu", "requests", "selenium")


def refuse_other_programs(event, arguments):
    if event == "subprocess.Popen":
        program = os.path.basename(os.fsdecode(arguments[0]))
        assert program not in OTHER_PROGRAMS, f"a test that runs {program} must have the mark `long`"


def pytest_addoption(parser):
    parser.addoption("--short", action="store_true", help="run the tests of `make test`")


def pytest_configure(config):
    if config.option.short:
        config.option.markexpr = "(not long or smoke) and not alone"
        sys.modules.update(dict.fromkeys(OTHER_MODULES))  # An import of these now fails.
        sys.addaudithook(refuse_other_programs)


def pytest_ignore_collect(collection_path, config):
    """A module that has only long tests is not even imported."""
    if not config.option.short or collection_path.suffix != ".py":
        return None
    text = collection_path.read_text()
    if re.search(r"^pytestmark = .*mark\.(long|alone)\b", text, re.M) and "mark.smoke" not in text:
        return True
    return None
