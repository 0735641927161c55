"""The programs of docs/applications/complete-client.md, through the death of their node."""
import contextlib
import re
import shlex
import shutil
import ssl
import subprocess
import sys

import pika
import pytest

import sandbox
from commands import run
from guides import DOCS, tls_cluster
from waiting import LIMIT_S, wait_until
from warren import build

LONG = pytest.mark.long
JOBS = [f"job {number}" for number in range(400)]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return shutil.copytree(DOCS / "examples", tmp_path_factory.mktemp("client") / "examples")


@pytest.fixture(scope="module")
def cluster(folder):
    with tls_cluster(folder) as running:
        running.ctl("n1", "add_user", "app", "a password")
        running.ctl("n1", "set_permissions", "app", ".*", ".*", ".*")
        yield running


@pytest.fixture(scope="module",
                params=["Python", pytest.param("Java", marks=LONG), pytest.param("JavaScript", marks=LONG)])
def program(request, folder):
    """The guide's command. The tests have installed pika and amqplib already."""
    guide = (DOCS / "applications/complete-client.md").read_text()
    row, = re.findall(rf"^\| \[{request.param}\b.*", guide, re.M)
    install, *_, command = map(shlex.split, re.findall(r"`(.*?)`", row))
    if request.param == "Java":
        run(*install, cwd=folder, start_new_session=True)
        run("javac", "-Xlint:all,-path", "-Werror", "-cp", "lib/*", "-d", "out", "Client.java", cwd=folder)
    elif request.param == "JavaScript":
        (folder / "node_modules").symlink_to(f"{sandbox.TOP}/tests/node_modules")
    else:
        command[0] = sys.executable
    return command


@pytest.fixture
def start(program, cluster, folder, tmp_path):
    def started(role, ca_file="tls/ca.pem", host="localhost", output=None):
        urls = [f"amqps://app:a%20password@{host}:{cluster.port(node)}" for node in ("n1", "n2", "n3")]
        out, err = tmp_path / f"{role}.out", tmp_path / f"{role}.err"
        with open(output or out, "w") as stdout, err.open("w") as stderr:
            process = subprocess.Popen([*program, role, ca_file, *urls], cwd=folder, text=True,
                                       stdin=subprocess.PIPE, stdout=stdout, stderr=stderr,
                                       start_new_session=True)
        stack.enter_context(process)
        stack.callback(process.kill)
        process.lines, process.errors = lambda: out.read_text().splitlines(), err.read_text
        return process

    cluster.ctl("n1", "delete_queue", "jobs", check=False)
    with contextlib.ExitStack() as stack:
        yield started


def feed(sender, lines):
    print(*lines, sep="\n", file=sender.stdin, flush=True)


def test_every_job_arrives_although_the_node_of_the_clients_and_the_leader_dies(cluster, start):
    sender, receiver = start("send"), start("receive")
    feed(sender, JOBS[:1])
    wait_until(receiver.lines, "the first job", details=lambda: sender.errors() + receiver.errors())
    cluster.lead("jobs", "n1")
    feed(sender, JOBS[1:-1])
    cluster.do("kill", "n1")
    try:
        feed(sender, JOBS[-1:])
        sender.stdin.close()
        assert sender.wait(2 * LIMIT_S) == 0, sender.errors()
        assert sender.lines() == [f"confirmed {job}" for job in JOBS]
        wait_until(lambda: set(receiver.lines()) == set(JOBS), "every job", details=receiver.errors)
        assert "trying the next host" in sender.errors() and "trying the next host" in receiver.errors()
    finally:
        cluster.do("start", "n1")
        cluster.do("await", "n1")


def test_a_deleted_queue_is_declared_again(cluster, start):
    sender = start("send")
    feed(sender, ["first"])
    wait_until(sender.lines, "the first confirm", details=sender.errors)
    cluster.ctl("n1", "delete_queue", "jobs")
    feed(sender, ["second"])
    wait_until(lambda: "confirmed second" in sender.lines(), "the second confirm", details=sender.errors)
    assert wait_until(start("receive").lines, "a job") == ["second"]


def send_all(start, jobs):
    sender = start("send")
    feed(sender, jobs)
    wait_until(lambda: len(sender.lines()) == len(jobs), "the confirms", details=sender.errors)


def test_a_receiver_whose_work_fails_ends_and_leaves_the_jobs(start):
    send_all(start, JOBS[:3])
    failing = start("receive", output="/dev/full")
    wait_until(failing.poll, "the receiver to fail", details=failing.errors)
    receiver = start("receive")
    wait_until(lambda: set(receiver.lines()) == set(JOBS[:3]), "every job", details=receiver.errors)


def test_a_body_that_is_not_text_does_not_stop_the_receiver(cluster, start, folder):
    send_all(start, ["first"])
    tls = pika.SSLOptions(ssl.create_default_context(cafile=folder / "tls/ca.pem"), "localhost")
    with cluster.connect("n1", ssl_options=tls) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for body in b"\xff", b"last":
            channel.basic_publish("", "jobs", body)
    receiver = start("receive")
    wait_until(lambda: "last" in receiver.lines(), "the last job", details=receiver.errors)
    assert len(set(receiver.lines())) == 3  # Each language prints its own character for the bad byte.


@pytest.mark.parametrize("wrong", [{"ca_file": "other/ca.pem"}, {"host": "127.0.0.1"}], ids=["ca", "name"])
def test_a_wrong_certificate_is_not_trusted(start, folder, wrong):
    if not (folder / "other").exists():
        run(f"{build}/warren", "--trial-certificates", folder / "other", "localhost")
    receiver = start("receive", **wrong)
    wait_until(lambda: re.search("next host.*(certificate|SSLHandshake)", receiver.errors()), "the refusal",
               details=receiver.errors)
