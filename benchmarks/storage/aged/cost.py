"""Compares the CPU time and memory of a poll, the main pages and a backtest."""

import statistics
from collections import defaultdict

from benchmarks.storage.aged.pair import Pair
from benchmarks.support.results import Result

_PAGES = {
    "Overview": "/",
    "Queues": "/queues",
    "Queue": "/brokers/1/queue?vhost=%2F&name=app.1",
    "Dead letters": "/dead-letters",
    "Problems": "/problems",
    "Timeline": "/timeline",
    "Charts": "/charts?top=10:ready:max:queue:1",
    "Alert rules": "/alerts/rules",
    "Replays": "/replays",
    "Audit log": "/settings/audit",
    "One-queue backtest": "/alerts/rules/past?measure=queue.ready&compare=above&threshold=5000&for=0&object=app.1",
}
_CALLS = {"Poll": ("poll", 1), **{name: ("load_page", path) for name, path in _PAGES.items()}}


def measure_cost(pair: Pair, database: str, rounds: int) -> list[Result]:
    """Each page is loaded once after each poll, and the installations take turns for every measurement."""

    def compare(name: str, unit: str, week: float, aged: float) -> Result:
        return Result(f"{database}: {name}", aged, unit, "week-old", week)

    pair.advance()
    results = [compare("First poll of a process", "ms", *pair.call("measure_cpu_ms", "poll", 1))]
    for broker_id in (1, 2):
        pair.call("read_definitions", broker_id)
    first = [samples[0] for samples in _measure_rounds(pair, "measure_cpu_ms", 1).values()]
    results.append(compare("First use of all pages", "ms", *map(sum, zip(*first, strict=True))))
    for method, unit, count in (("measure_cpu_ms", "ms", rounds), ("measure_allocated_mb", "MB", min(3, rounds))):
        for name, samples in _measure_rounds(pair, method, count).items():
            # Some work happens only in every few polls, and a median would hide it.
            average = statistics.mean if name == "Poll" else statistics.median
            results.append(compare(name, unit, *map(average, zip(*samples, strict=True))))
    return [*results, compare("Private memory afterward", "MB", *pair.call("measure_private_mb"))]


def _measure_rounds(pair: Pair, method: str, rounds: int) -> dict[str, list[list[float]]]:
    samples = defaultdict(list)
    for _ in range(rounds):
        pair.advance()
        for name, call in _CALLS.items():
            samples[name].append(pair.call(method, *call))
    return samples
