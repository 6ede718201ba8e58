"""Compares the cost of polling 10,000 queues with the official UI and with Prometheus.

First it measures the broker's CPU during Warren's first minutes. Once the poll plan has settled, it alternates periods
of Warren polling and of the official UI refreshing, under the same traffic, with an idle period before and after each.
It also repeats each kind of request that Warren made. Finally, Warren and Prometheus run together, to compare bytes per
sample, CPU per scrape and memory.
"""

import argparse
import json
import math
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urljoin, urlsplit

import requests

from benchmarks.monitoring.polling_calls import CallRecorder, measure_call_costs, read_poll_stats
from benchmarks.storage.history import run_warren_side
from benchmarks.support import cpu
from benchmarks.support.isolation import working_folder
from benchmarks.support.load import Traffic, fetch_queue_names, many_queues
from benchmarks.support.prometheus import Prometheus, build_scrape_config, find_prometheus_binaries
from benchmarks.support.results import Result, format_results
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.warren.dashboard_server import DashboardServer, start_dashboard

# The requests that the official UI's queue page sends every 5 s (observed in Chromium on 3.10.8 and 4.3.6), with the
# default sort and sorted by backlog.
_PAGE = "queues?page=1&page_size=100&name=&use_regex=false&pagination=true"
_UI = {
    "as it opens": (_PAGE, "vhosts"),
    "sorted by ready": (f"{_PAGE}&sort=messages_ready&sort_reverse=true", "vhosts"),
}
# The per-queue metric families that Warren requests from a 3.x broker. Prometheus scrapes the same ones.
_FAMILIES = ("queue_coarse_metrics", "queue_consumer_count")


# Messages per second. Low enough that 1% of a core is measurable against the broker's idle CPU.
_RATE = 50
# The length of Warren's startup period, and the time for its poll plan to settle afterward, in seconds.
FIRST_S = 300
SETTLE_S = 150
# Multiples of a UI period. Polling periods are longer, so that tiers read every few minutes are counted fairly. Each
# period lies between two idle periods.
LONGER, IDLE = 5, 2
# Seconds to ignore after resuming, while Warren refetches everything.
RESUMED_S = 60
# Warren gets two turns per round, because its cost is the hardest to distinguish from an idle broker.
_TURNS = ("ours", "ours", *_UI)


@dataclass(frozen=True)
class CpuOverhead:
    """CPU use above idle in milliseconds per second, as a mean and its standard error."""

    mean: float
    error: float

    @classmethod
    def from_samples(cls, found: Sequence[float]) -> CpuOverhead:
        error = statistics.stdev(found) / math.sqrt(len(found)) if len(found) > 1 else math.nan
        return cls(statistics.mean(found), error)

    def __str__(self) -> str:
        return f"{self.mean:.1f} +- {self.error:.1f}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--period", type=int, default=30, help="seconds of each period with the official UI")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--prometheus", type=int, default=660, help="seconds beside Prometheus; 0 to skip")


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-polling-") as folder:
        node = OwnBroker(folder / "rabbitmq")
        try:
            return _measure(node.start(), folder, options.queues, options.period, options.rounds, options.prometheus)
        finally:
            node.stop()


def _measure(
    broker: TestBroker, folder: Path, queues: int, stretch_s: int, rounds: int, together_s: int
) -> list[Result]:
    beam = cpu.find_listening_pid(urlsplit(broker.management).port or 15672)
    with (
        many_queues(broker, queues) as vhosts,
        Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40), _RATE),
    ):
        # Let the broker settle after declaring so many queues.
        time.sleep(stretch_s)
        before = cpu.measure_idle_cpu(beam, 2 * stretch_s) * 1000
        began, spent = time.monotonic(), cpu.read_cpu_seconds(beam)
        server = start_dashboard(folder / "warren", brokers=(f"{broker.management_url}#bench",))
        try:
            api = server.api(_create_token(server))
            broker_id = _wait_for_all_queues(server, api, queues)
            first = _measure_startup(server, beam, began, spent)
            results = _measure_broker_cpu(broker, beam, server, api, broker_id, stretch_s, rounds, (before, *first))
            print(format_results(results), flush=True)
            if together_s:
                # Prometheus has no budget, so lift Warren's for the comparison.
                answer = api.patch(
                    f"{server.url}/api/v1/brokers/{broker_id}",
                    json={"budget_percent": 50, "budget_kb_s": 100_000},
                    timeout=60,
                )
                assert answer.ok, answer.text
                results += _compare_with_prometheus(broker, server, folder, together_s)
        finally:
            server.stop()
        if together_s:
            results += _compare_disk_usage(server, folder)
    return results


def _measure_startup(server: DashboardServer, beam: int, began: float, spent: float) -> tuple[float, list[float]]:
    """Return the broker's CPU (ms per second) in Warren's first minutes, and the polling intervals."""
    watched = CallRecorder(_get_database_path(server))
    with watched.record_polling():
        time.sleep(max(0.0, began + FIRST_S - time.monotonic()))
        first = (cpu.read_cpu_seconds(beam) - spent) / (time.monotonic() - began) * 1000
        time.sleep(SETTLE_S)
    print(f"calls of the first {FIRST_S + SETTLE_S} s: {dict(watched.calls)}", flush=True)
    return first, watched.depth_s


