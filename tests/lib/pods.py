"""What a kubelet and a StatefulSet do with the image's containers, without Kubernetes.

A subclass of Pods says what a pod consists of. Each pod has a network namespace, and a shared hosts file
stands for the headless service. A pod's name resolves only while it exists, and to another address after a
restart.
"""
import contextlib
import functools
import http.client
import os
import signal
import socket
import ssl
import threading
import time
from pathlib import Path

import pika

import netns
from containers import Container
from waiting import wait_until
from warren import CONNECTION_LIMITS, QUORUM

ADDRESSES = 7


class Pod:
    def __init__(self, name, directory, host_number):
        self.name, self.directory, self.host_number = name, directory, host_number
        self.address, self.network = f"10.77.0.{host_number}", f"{netns.PREFIX}n{host_number}"
        self.container = self.pre_stop = None
        self.is_watched = False  # From its first passed probe until it is told to stop.

    def accepts(self, port):
        try:
            socket.create_connection((self.address, port), 60).close()
            return True
        except OSError:
            return False

    def get(self, port, path, is_tls=False):
        """Returns the status and the body. Like a kubelet, it does not verify certificates."""
        connection = http.client.HTTPConnection(self.address, port, timeout=60)
        if is_tls:
            connection = http.client.HTTPSConnection(self.address, port, timeout=60,
                                                     context=ssl._create_unverified_context())
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        except OSError as error:
            return 0, str(error)
        finally:
            connection.close()

    def passes(self, *command):
        return self.container.execute(*command, check=False).returncode == 0


class Pods:
    """A context manager. Subclasses set the attributes, and define launch, has_started and is_healthy."""

    prefix = domain = None      # A pod is called PREFIX-ORDINAL.DOMAIN.
    user, fs_group = "999:999", 999
    login = ("admin", "a-password")
    pre_stop = None

    def __init__(self, image, scratch):
        self.image, self.scratch, self.hosts = image, Path(scratch), Path(scratch, "hosts")
        self.pods, self.failed_probes, self.probes = {}, [], 0
        self.free = list(range(1, ADDRESSES + 1))
        self.lock, self.has_ended = threading.Lock(), threading.Event()

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            stack.enter_context(netns.hosts(ADDRESSES))
            stack.callback(lambda: [pod.container.stop(signal.SIGKILL) for pod in self.pods.values()
                                    if pod.container])
            watcher = threading.Thread(target=self.watch)
            watcher.start()
            stack.callback(watcher.join)
            stack.callback(self.has_ended.set)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, kind, value, traceback):
        with self.stack:
            for pod in self.pods.values() if kind else ():
                print(pod.container.log_end() if pod.container else f"{pod.name} has not started")

    def __getitem__(self, ordinal):
        return self.pods[ordinal]

    # ---- For subclasses ----

    def volume(self, path, files=None, file_mode=0o644):
        """A folder as a kubelet leaves it for the pod's fsGroup. It belongs to root."""
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, self.fs_group)
        path.chmod(0o2775)
        for name, text in (files or {}).items():
            (path / name).write_text(text)
            (path / name).chmod(file_mode)
        return path

    def container(self, pod, mounts, env=None, command=None):
        replaced = {"entry_point": command} if command else {}
        return Container(self.image, self.scratch, env=env, user=self.user, groups=[self.fs_group],
                         mounts=mounts,
                         is_confined=True, hostname=pod.name, hosts=self.hosts, network=pod.network,
                         **replaced)

    def run_to_its_end(self, pod, mounts, env, command):
        """Runs an init container or a job."""
        with self.container(pod, mounts, env, command) as container:
            assert container.wait() == 0
        return container

    # ---- The life of a pod ----

    def new_pod(self, name):
        """Its folder is new, as empty volumes are."""
        return Pod(name, self.scratch / f"{name}-{time.monotonic_ns()}", self.free.pop(0))

    def claim(self, pod):
        return self.volume(self.scratch / f"claim-{pod.name}")

    def publish_names(self):
        lines = [f"{pod.address} {pod.name}.{self.domain}.svc.cluster.local {pod.name}.{self.domain}\n"
                 for pod in self.pods.values()]
        # The file is mounted, so it must keep its inode. One write of a fixed size replaces all of it.
        descriptor = os.open(self.hosts, os.O_WRONLY | os.O_CREAT, 0o644)
        os.write(descriptor, "".join(["127.0.0.1 localhost\n", *lines]).ljust(4000, "\n").encode())
        os.close(descriptor)

    def start(self, *ordinals):
        with self.lock:
            self.pods |= {ordinal: self.new_pod(f"{self.prefix}-{ordinal}") for ordinal in ordinals}
        self.publish_names()
        for ordinal in ordinals:
            self[ordinal].pre_stop = self.pre_stop  # A pod keeps the hook with which it was made.
            self[ordinal].container = self.launch(self[ordinal]).start()

    def create(self, *ordinals):
        """Starts pods in parallel, and waits until they are ready."""
        self.start(*ordinals)
        for ordinal in ordinals:
            self.await_ready(self[ordinal])

    def await_ready(self, pod):
        def is_ready():
            assert pod.container.process.poll() is None, f"{pod.name} has exited"
            return self.has_started(pod) and self.is_healthy(pod)
        wait_until(is_ready, f"{pod.name} to pass its probes", step_s=0.2)
        pod.is_watched = True

    def begin_deletion(self, ordinal):
        """Returns the running hook."""
        with self.lock:
            self[ordinal].is_watched = False
        return self[ordinal].container.spawn(*self[ordinal].pre_stop, text=True)

    def finish_deletion(self, ordinal, hook):
        output = hook.communicate(timeout=180)
        assert hook.returncode == 0, output
        self.stop(ordinal)

    def stop(self, ordinal):
        assert self[ordinal].container.stop() == 0
        with self.lock:
            self.free.append(self.pods.pop(ordinal).host_number)
        self.publish_names()

    def delete(self, ordinal):
        self.finish_deletion(ordinal, self.begin_deletion(ordinal))

    def crash(self, ordinal):
        """Kills the container, and starts it again in the same pod."""
        pod = self[ordinal]
        with self.lock:
            pod.is_watched = False
        pod.container.stop(signal.SIGKILL)
        pod.container = self.launch(pod, is_new=False).start()
        self.await_ready(pod)

    def watch(self):
        while not self.has_ended.wait(0.3):
            with self.lock:
                for pod in self.pods.values():
                    self.probes += pod.is_watched
                    if pod.is_watched and not self.is_healthy(pod):
                        self.failed_probes.append(pod.name)

    # ---- Clients ----

    def connect(self, turn=0):
        """Connects to a ready pod, as the service for clients does."""
        ready = [pod for pod in list(self.pods.values()) if pod.is_watched]
        return pika.BlockingConnection(pika.ConnectionParameters(
            ready[turn % len(ready)].address, credentials=pika.PlainCredentials(*self.login),
            **CONNECTION_LIMITS))


