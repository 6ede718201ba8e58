"""CPU time of 12 ranked dashboard panels with 10,000 queues, over an hour and over a week.

Runs in one process on generated history, without a broker. Measures opening the panels with empty caches, and then the
live updates of ten minutes. Rankings run in a background thread, whose time is reported separately.
"""

import argparse
import datetime as dt
import statistics
import threading
import time
from itertools import islice

import numpy as np
from django.core.management import call_command
from django.urls import reverse

from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.synthetic import SyntheticQueues, generate_snapshots
from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import RATES, Kind

# Warren's models can be imported only after Django is set up.

NOW_MS = 1_798_000_000_000 // DAY_MS * DAY_MS + 3 * HOUR_MS + 27 * MINUTE_MS
POLLS = 120
LISTS = (
    *(f"10:{metric}:max:queue:*" for metric in ("ready", "unacked", "time_lag", "total")),
    *(f"10:{metric}:mean:queue:*" for metric in ("publish_rate", "deliver_rate", "ack_rate", "redeliver_rate")),
    "10:consumers:last:queue:*",
    "10:ready:max:queue:*:name=service1.*",
    "10:time_lag:max:queue:*:name=service2.*",
    "10:publish_rate:mean:queue:*:name=service3.*",
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-panels-") as folder:
        set_up_django(folder, "ERROR")
        call_command("migrate", verbosity=0)
        queues = SyntheticQueues(options.queues)
        measure_panels(store_week(queues), queues)


def store_week(queues: SyntheticQueues) -> int:
    """Store rollups for a week and every poll of the last 87 minutes. Return the broker's ID."""
    from brokers.metrics.series.store import save_snapshot
    from brokers.metrics.series.upkeep import maintain_history
    from brokers.registry.slots import ObjectName, assign_object_ids
    from tests.support.builders import make_broker
    from tests.support.synthetic_history import write_synthetic_history

    broker = make_broker("large")
    start_ms, polled_ms = NOW_MS // DAY_MS * DAY_MS - 7 * DAY_MS, NOW_MS // HOUR_MS * HOUR_MS - HOUR_MS
    names = [ObjectName("/", f"service{number % 100}.jobs.{number}") for number in range(queues.count)]
    assign_object_ids(broker, Kind.QUEUE, names, start_ms)
    assign_object_ids(broker, Kind.VHOST, [ObjectName("", "/")], start_ms)
    for level, end_ms in ((Level.TEN_MINUTES, NOW_MS // DAY_MS * DAY_MS), (Level.MINUTE, polled_ms)):
        for window_ms in range(start_ms, end_ms, level.window_ms):
            polls = [queues.advance_time(5) for _ in range(level.window_ms // level.resolution_ms + 1)]
            stored = {name: np.array([poll[name] for poll in polls]).T for name in polls[0]}
            values = {name: stored[name][:, 1:] for name in ("ready", "unacked", "consumers", "time_lag")}
            values |= {rate: np.diff(stored[counter]) / 5 for rate, counter in RATES.items() if counter in stored}
            slots = np.arange(queues.count, dtype=np.uint32)
            write_synthetic_history(broker.pk, Kind.QUEUE, slots, level, window_ms, values)
        start_ms = end_ms
    for snapshot in generate_snapshots(queues, polled_ms, NOW_MS):
        save_snapshot(broker.pk, snapshot, 5_000)
    maintain_history(broker.pk, seconds=3_600)
    return broker.pk


def measure_panels(broker_id: int, queues: SyntheticQueues) -> None:
    from brokers.metrics.series.latest_snapshot import get_latest_snapshot
    from brokers.metrics.series.store import save_snapshot

    get_latest_snapshot(broker_id)
    reverse("pages:charts")
    updates: dict[str, list[tuple[float, float]]] = {"1h": [], "7d": []}
    for span in updates:
        (page, ranking), (points, _) = (time_panels(span, NOW_MS, with_points=step) for step in (False, True))
        print(f"{span}: opening {page:.0f} ms, points {points:.0f} ms, background {ranking:.0f} ms", flush=True)
    for snapshot in islice(generate_snapshots(queues, NOW_MS, NOW_MS + HOUR_MS), POLLS):
        save_snapshot(broker_id, snapshot, 5_000)
        get_latest_snapshot(broker_id)
        for span, times in updates.items():
            times.append(time_panels(span, snapshot.at_ms, with_points=True))
    for span, times in updates.items():
        own, background = zip(*times, strict=True)
        print(
            f"{span}: live update median {statistics.median(own):.0f} ms, slowest {max(own):.0f} ms, "
            f"background {statistics.mean(background):.0f} ms per poll"
        )


def time_panels(span: str, now_ms: int, *, with_points: bool) -> tuple[float, float]:
    """Return the CPU milliseconds that building all panels takes in this thread, and in the background."""
    from dashboard.accounts.rights import Rights, Role, Scope
    from dashboard.charts.plots.chart_url import parse_chart_url
    from dashboard.charts.queries.page import build_chart_page, read_live_points
    from dashboard.core.batch import Batch

    rights = Rights(scopes=frozenset({Scope(Role.VIEWER)}))
    began, all_began = time.thread_time(), time.process_time()
    with Batch(now_ms).share_query_results(rights.scopes):
        for top in LISTS:
            address = parse_chart_url({"top": [top], "range": [span]})
            chart = build_chart_page(rights, address, dt.UTC, now_ms, with_marks=False)
            assert chart.series, top
            if with_points:
                read_live_points(chart)
    own = time.thread_time() - began
    for thread in threading.enumerate():
        if thread.name == "rankings":
            thread.join()
    return own * 1000, (time.process_time() - all_began - own) * 1000
