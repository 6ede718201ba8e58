"""How poll time, page time, memory and history grow with ten times the size.

Runs Warren on simulated brokers, with 10,000 and then 100,000 queues on one broker, and with 10 and then 100 brokers of
200 queues each. Times are CPU times, so other load on the machine matters little.

Then it stores a day of history for 10,000 and 100,000 objects, without a broker and as fast as possible.
"""

import argparse
import json
import sqlite3
import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlencode

from benchmarks.storage.history_ingest import POLL_MS, measure_ingest
from benchmarks.support import cpu
from benchmarks.support.baseline import ROOT, call_in_checkout
from benchmarks.support.isolation import working_folder
from benchmarks.support.results import Result
from benchmarks.support.simulated_brokers import get_queue_identity, simulated_brokers, wait_for_brokers
from tests.support.warren.dashboard_server import DashboardServer, sign_in, start_dashboard

_QUEUES_PER_BROKER, _REQUESTS = 200, 10
_QUEUE = urlencode(dict(zip(("vhost", "name"), get_queue_identity(0), strict=True)))
_PAGES = {
    "home page": "/",
    "queue list": "/queues?sort=-ready",
    "queue page": f"/brokers/1/queue?{_QUEUE}",
    "problem list": "/problems",
}

# By name and unit.
Values = dict[tuple[str, str], float]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=100_000, help="the larger number of queues; 0 to skip")
    parser.add_argument("--brokers", type=int, default=100, help="the larger number of brokers; 0 to skip")
    parser.add_argument("--minutes", type=float, default=4, help="of polling at each size")
    parser.add_argument("--objects", type=int, default=100_000, help="the larger number in the history; 0 to skip")
    parser.add_argument("--hours", type=float, default=24, help="of history")
    parser.add_argument("--traffic", choices=POLL_MS, default="sparse", help="in the history")


def run(options: argparse.Namespace) -> list[Result]:
    def measure_history(objects: int) -> Values:
        rows = call_in_checkout(ROOT, measure_ingest, objects, options.hours, options.traffic)
        return {(name, unit): value for name, unit, value in rows}

    seconds = options.minutes * 60
    return [
        *_compare_sizes("queues", options.queues, lambda size: _measure_at_size(1, size, seconds)),
        *_compare_sizes("brokers", options.brokers, lambda size: _measure_at_size(size, _QUEUES_PER_BROKER, seconds)),
        *_compare_sizes("objects", options.objects, measure_history),
    ]


def _compare_sizes(name: str, larger: int, measure: Callable[[int], Values]) -> list[Result]:
    if not larger:
        return []
    small, large = measure(larger // 10), measure(larger)
    return [
        Result(f"{larger:,} {name}: {what}", value, unit, f"{larger // 10:,} {name}", small[what, unit])
        for (what, unit), value in large.items()
    ]


def _measure_at_size(count: int, queues: int, seconds: float) -> Values:
    with ExitStack() as stack:
        folder = stack.enter_context(working_folder("warren-scaling-"))
        brokers = stack.enter_context(simulated_brokers(count, queues))
        server = start_dashboard(folder / "data", brokers=brokers, wait=False)
        stack.callback(server.stop)
        server.wait_for(seconds=900)
        wait_for_brokers(server, count, queues)
        values = _measure_polls(server, count, seconds) | _measure_pages(server)
        pids = server.process.pid, *server.child_pids().values()
        return values | {("memory of all processes (PSS)", "MB"): sum(map(cpu.read_proportional_mb, pids))}


def _measure_polls(server: DashboardServer, count: int, seconds: float) -> Values:
    """Return the cost of polling every broker once. The second value includes rules, problems and history."""
    pids = [pid for name, pid in server.child_pids().items() if name != "web"]
    earlier, cpu_s, end = _read_polls(server.data_dir), sum(map(cpu.read_cpu_seconds, pids)), time.monotonic() + seconds
    polls: dict[tuple[int, int], float] = {}
    while time.monotonic() < end:
        time.sleep(1)
        polls |= {key: cost for key, cost in _read_polls(server.data_dir).items() if key not in earlier}
    assert polls, f"No poll finished within {seconds:.0f} s:\n{server.log[-3000:]}"
    print(f"Brokers: {count}; polls per broker in {seconds:.0f} s: {len(polls) / count:.1f}", flush=True)
    total_s = sum(map(cpu.read_cpu_seconds, pids)) - cpu_s
    return {
        ("one poll of every broker", "ms"): 1000 * count * statistics.median(polls.values()),
        ("the same with all background work", "ms"): 1000 * count * total_s / len(polls),
    }


def _read_polls(data_dir: Path) -> dict[tuple[int, int], float]:
    """Return the CPU seconds of each broker's last successful poll, by broker and start time."""
    with closing(sqlite3.connect(f"file:{data_dir / 'warren.sqlite3'}?mode=ro", uri=True, timeout=60)) as database:
        rows = database.execute("SELECT broker_id, measures FROM collect_pollstate WHERE failures = 0").fetchall()
    polls = {broker_id: json.loads(measures) for broker_id, measures in rows if measures}
    return {(broker_id, poll["began_ms"]): poll["cpu_s"] for broker_id, poll in polls.items() if "cpu_s" in poll}


def _measure_pages(server: DashboardServer) -> Values:
    session, web = sign_in(server), server.child_pids()["web"]
    values: Values = {}
    for name, path in _PAGES.items():
        costs = []
        # The first request loads templates, and is left out.
        for _ in range(1 + _REQUESTS):
            cpu_s = cpu.read_cpu_seconds(web)
            response = session.get(server.url + path, timeout=300)
            assert response.ok, f"{path}: {response.status_code}"
            costs.append(cpu.read_cpu_seconds(web) - cpu_s)
            time.sleep(1)
        values[name, "ms"] = 1000 * statistics.mean(costs[1:])
    return values
