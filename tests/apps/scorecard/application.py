"""The publishers and consumers from which workloads are built. Each is a thread with its own pika connection."""

import itertools
import math
import os
import random
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from tests.apps.scorecard.workload import Workload
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[3]
QUORUM = {"x-queue-type": "quorum"}
CLASSIC = {"x-queue-type": "classic"}
STREAM = {"x-queue-type": "stream"}
PERSISTENT = pika.BasicProperties(delivery_mode=2)


@dataclass
class Environment:
    """What the applications of one run share."""

    cluster: LocalCluster
    broker: TestBroker
    amqp_port: int
    mqtt_port: int
    folder: Path
    started_s: float = 0
    stopped: threading.Event = field(default_factory=threading.Event)
    # Workloads whose client failed by accident, which invalidates their score.
    failed: set[str] = field(default_factory=set)
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def raise_if_program_exited(self) -> None:
        exited = [f"{one.args} exited. See {self.folder}." for one in self.processes if one.poll() is not None]
        if exited:
            raise RuntimeError("\n".join(exited))

    def add_user(self, name: str, vhost: str) -> None:
        self.broker.api("PUT", f"users/{name}", {"password": self.broker.password, "tags": ""})
        path, permissions = f"permissions/{vhost}/{name}", dict.fromkeys(("configure", "write", "read"), ".*")

        def grant() -> object:
            # Behind a balancer, the next node may not know the user yet.
            self.broker.api("PUT", path, permissions, expect=(400,))
            return self.broker.api("GET", path, expect=(404,))

        wait_until(grant, 10, path)

    def stop(self) -> None:
        self.stopped.set()
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()


@dataclass
class Delivery:
    channel: BlockingChannel
    tag: int
    properties: pika.BasicProperties
    body: bytes

    def ack(self, after_s: float = 0.02) -> None:
        self.channel.connection.sleep(after_s)
        self.channel.basic_ack(self.tag)

    def reject(self, *, requeue: bool = False) -> None:
        self.channel.basic_reject(self.tag, requeue=requeue)

    def requeue(self, after_s: float) -> None:
        self.channel.connection.sleep(after_s)
        self.channel.basic_nack(self.tag, requeue=True)


Handler = Callable[[Delivery], None]


def dead_letter_to(queue: str) -> dict[str, Any]:
    return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}


