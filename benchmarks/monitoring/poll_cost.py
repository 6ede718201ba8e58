"""CPU time that a poll of a real broker costs Warren and the broker, including all background work.

The versions poll one broker at the same time, each with one channel and no polling budget: first while it is healthy,
and then with a backlog in every tenth queue. The broker's own CPU use varies more than the versions differ. So each
version's requests are counted, and the cost of each request is measured afterward.
"""

import argparse
import re
import threading
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from benchmarks.monitoring.polling_calls import CallRecorder
from benchmarks.monitoring.request_cost import RequestMeter
from benchmarks.support.baseline import add_against_argument, list_checkouts
from benchmarks.support.isolation import working_folder
from benchmarks.support.load import Traffic, declare_queues, fetch_queue_names, fill_queues
from benchmarks.support.side_by_side import LOCAL_WEBHOOKS, lift_budgets, measure_polls
from benchmarks.support.simulated_brokers import wait_for_brokers
from tests.alerts.receivers import http_receiver
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.servers.port_forward import PortForward
from tests.support.warren.dashboard_server import start_dashboard

_PLUGINS = ("rabbitmq_federation_management", "rabbitmq_shovel_management")


class _CountingProxy(PortForward):
    """Counts management API requests. A poll's statistics don't include those of background checks."""

    def __init__(self, target: str) -> None:
        super().__init__(target)
        self.paths: list[str] = []

    def inspect(self, data: bytes) -> None:
        if request := re.match(rb"GET (/api/\S+)", data):
            self.paths.append(request[1].decode())


class _Warren:
    def __init__(self, stack: ExitStack, broker: TestBroker, root: Path, folder: Path) -> None:
        self.proxy = stack.enter_context(_CountingProxy(broker.management))
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        stack.callback(self.proxy.shutdown)
        self.broker = replace(broker, management=f"http://127.0.0.1:{self.proxy.server_address[1]}")
        self.server = start_dashboard(folder, environment=LOCAL_WEBHOOKS, root=root, wait=False)
        stack.callback(self.server.stop)
        self.server.wait_for(seconds=600)
        self._session = self.server.api(self.server.token(seconds=300))
        settings = {"url": stack.enter_context(http_receiver()).url}
        self.call("POST", "alerts/channels", {"name": "all", "kind": "webhook", "settings": settings, "fallback": True})

    def call(self, method: str, path: str, body: object = None) -> Any:
        response = self._session.request(method, f"{self.server.url}/api/v1/{path}", json=body, timeout=120)
        response.raise_for_status()
        return response.json()


@dataclass
class _Period:
    """Each list has one entry per version."""

    values: dict[tuple[str, str], list[float]]
    requests: list[Counter[str]]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--queues", type=int, default=10_000)
    # The routine checks run every 5 minutes, so a shorter period can include them for one version only.
    parser.add_argument("--seconds", type=int, default=310, help="the length of each period")


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-bench-") as folder, ExitStack() as stack:
        node = OwnBroker(folder / "rabbitmq", 300, config="cluster_name = bench", plugins=_PLUGINS)
        stack.callback(node.kill)
        broker = node.start()
        vhosts = declare_queues(broker, options.queues)
        with Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40), 50, consume_all=True):
            periods = _measure_periods(broker, vhosts, folder, options)
            meter = RequestMeter(broker, tolerated_statuses=(400, 404))
            paths = {path for period in periods.values() for counts in period.requests for path in counts}
            costs = {
                path: meter.measure([path], compressed=path.startswith("/api/"), seconds=3).cpu_ms
                for path in sorted(paths)
            }
    for name, period in periods.items():
        print(f"\nRabbitMQ {broker.version}, {options.queues:,} queues, {name}: this version, baseline, ratio")
        _print_period(period, costs)


def _measure_periods(
    broker: TestBroker, vhosts: list[str], folder: Path, options: argparse.Namespace
) -> dict[str, _Period]:
    with ExitStack() as stack:
        roots = list_checkouts(options.against, folder).values()
        versions = [_Warren(stack, broker, root, folder / f"data-{number}") for number, root in enumerate(roots)]
        # Starting together puts the infrequent checks of both versions in the same period.
        for version in versions:
            version.call("POST", "brokers", {"name": "bench", **version.broker.warren_settings})
        for version in versions:
            wait_for_brokers(version.server, 1, options.queues)
        lift_budgets([version.server for version in versions], options.seconds // 2)
        periods = {"healthy": _measure_period(versions, vhosts, options.seconds)}
        fill_queues(broker, vhosts, options.queues)
        periods["problems opening"] = _measure_period(versions, vhosts, options.seconds)
        periods["many problems"] = _measure_period(versions, vhosts, options.seconds)
        return periods


def _measure_period(versions: list[_Warren], vhosts: list[str], seconds: int) -> _Period:
    recorders = [CallRecorder(version.server.data_dir / "warren.sqlite3") for version in versions]
    problems = [version.call("GET", "problems?recommendation=false&page_size=1")["total"] for version in versions]
    with ExitStack() as stack:
        for version, recorder in zip(versions, recorders, strict=True):
            stack.enter_context(recorder.record_polling())
            version.proxy.paths.clear()
        values = measure_polls([version.server for version in versions], seconds)
    requests = []
    for version, recorder in zip(versions, recorders, strict=True):
        paths = [*version.proxy.paths, *(path for path in recorder.calls.elements() if path.startswith("/metrics"))]
        # The vhosts have the same size, so one stands for all.
        requests.append(Counter(re.sub("|".join(vhosts), vhosts[0], path) for path in paths))
    values["requests", ""] = [counts.total() for counts in requests]
    values["open problems at the start", ""] = problems
    return _Period(values, requests)


def _print_period(period: _Period, costs: dict[str, float]) -> None:
    broker_ms = [
        sum(costs[path] * count for path, count in counts.items()) / polls
        for counts, polls in zip(period.requests, period.values["polls", ""], strict=True)
    ]
    for (name, unit), values in (period.values | {("broker CPU per poll", "ms"): broker_ms}).items():
        ratios = [f"{values[0] / other:8.2f}" for other in values[1:] if other]
        print(f"{name:<42}{unit:<3}", *(f"{value:8.0f}" for value in values), *ratios)
    for path, cost_ms in costs.items():
        counts = [own[path] for own in period.requests]
        if len(set(counts)) > 1:
            print(f"  {' against '.join(map(str, counts))} requests of {cost_ms:.0f} ms: {path[:110]}")
