"""Compares the time to list many queues through Warren's gateway and directly from the broker."""

import argparse
import statistics
import time
from contextlib import ExitStack

import requests

from benchmarks.support.isolation import working_folder
from benchmarks.support.results import Result
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.warren.dashboard_server import start_dashboard

_NAME = "gateway-pace"
_ROUNDS = 5
# Queues declared per request.
_AT_ONCE = 200
# Queues emit statistics every 5 s, and listing them is slowest once all have done so.
_SETTLE_S = 12


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-gateway-") as folder, ExitStack() as stack:
        node = OwnBroker(folder / "rabbitmq")
        stack.callback(node.stop)
        broker = node.start()
        _declare_queues(broker, options.queues)
        time.sleep(_SETTLE_S)
        server = start_dashboard(folder / "data", brokers=(f"{broker.management_url}#{_NAME}",))
        stack.callback(server.stop)
        return _measure_listing(broker, server.api(server.token()), f"{server.url}/rabbitmq/{_NAME}", options.queues)


def _declare_queues(broker: TestBroker, count: int) -> None:
    queue = {"vhost": "/", "durable": False, "auto_delete": False, "arguments": {}}
    for first in range(0, count, _AT_ONCE):
        names = [f"bench.queue-{number:05d}" for number in range(first, min(count, first + _AT_ONCE))]
        broker.api("POST", "definitions", {"queues": [{**queue, "name": name} for name in names]})


def _measure_listing(broker: TestBroker, warren: requests.Session, through: str, queues: int) -> list[Result]:
    """Alternate the requests, so that other load on the machine affects both sides equally."""
    itself = requests.Session()
    itself.auth = (broker.username, broker.password)
    # The server would close a connection that stays idle during the other side's turn.
    for session in (itself, warren):
        session.headers["Connection"] = "close"
    took: dict[str, list[float]] = {"plain": [], "plain itself": [], "gzip": [], "gzip itself": []}
    for _ in range(_ROUNDS):
        for coding, header in (("plain", "identity"), ("gzip", "gzip")):
            for session, root, name in ((itself, broker.management, f"{coding} itself"), (warren, through, coding)):
                began = time.perf_counter()
                answer = session.get(f"{root}/api/queues", headers={"Accept-Encoding": header}, timeout=120)
                took[name].append(time.perf_counter() - began)
                answer.raise_for_status()
                assert len(answer.json()) == queues
    return [
        Result(
            f"{queues:,} queues through Warren, {coding}",
            statistics.median(took[coding]),
            "s",
            "the broker itself",
            statistics.median(took[f"{coding} itself"]),
        )
        for coding in ("plain", "gzip")
    ]
