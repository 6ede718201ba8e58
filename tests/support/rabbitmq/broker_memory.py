"""Fills a test node's queues, sets its memory limit, and measures its memory as the kernel sees it."""

import os
import subprocess
import time
from pathlib import Path

import requests

from brokers.rabbitmq.amqp.connection import connect
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, string_field
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.node import read_node
from tests.support.rabbitmq.versions import install_rabbitmq
from tests.support.waiting import scale_timeout, wait_until


def fill_queue(broker: TestBroker, vhost: str, queue: str, kind: str, sizes: list[int]) -> None:
    """Declare a queue with one persistent message per size. Each body is its position, padded with spaces."""
    with connect(build_amqp_address(broker, vhost), "Warren tests", 120) as connection:
        bodies, total = [], 0
        for number, size in enumerate(sizes):
            bodies.append((b" %d" % number).ljust(size))
            total += size + 2000
            if total > 20 << 20 or number == len(sizes) - 1:
                declare_and_fill(connection, queue, bodies, ((b"x-queue-type", string_field(kind)),), b"\x10\0\2")
                bodies, total = [], 0


def consume_positions(broker: TestBroker, vhost: str, queue: str, count: int) -> list[int]:
    """Consume up to `count` messages that `fill_queue` published, and return their original positions."""
    positions = []
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=500)
        for method, _, body in channel.consume(queue, inactivity_timeout=scale_timeout(30)):
            if method is None:
                break
            positions.append(int(body[:10]))
            if len(positions) % 100 == 0 or len(positions) == count:
                channel.basic_ack(method.delivery_tag, multiple=True)
            if len(positions) == count:
                break
    return positions


class NodeMemory:
    """The memory of the node that an OwnBroker runs in `folder`. Sizes are in bytes."""

    def __init__(self, broker: TestBroker, folder: Path) -> None:
        self._broker, self._folder = broker, folder
        wait_until(lambda: self.fetch_node().get("os_pid"), 60, "the node reports its process")
        self._process = Path("/proc", self.fetch_node()["os_pid"])

    def fetch_node(self) -> dict:
        broker = self._broker
        return requests.get(
            f"{broker.management}/api/nodes", auth=(broker.username, broker.password), timeout=scale_timeout(30)
        ).json()[0]

    def read_used(self) -> int:
        return self._read_status("VmRSS")

    def wait_until_steady(self) -> int:
        """Return the resident size once it has stopped changing. Erlang frees memory over about ten seconds."""
        level, since = 0, 0.0

        def is_steady() -> bool:
            nonlocal level, since
            if abs(self.read_used() - level) > 15 << 20:
                level, since = self.read_used(), time.monotonic()
            return time.monotonic() - since > 12

        wait_until(is_steady, 180, "the node's memory is steady")
        return self.read_used()

    def read_peak(self) -> int:
        """Return the highest resident size since the last call."""
        peak = self._read_status("VmHWM")
        (self._process / "clear_refs").write_text("5")
        return peak

    def count_alarms(self) -> int:
        logs = [path.read_text(errors="replace") for path in (self._folder / "log").iterdir()]
        return max(log.count("memory resource limit alarm set") for log in logs)

    def set_limit(self, limit: int) -> None:
        """Set the high watermark, and wait until the management API reports it."""
        node, installation = read_node(self._folder), install_rabbitmq(self._broker.version)
        environment = {
            "PATH": installation.search_path,
            "HOME": str(self._folder),
            "ERL_EPMD_PORT": str(node.epmd_port),
        }
        command = [str(installation.server.with_name("rabbitmqctl")), "--node", node.node]
        done = subprocess.run(
            [*command, "set_vm_memory_high_watermark", "absolute", str(limit)],
            env=os.environ | environment | {"RABBITMQ_CTL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}"},
            cwd=self._folder,
            capture_output=True,
            text=True,
            timeout=scale_timeout(120),
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        wait_until(lambda: self.fetch_node()["mem_limit"] == limit, 60, "the node reports its new limit")

    def _read_status(self, name: str) -> int:
        return int((self._process / "status").read_text().split(f"{name}:")[1].split()[0]) << 10