def _measure_broker_cpu(
    broker: TestBroker,
    beam: int,
    server: DashboardServer,
    api: requests.Session,
    broker_id: int,
    stretch_s: int,
    rounds: int,
    first: tuple[float, float, list[float]],
) -> list[Result]:
    """Return the broker's CPU cost of Warren and of the official UI. Leaves Warren polling."""
    watched = CallRecorder(_get_database_path(server))
    found: dict[str, list[float]] = {name: [] for name in ("ours", *_UI)}
    _post_broker_action(server, api, broker_id, "pause")
    idle = [_measure_cpu_during(beam, IDLE * stretch_s, lambda: None)]
    polls = ""
    for name in rounds * _TURNS:
        if name in _UI:
            spent = _measure_cpu_during(beam, stretch_s, _build_ui_refresher(broker, _UI[name]))
        else:
            _post_broker_action(server, api, broker_id, "resume")
            time.sleep(RESUMED_S)
            with watched.record_polling():
                spent = _measure_cpu_during(beam, LONGER * stretch_s, lambda: None)
            polls = _format_last_poll(server)
            _post_broker_action(server, api, broker_id, "pause")
        idle.append(_measure_cpu_during(beam, IDLE * stretch_s, lambda: None))
        # Idle CPU fluctuates, so subtract the idle periods just before and after.
        found[name].append(spent - statistics.mean(idle[-2:]))
    print(f"the broker's CPU in ms a second: idle {_round_values(idle)}; above the idle time beside it:")
    print("  ".join(f"{name} {_round_values(each)}" for name, each in found.items()))
    print(f"plan and last measures: {polls}")
    above = {name: CpuOverhead.from_samples(each) for name, each in found.items()}
    by_calls = _sum_call_costs(broker, beam, watched)
    _post_broker_action(server, api, broker_id, "resume")
    print(f"above idle, ms a second, each with its standard error: {', '.join(f'{k} {v}' for k, v in above.items())}")
    refresh = {name: f"the official UI's queue page at 5 s, {name}" for name in _UI}
    before, first_ms, depth_s = first
    idle_ms = statistics.mean([before, *idle])
    ways = {
        "the broker's CPU for our polling, in alternating periods": above["ours"].mean,
        "the broker's CPU for our polling, summed over requests": by_calls,
    }
    return [
        *(
            Result(way, ours, "ms a second", refresh[name], above[name].mean)
            for way, ours in ways.items()
            for name in _UI
        ),
        Result(
            f"the broker's CPU above idle in Warren's first {FIRST_S} s",
            first_ms - idle_ms,
            "ms a second",
            "the same, sorted by ready",
            above["sorted by ready"].mean,
        ),
        Result("the broker's CPU while nobody looks: least", min(idle), "ms a second", "most", max(idle)),
        Result("depth is read every: at the end", watched.depth_s[-1], "s", "at most so far", max(depth_s)),
    ]


def _sum_call_costs(broker: TestBroker, beam: int, watched: CallRecorder) -> float:
    """Return the CPU (ms per second) of the recorded requests, weighted by their frequency."""
    cost = measure_call_costs(broker, beam, watched.calls)
    total = 0.0
    for what, count in watched.calls.most_common():
        a_second = cost[what] * count / watched.seconds
        total += a_second
        print(f"{what}: {count} times in {watched.seconds:.0f} s, {cost[what]:.1f} ms each: {a_second:.2f} ms a second")
    return total


def _round_values(found: Sequence[float]) -> list[float]:
    return [round(one, 1) for one in found]


def _get_database_path(server: DashboardServer) -> Path:
    return server.data_dir / "warren.sqlite3"