class Load:
    """Confirmed messages go to three queues. One is consumed at once, and the others at the end."""

    QUEUES = {"live": QUORUM, "kept": QUORUM, "without-a-type": {}}

    def __init__(self, pods):
        self.pods, self.is_publishing, self.is_consuming = pods, True, True
        self.sent, self.confirmed, self.failures = 0, set(), []
        self.got = {queue: set() for queue in self.QUEUES}
        with pods.connect() as connection:
            channel = connection.channel()
            for queue, arguments in self.QUEUES.items():
                channel.queue_declare(queue, durable=True, arguments=arguments)
                channel.queue_bind(queue, "amq.fanout")
        self.publisher = self.begin(self.publish)

    def __enter__(self):
        self.begin(lambda channel: self.consume(channel, "live"))
        return self

    def __exit__(self, kind, value, traceback):
        self.is_publishing = self.is_consuming = False

    def begin(self, work):
        def reconnect():
            turn = 0
            while self.is_consuming:
                try:
                    with self.pods.connect(turn) as connection:
                        return work(connection.channel())
                except (pika.exceptions.AMQPError, OSError) as error:
                    self.failures.append(repr(error))
                    turn += 1
                    time.sleep(0.1)
        thread = threading.Thread(target=reconnect, daemon=True)
        thread.start()
        return thread

    def publish(self, channel):
        channel.confirm_delivery()
        while self.is_publishing:
            self.sent += 1
            channel.basic_publish("amq.fanout", "", str(self.sent), pika.BasicProperties(delivery_mode=2),
                                  True)
            self.confirmed.add(self.sent)
            channel.connection.sleep(0.005)

    def consume(self, channel, queue):
        channel.basic_qos(prefetch_count=200)
        for method, _, body in channel.consume(queue, inactivity_timeout=0.1):
            if not self.is_consuming:
                return
            if method:
                self.got[queue].add(int(body))
                channel.basic_ack(method.delivery_tag)
        raise pika.exceptions.ConsumerCancelled()

    def await_progress(self, count=100):
        goal = len(self.confirmed) + count
        wait_until(lambda: len(self.confirmed) >= goal, "confirms", details=lambda: self.failures[-3:])

    def check_that_nothing_is_lost(self):
        self.is_publishing = False
        self.publisher.join()
        for queue in self.got.keys() - {"live"}:
            self.begin(functools.partial(self.consume, queue=queue))
        for queue, got in self.got.items():
            wait_until(lambda: self.confirmed <= got, f"every confirmed message of {queue}",
                       details=lambda: sorted(self.confirmed - got)[:10])
