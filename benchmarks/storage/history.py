"""Compares history read times and bytes per sample with Prometheus, on the same synthetic data."""

import argparse
import json
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.storage.shared_metrics import SETS, write_openmetrics
from benchmarks.storage.warren_history import run_command
from benchmarks.support.baseline import (
    ROOT,
    add_against_argument,
    call_in_checkout,
    list_importable_checkouts,
)
from benchmarks.support.prometheus import Prometheus, find_prometheus_binaries, sum_file_sizes
from benchmarks.support.results import Result

_METRIC = "rabbitmq_detailed_queue_messages_ready"
_TIMES = 7
_READS = {
    "day": "one idle queue, 24 h of every poll (17,280 points)",
    "busy day": "one busy queue, 24 h of every poll",
    "month": "one idle queue, 30 d at 1 h",
    "busy month": "one busy queue, 30 d at 1 h",
    "hour": "the top 20 of 10,000 queues over 1 h",
    "week": "a vhost's sum over 7 d (1,000 queues at 20 min)",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    with tempfile.TemporaryDirectory(prefix="warren-history-") as name:
        return _measure_histories(Path(name), list_importable_checkouts(options.against, Path(name)))


def _measure_histories(folder: Path, checkouts: dict[str, Path]) -> list[Result]:
    data = {label: folder / f"warren-{number}" for number, label in enumerate(checkouts)}
    for label, root in checkouts.items():
        run_warren_side(data[label], "fill", root)
    theirs = Prometheus(find_prometheus_binaries(folder / "package"), folder / "prometheus")
    for one in SETS:
        path = folder / f"{one.name}.om"
        write_openmetrics(one, path)
        theirs.backfill(path, one.longest_block)
        path.unlink()
    theirs.start()
    try:
        # Run sequentially, so that the two don't compete for CPU.
        reads = {label: run_warren_side(data[label], "read", root) for label, root in checkouts.items()}
        their_reads = {name: _time_best_query(theirs, query) for name, query in _build_queries().items()}
    finally:
        theirs.stop()
    blocks = [path for path in theirs.data.iterdir() if (path / "meta.json").exists()]
    their_bytes = sum(map(sum_file_sizes, blocks))
    their_samples = sum(json.loads((path / "meta.json").read_text())["stats"]["numSamples"] for path in blocks)
    results = []
    for label, root in checkouts.items():
        for name, description in _READS.items():
            ms = reads[label][name]["best"]
            results.append(Result(f"{label}, read: {description}", ms, "ms", "Prometheus", their_reads[name]))
        for command, description in (("size", "as stored"), ("closed-size", "with the last two hours closed")):
            sizes = run_warren_side(data[label], command, root)["sizes"].values()
            raw_bytes, samples = (sum(one["levels"]["RAW"][place] for one in sizes) for place in (0, 1))
            name = f"{label}, bytes per sample, {description}"
            results.append(Result(name, raw_bytes / samples, "B", "Prometheus", their_bytes / their_samples))
        total = sum(level[0] for one in sizes for level in one["levels"].values())
        results.append(
            Result(f"{label}, all history, with rollups", total / 1e6, "MB", "Prometheus", their_bytes / 1e6)
        )
    return results


def run_warren_side(folder: Path, command: str, root: Path = ROOT) -> Any:
    """Run Warren's side in a separate process, in a checkout, and return its result."""
    folder.mkdir(parents=True, exist_ok=True)
    return call_in_checkout(root, run_command, command, str(folder))


def _build_queries() -> dict[str, Callable[[Prometheus], float]]:
    by_name = {one.name: one for one in SETS}
    day, month, week = by_name["day"], by_name["month"], by_name["week"]
    seventh, tenth = (f'{_METRIC}{{set="%s",queue="{day.format_queue_name(number)}"}}' for number in (7, 10))
    end = by_name["hour"].end_ms / 1000

    def build_range_query(query: str, start_ms: int, step_s: int) -> Callable[[Prometheus], float]:
        return lambda it: it.time_query("query_range", query=query, start=start_ms / 1000, end=end, step=step_s)[0]

    return {
        "day": lambda it: it.time_query("query", query=f"{seventh % 'day'}[24h]", time=end)[0],
        "month": build_range_query(seventh % "month", month.start_ms, 3600),
        "busy day": lambda it: it.time_query("query", query=f"{tenth % 'day'}[24h]", time=end)[0],
        "busy month": build_range_query(tenth % "month", month.start_ms, 3600),
        "hour": lambda it: it.time_query(
            "query", query=f'topk(20, avg_over_time({_METRIC}{{set="hour"}}[1h]))', time=end
        )[0],
        "week": build_range_query(f'sum({_METRIC}{{set="week",vhost="v"}})', week.start_ms, 1200),
    }


def _time_best_query(theirs: Prometheus, query: Callable[[Prometheus], float]) -> float:
    query(theirs)
    return min(query(theirs) for _ in range(_TIMES))
