"""Simulated brokers with traffic, served by a separate process so that they don't compete for the benchmark's GIL."""

import random
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.simulated.cluster import SimulatedCluster
from tests.support.warren.dashboard_server import DashboardServer

_VHOSTS = 10


def get_queue_identity(index: int) -> tuple[str, str]:
    """Return the vhost and name of a simulated queue. Every tenth queue is busy, starting with queue 0."""
    return f"tenant-{index // 10 % _VHOSTS}", f"bench.{index % 97:02d}.queue-{index:06d}"


@contextmanager
def simulated_brokers(count: int, queues: int) -> Iterator[tuple[str, ...]]:
    """Start brokers with `queues` queues each, and yield their URLs for `WARREN_BROKERS`."""
    command = [sys.executable, "-c", f"import {__name__} as module; module.serve_brokers({count}, {queues})"]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield tuple(process.stdout.readline().split())
        finally:
            process.terminate()


def wait_for_brokers(server: DashboardServer, count: int, queues: int) -> None:
    """Wait until Warren knows the metrics and the definition of every queue."""
    api, deadline = server.api(server.token(seconds=300)), time.monotonic() + 900
    for broker_id in range(1, count + 1):
        while True:
            page = api.get(f"{server.url}/api/v1/brokers/{broker_id}/queues?page_size=1", timeout=300).json()
            if page.get("total", 0) >= queues and page["items"][0].get("type"):
                break
            assert time.monotonic() < deadline, f"Broker {broker_id} was not polled in time:\n{server.log[-3000:]}"
            time.sleep(2)


def serve_brokers(count: int, queues: int) -> None:
    chance, busy, urls = random.Random(1), [], []
    with ExitStack() as stack:
        for number in range(count):
            cluster = stack.enter_context(SimulatedCluster(f"rabbit@simulated-{number}", name=f"simulated-{number}"))
            for index in range(queues):
                vhost, name = get_queue_identity(index)
                queue = cluster.declare(name, vhost=vhost, consumers=1)
                if index % 10 == 0:
                    queue.ready = chance.randrange(50)
                    busy.append(queue)
            urls.append(f"{cluster.url().replace('://', '://warren:secret@')}#simulated-{number}")
        print(*urls, flush=True)
        while True:
            for queue in busy:
                published = chance.randrange(20, 60)
                acked = min(queue.ready + published, published + chance.randrange(-5, 6))
                queue.published[queue.node] += published
                queue.acked[queue.node] += acked
                queue.ready += published - acked
            time.sleep(2)
