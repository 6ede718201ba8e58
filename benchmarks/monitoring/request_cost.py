"""Compares what different ways of reading queue metrics cost the broker, including those that Warren avoids.

Prints the broker's CPU time above idle and the size of the response, with and without compression. The broker must be
local and otherwise unused. Takes about five minutes.
"""

import argparse
import math
import time
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlencode, urljoin, urlsplit

import requests

from benchmarks.support import cpu
from benchmarks.support.isolation import working_folder
from benchmarks.support.load import many_queues
from tests.support.rabbitmq.brokers import TestBroker, choose_source, get_test_broker, list_broker_versions

_PAGE_SIZE = 500
_TOTALS = "/api/queues?disable_stats=true&enable_queue_totals=true"
_RATES = "/api/queues?columns=name,vhost,message_stats"
# Repetitions of a normal request, repetitions of a slow one, and the threshold for slow.
_CALLS, _LEAST, _LONG_S = 8, 2, 0.5


@dataclass(frozen=True)
class Cost:
    cpu_ms: float
    # Before decompression.
    size_bytes: int


class RequestMeter:
    """Repeats requests to a local broker, and subtracts the broker's idle CPU time from their cost."""

    def __init__(self, broker: TestBroker, tolerated_statuses: Sequence[int] = ()) -> None:
        self._tolerated = tolerated_statuses
        self._broker = broker
        self.session = requests.Session()
        self.session.auth = (broker.username, broker.password)
        self.pid = cpu.find_listening_pid(urlsplit(broker.management).port or 15672)
        self.idle_cpu = cpu.measure_idle_cpu(self.pid, 8)

    def measure(self, paths: Sequence[str], *, compressed: bool, seconds: float = math.inf) -> Cost:
        """Return the mean cost of requesting all the paths, one after another. Stop repeating after `seconds`."""
        end = time.monotonic() + seconds
        managed = paths[0].startswith("/api/")
        urls = [self._broker.management + path if managed else urljoin(self._broker.prometheus, path) for path in paths]
        spent, took, count, size = 0.0, 0.0, 0, 0
        while count < _LEAST or (count < _CALLS and took / count < _LONG_S):
            began, before = time.monotonic(), cpu.read_cpu_seconds(self.pid)
            size = sum(self._fetch_size(url, compressed) for url in urls)
            one = time.monotonic() - began
            spent += cpu.read_cpu_seconds(self.pid) - before - self.idle_cpu * one
            took += one
            count += 1
            # The management API caches a response for five times as long as it took to build.
            time.sleep(min(10.0, 6 * one) if managed else 0.0)
            if time.monotonic() > end:
                break
        return Cost(max(0.0, spent / count * 1000), size)

    def _fetch_size(self, url: str, compressed: bool) -> int:
        headers = {"Accept-Encoding": "gzip" if compressed else "identity"}
        with self.session.get(url, headers=headers, timeout=60, stream=True) as response:
            if response.status_code not in self._tolerated:
                response.raise_for_status()
            return len(response.raw.read(decode_content=False))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)


def run(options: argparse.Namespace) -> None:
    choose_source()
    with working_folder("warren-requests-"):
        for version in list_broker_versions():
            _print_costs(get_test_broker(version), options.queues)


def _print_costs(broker: TestBroker, queues: int) -> None:
    with many_queues(broker, queues) as vhosts:
        time.sleep(10)
        meter = RequestMeter(broker)
        print(f"RabbitMQ {broker.version}, {queues:,} queues. Plain, then gzip:", flush=True)
        for name, paths in _list_requests(queues, vhosts[0]).items():
            costs = (meter.measure(paths, compressed=compressed) for compressed in (False, True))
            print(f"  {name:48}", *(f"{c.cpu_ms:7.0f} ms {c.size_bytes / 1e6:6.2f} MB" for c in costs), flush=True)


def _list_requests(queues: int, vhost: str) -> dict[str, list[str]]:
    pages = [f"&page={page}&page_size={_PAGE_SIZE}" for page in range(1, math.ceil(queues / _PAGE_SIZE) + 1)]
    families = ("queue_coarse_metrics", "queue_consumer_count", "queue_metrics")
    return {
        **{family: [f"/metrics/detailed?family={family}"] for family in families},
        f"{families[0]}, one vhost": [f"/metrics/detailed?{urlencode({'family': families[0], 'vhost': vhost})}"],
        "/metrics": ["/metrics"],
        "/api/queues, totals only": [_TOTALS],
        f"/api/queues, totals only, in pages of {_PAGE_SIZE}": [_TOTALS + page for page in pages],
        "/api/queues, message_stats": [_RATES],
        f"/api/queues, message_stats, in pages of {_PAGE_SIZE}": [_RATES + page for page in pages],
    }
