"""Reads a node's metrics, and runs a real Prometheus."""
import json
import os
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request

import yaml
from waiting import wait_until


SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
LABEL = re.compile(r'(\w+)="((?:\\.|[^"\\])*)"')
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def fetch(port, target="/metrics", headers=None, method="GET", tls=None):
    """Returns the status, the headers and the body."""
    url = f"https://localhost:{port}{target}" if tls else f"http://127.0.0.1:{port}{target}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}),
                                         urllib.request.HTTPSHandler(context=tls)) if tls else DIRECT
    try:
        answer = opener.open(urllib.request.Request(url, headers=headers or {}, method=method), timeout=60)
    except urllib.error.HTTPError as refusal:
        answer = refusal
    with answer:
        return answer.status, answer.headers, answer.read()


def unescape(value):
    return re.sub(r"\\(.)", lambda m: "\n" if m[1] == "n" else m[1], value)


class Scrape:
    def __init__(self, port, target="/metrics", **more):
        status, _, body = fetch(port, target, **more)
        assert status == 200, body
        self.text = body.decode()
        self.samples = []
        for line in self.text.split("\n"):
            if line and not line.startswith("#"):
                name, labels, value = SAMPLE.fullmatch(line).groups()
                labels = {key: unescape(text) for key, text in LABEL.findall(labels or "")}
                self.samples.append((name, labels, float(value)))
        self.names = {name for name, _, _ in self.samples}

    def values(self, name, **labels):
        return [value for n, own, value in self.samples if n == name and labels.items() <= own.items()]

    def total(self, name, **labels):
        return sum(self.values(name, **labels))

    def labels(self, name, label):
        return {own[label] for n, own, _ in self.samples if n == name and label in own}


class Prometheus:
    """A context manager. `jobs` maps a job's name to its path; each scrapes all `ports` every second."""

    def __init__(self, box, ports, jobs, rules):
        self.port = box.spare_port()
        targets = [{"targets": [f"127.0.0.1:{port}" for port in ports]}]
        settings = {"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": [rules],
                    "scrape_configs": [{"job_name": job, "metrics_path": path, "static_configs": targets}
                                       for job, path in jobs.items()]}
        directory = os.path.join(box.directory, f"prometheus-{self.port}")
        os.makedirs(directory)
        with open(f"{directory}/prometheus.yml", "w") as f:
            yaml.safe_dump(settings, f)
        with open(f"{directory}/log", "w") as log:
            self.process = subprocess.Popen(
                ["prometheus", f"--config.file={directory}/prometheus.yml",
                 f"--storage.tsdb.path={directory}/data", f"--web.listen-address=127.0.0.1:{self.port}"],
                stdout=log, stderr=log)

    def __enter__(self):
        def is_ready():
            assert self.process.poll() is None, "Prometheus has ended"
            try:
                return fetch(self.port, "/-/ready")[0] == 200
            except OSError:
                return False
        try:
            wait_until(is_ready, "Prometheus to start")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def api(self, route, **parameters):
        status, _, body = fetch(self.port, f"/api/v1/{route}?{urllib.parse.urlencode(parameters)}")
        assert status == 200, (parameters, body)
        return json.loads(body)["data"]

    def query(self, expression):
        """Returns the labels and the value of each series."""
        return [(r["metric"], float(r["value"][1])) for r in self.api("query", query=expression)["result"]]
