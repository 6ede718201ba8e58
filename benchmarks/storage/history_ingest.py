"""Stores simulated polls as the worker would, with compaction, rollups and retention, and measures the cost."""

import resource
import time
from collections.abc import Iterator

from django.core.management import call_command
from django.db import connection
from django.db.models import Sum

from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.synthetic import SyntheticQueues, generate_snapshots
from brokers.metrics.series.codec import Snapshot
from tests.support.simulated.snapshots import SnapshotSimulator

# Poll intervals by kind of traffic. 10% of the queues are active in sparse traffic, and 30% in mixed traffic.
POLL_MS = {"sparse": 10_000, "mixed": 5_000}
_START_MS, _HOUR_MS = 1_697_760_000_000, 3_600_000

# Name, unit and value.
Row = tuple[str, str, float]


def measure_ingest(objects: int, hours: float, traffic: str) -> list[Row]:
    """Sets up Django and reads the peak memory, so each call needs its own process."""
    poll_ms = POLL_MS[traffic]
    polls = int(hours * _HOUR_MS / poll_ms)
    if traffic == "sparse":
        snapshots = SnapshotSimulator(objects).generate_snapshots(_START_MS, poll_ms, polls)
    else:
        snapshots = generate_snapshots(SyntheticQueues(objects), _START_MS, _START_MS + polls * poll_ms, poll_ms)
    with working_folder("warren-ingest-") as folder:
        set_up_django(folder, "ERROR")
        call_command("migrate", verbosity=0)
        rows = _store_snapshots(snapshots, polls, poll_ms)
        with connection.cursor() as cursor:
            cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        return [
            *rows,
            ("database file", "MB", (folder / "data" / "warren.sqlite3").stat().st_size / 1e6),
            ("peak memory", "MB", resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024),
        ]


def _store_snapshots(snapshots: Iterator[Snapshot], polls: int, poll_ms: int) -> list[Row]:
    from brokers.metrics.series import retention, store, upkeep
    from brokers.metrics.series.levels import Level
    from brokers.metrics.series.models import Span
    from brokers.registry.models import Broker

    broker_id = Broker.objects.create(name="simulated", management_url="http://127.0.0.1:9", paused=True).id
    kept = retention.Retention(raw_h=24, minute_d=1, ten_minutes_d=3, hour_d=3)
    retention.set_retention(broker_id, kept)
    appends_s, upkeeps_s, predicted = [], [], 0.0
    for number, snapshot in enumerate(snapshots, 1):
        began = time.process_time()
        store.save_snapshot(broker_id, snapshot, poll_ms)
        appends_s.append(time.process_time() - began)
        # Beat checks for due maintenance every minute.
        if number * poll_ms % 60_000 == 0 or number == polls:
            began = time.process_time()
            for step in upkeep.iter_maintenance_steps(broker_id):
                step()
            upkeeps_s.append(time.process_time() - began)
        # The prediction needs a few windows of each kind to learn this broker's bytes per sample.
        if number == polls // 4:
            sizes = retention.estimate_disk_usage(broker_id, kept).by_level.items()
            predicted = sum(size * min(1.0, polls * poll_ms / kept.get_duration_ms(level)) for level, size in sizes)
    levels = Span.objects.values_list("level").annotate(Sum("stored_bytes"), Sum("known")).order_by("level")
    return [
        ("CPU per poll, with maintenance", "ms", 1000 * (sum(appends_s) + sum(upkeeps_s)) / polls),
        ("slowest snapshot", "ms", 1000 * max(appends_s)),
        ("slowest maintenance", "ms", 1000 * max(upkeeps_s)),
        *((f"bytes per value, {Level(level).name.lower()}", "B", size / count) for level, size, count in levels),
        ("disk used", "MB", retention.measure_disk_usage(broker_id) / 1e6),
        ("disk use predicted after a quarter of the run", "MB", predicted / 1e6),
    ]