def _compare_with_prometheus(
    broker: TestBroker, server: DashboardServer, folder: Path, together_s: int
) -> list[Result]:
    """Run Warren and Prometheus together, and return their CPU per scrape and their memory."""
    theirs = Prometheus(
        find_prometheus_binaries(folder / "package"),
        folder / "prometheus",
        build_scrape_config([broker.prometheus], _FAMILIES),
    ).start()
    worker = server.child_pids()["worker"]
    try:
        # Wait until both have finished their startup work.
        time.sleep(30)
        before = cpu.read_cpu_seconds(theirs.pid), cpu.read_cpu_seconds(worker), _read_last_poll(server)
        began = time.monotonic()
        polls: dict[int, float] = {}
        while time.monotonic() - began < together_s:
            one = _read_last_poll(server)
            polls[one["began_ms"]] = one["cpu_s"]
            time.sleep(1)
        scrapes = together_s / 5
        scraped = theirs.get("query", query="scrape_samples_scraped")["result"]
        per_scrape = int(scraped[0]["value"][1]) if scraped else 0
        count = len(polls)
        their_cpu = (cpu.read_cpu_seconds(theirs.pid) - before[0]) / scrapes
        our_cpu = (cpu.read_cpu_seconds(worker) - before[1]) / max(1, count)
        memory = cpu.read_resident_mb(theirs.pid), cpu.read_resident_mb(worker)
        size = theirs.measure_disk_usage()
    finally:
        theirs.stop()
    (folder / "prometheus-size.json").write_text(
        json.dumps({**size.__dict__, "per_scrape": per_scrape, "cpu": their_cpu, "our_cpu": our_cpu})
    )
    theirs_is = f"Prometheus' process, {per_scrape:,} samples a scrape"
    return [
        Result(
            "CPU per poll, fetch to row (the collector's own measure)",
            statistics.median(polls.values()),
            "s",
            theirs_is,
            their_cpu,
        ),
        Result(
            f"CPU per poll, the worker's process and all it does ({count} polls)", our_cpu, "s", theirs_is, their_cpu
        ),
        Result("memory of the process that polls", memory[1], "MB RSS", "Prometheus' process", memory[0]),
    ]


def _compare_disk_usage(server: DashboardServer, folder: Path) -> list[Result]:
    """Compact the stored snapshots, and compare their size with Prometheus's for the same period."""
    theirs = json.loads((folder / "prometheus-size.json").read_text())
    stored = run_warren_side(server.data_dir, "size")["sizes"]["bench"]
    size, known, polls = stored["levels"]["RAW"]
    per_sample = theirs["block"] / theirs["samples"]
    with_log = (theirs["block"] + theirs["wal"]) / theirs["samples"]
    return [
        Result("bytes a sample on disk, in blocks", size / known, "B", "Prometheus, block with index", per_sample),
        Result("bytes a sample on disk, in blocks", size / known, "B", "Prometheus, with its log too", with_log),
        Result(
            "bytes a snapshot until it is in a block",
            stored["snapshot_bytes"] / max(1, stored["snapshots"]),
            "B",
            "",
            0,
        ),
        Result(
            "CPU for 1,000 samples, the worker's process and all it does",
            theirs["our_cpu"] / (known / polls) * 1e6,
            "ms",
            "Prometheus' process",
            theirs["cpu"] / max(1, theirs["per_scrape"]) * 1e6,
        ),
    ]


def _measure_cpu_during(pid: int, seconds: int, work: Callable[[], object]) -> float:
    """Return a process's CPU use in ms per second while `work` runs every 5 s."""
    stop = threading.Event()
    thread = threading.Thread(target=_repeat_every_5_s, args=(work, stop), daemon=True)
    before = cpu.read_cpu_seconds(pid)
    thread.start()
    time.sleep(seconds)
    spent = cpu.read_cpu_seconds(pid) - before
    stop.set()
    thread.join(60)
    return spent / seconds * 1000


def _repeat_every_5_s(work: Callable[[], object], stop: threading.Event) -> None:
    due = time.monotonic()
    while not stop.is_set():
        work()
        due = max(due + 5, time.monotonic())
        stop.wait(due - time.monotonic())


def _build_ui_refresher(broker: TestBroker, calls: tuple[str, ...]) -> Callable[[], object]:
    session = requests.Session()
    session.auth = (broker.username, broker.password)

    def refresh() -> None:
        for call in calls:
            session.get(urljoin(f"{broker.management}/api/", call), timeout=60)

    return refresh


def _create_token(server: DashboardServer) -> str:
    """Create an API token, retrying once if a busy machine times out."""
    try:
        return server.token()
    except subprocess.TimeoutExpired:
        return server.token()


def _wait_for_all_queues(server: DashboardServer, api: requests.Session, queues: int) -> int:
    """Return the broker's ID once a snapshot has all queues. Definitions may arrive later."""
    end = time.monotonic() + 900
    while time.monotonic() < end:
        brokers = api.get(f"{server.url}/api/v1/brokers", timeout=60).json()["items"]
        if brokers:
            broker_id = int(brokers[0]["id"])
            page = api.get(f"{server.url}/api/v1/brokers/{broker_id}/queues?page_size=1", timeout=60).json()
            if page.get("total", 0) >= queues:
                return broker_id
        time.sleep(1)
    raise AssertionError(f"{queues} queues did not appear within 900 s:\n{server.log[-3000:]}")


def _post_broker_action(server: DashboardServer, api: requests.Session, broker_id: int, do: str) -> None:
    answer = api.post(f"{server.url}/api/v1/brokers/{broker_id}/{do}", timeout=60)
    assert answer.ok, answer.text


def _read_last_poll(server: DashboardServer) -> dict[str, Any]:
    return read_poll_stats(_get_database_path(server))[0]


def _format_last_poll(server: DashboardServer) -> str:
    told = _read_last_poll(server)
    return json.dumps({key: told.get(key) for key in ("plan", "cpu_s", "calls")})[:1500]