class Application:
    """A running workload. Times are in seconds since Warren's first poll, and negative before it."""

    def __init__(self, workload: Workload, environment: Environment) -> None:
        self.workload, self.environment = workload, environment
        self.name = workload.team
        # New connections use these.
        self.user = workload.team
        self.vhost = workload.vhost
        # The number of a node, or 0 for the broker's main address.
        self.node = 0
        # Calls the management API as an administrator.
        self.api = environment.broker.api
        self.fault_s = workload.fault_s or math.inf
        self.random = random.Random(workload.name)

    @property
    def now(self) -> float:
        return time.time() - self.environment.started_s

    @property
    def is_broken(self) -> bool:
        return self.now >= self.fault_s

    def sleep_until(self, at: float) -> None:
        """Wait, or end the calling client if the run stops first."""
        if self.environment.stopped.wait(max(0, at - self.now)):
            sys.exit()

    def build_url(self, node: int = 0) -> str:
        node = node or self.node
        port = self.environment.cluster.nodes[node - 1].amqp_port if node else self.environment.amqp_port
        return f"amqp://{self.user}:{self.environment.broker.password}@127.0.0.1:{port}/{self.vhost}"

    def connect(self, role: str, node: int = 0, heartbeat: int | None = None) -> pika.BlockingConnection:
        parameters = pika.URLParameters(self.build_url(node))
        parameters.socket_timeout = parameters.stack_timeout = 120
        parameters.heartbeat = heartbeat
        parameters.client_properties = {"connection_name": f"{self.name}-{role}"}
        return pika.BlockingConnection(parameters)

    @contextmanager
    def open_channel(self, role: str = "setup") -> Iterator[BlockingChannel]:
        with self.connect(role) as connection:
            yield connection.channel()

    def spawn(self, client: Callable[[], object], at: float = -math.inf) -> None:
        """Run a client in a thread, which ends at the latest when the broker stops."""

        def run() -> None:
            wait_s = max(0, at - self.now)
            while not self.environment.stopped.wait(wait_s):
                try:
                    client()
                except Exception as error:  # noqa: BLE001 - the run is reported as incomplete
                    if self.workload.reconnects and isinstance(error, AMQPError | AMQPConnectorException):
                        wait_s = 3
                        continue
                    if not self.environment.stopped.is_set():
                        self.environment.failed.add(self.workload.name)
                        print(f"{self.now:.0f} s: {self.workload.name}: {traceback.format_exc()}", file=sys.stderr)
                return

        threading.Thread(target=run, daemon=True).start()

    def run_program(self, *command: str) -> None:
        """Start a program, which must exit when its standard input closes."""
        variables = os.environ | {"APP_BROKER": self.build_url(), "APP_NAME": self.name}
        variables["APP_FAULT_AT"] = str(self.environment.started_s + self.fault_s)
        variables.pop("DJANGO_SETTINGS_MODULE", None)
        with (self.environment.folder / f"{self.name}.log").open("w") as log:
            process = subprocess.Popen(
                command, env=variables, cwd=ROOT, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )
        self.environment.processes.append(process)

    def repeat(self, every: float, first: float = 0, until: float = math.inf) -> Iterator[int]:
        """Yield on a fixed schedule."""
        for number in itertools.count():
            due = first + number * every
            if due >= until or self.environment.stopped.wait(max(0, due - self.now)):
                return
            yield number

    def declare(self, suffix: str = "work", arguments: dict[str, Any] | None = None, node: int = 0) -> str:
        """Declare a queue, and bind it by its name to the application's exchange."""
        queue = f"{self.name}.{suffix}"
        with self.connect("setup", node) as connection:
            channel = connection.channel()
            channel.exchange_declare(self.name, "topic", durable=True)
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.queue_bind(queue, self.name, queue)
        return queue

    def declare_unbound(self, queue: str, arguments: dict[str, Any] | None = None) -> str:
        with self.connect("setup") as connection:
            connection.channel().queue_declare(queue, durable=True, arguments=arguments)
        return queue

    def publish(
        self,
        key: str,
        every: float = 1,
        *,
        at: float = -math.inf,
        until: float = math.inf,
        confirm: bool = True,
        body: bytes = b"ok",
    ) -> None:
        """Publish at irregular intervals, on average every `every` seconds."""

        def run() -> None:
            with self.connect("web") as connection:
                channel = connection.channel()
                if confirm:
                    channel.confirm_delivery()
                while self.now < until:
                    channel.basic_publish(self.name, key, body, PERSISTENT)
                    connection.sleep(every * self.random.uniform(0.5, 1.5))

        self.spawn(run, at)

    def send(self, key: str, count: int = 1, body: bytes = b"ok") -> None:
        """Publish now, on a short-lived connection."""
        with self.connect("cron") as connection:
            channel = connection.channel()
            for _ in range(count):
                channel.basic_publish(self.name, key, body, PERSISTENT)

    def consume(self, queue: str, handle: Handler = Delivery.ack, *, at: float = -math.inf, **options: Any) -> None:
        self.spawn(lambda: self.run_consumer(queue, handle, **options), at)

    def run_consumer(
        self,
        queue: str,
        handle: Handler = Delivery.ack,
        *,
        prefetch: int = 10,
        until: float = math.inf,
        auto_ack: bool = False,
        role: str = "worker",
    ) -> None:
        """Consume until the given time, or until the broker cancels the consumer."""
        with self.connect(role) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=prefetch)
            for method, properties, body in channel.consume(queue, auto_ack=auto_ack, inactivity_timeout=2):
                if method:
                    handle(Delivery(channel, method.delivery_tag, properties, body))
                if self.now >= until:
                    return

    def poll(self, queue: str, work_s: float, until: float = math.inf) -> None:
        """Fetch with basic.get, and sleep for a second if the queue is empty, as Symfony Messenger does."""

        def run() -> None:
            with self.connect("worker") as connection:
                channel = connection.channel()
                while self.now < until:
                    method, _, _ = channel.basic_get(queue)
                    connection.sleep(work_s if method else 1)
                    if method:
                        channel.basic_ack(method.delivery_tag)

        self.spawn(run)

    def drain_periodically(self, queue: str, every: float, first: float, until: float = math.inf) -> None:
        def run() -> None:
            for _ in self.repeat(every, first, until):
                with self.connect("job") as connection:
                    channel = connection.channel()
                    while method := channel.basic_get(queue)[0]:
                        channel.basic_ack(method.delivery_tag)

        self.spawn(run)

    def fail_after_fault(self, share: float, fail: Handler = Delivery.reject) -> Handler:
        """Return a handler that fails for a share of the messages once the fault has started."""
        return lambda delivery: fail(delivery) if self.is_broken and self.random.random() < share else delivery.ack()
