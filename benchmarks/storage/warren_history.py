"""Warren's side of the history comparison. Each command runs in its own process, because it sets up Django."""

import os
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import django

from benchmarks.storage.shared_metrics import SETS, DataSet, generate_values


def run_command(command: str, folder: str) -> dict[str, Any]:
    """Run one command in a data folder."""
    os.environ |= {"WARREN_DATA_DIR": folder, "DJANGO_SETTINGS_MODULE": "dashboard.settings"}
    django.setup()
    commands = {"fill": fill_history, "read": time_reads, "size": measure_size, "closed-size": measure_merged_size}
    return commands[command]()


def fill_history() -> dict[str, Any]:
    """Store each data set as a separate broker, then run compaction, rollups and retention."""
    from django.core.management import call_command
    from django.db import transaction

    from brokers.metrics.series import upkeep
    from brokers.metrics.series.codec import Snapshot, Table, encode_snapshot
    from brokers.metrics.series.metrics import Kind
    from brokers.metrics.series.models import Snapshot as StoredSnapshot
    from brokers.registry import slots
    from brokers.registry.models import Broker
    from brokers.registry.slots import ObjectName

    call_command("migrate", verbosity=0)
    import numpy as np

    took: dict[str, float] = {}
    for data_set in SETS:
        began = time.process_time()
        broker = Broker.objects.create(name=data_set.name, management_url="http://127.0.0.1:9")
        slots.assign_object_ids(
            broker,
            Kind.QUEUE.value,
            [ObjectName("v", data_set.format_queue_name(n)) for n in range(data_set.queues)],
            data_set.start_ms,
        )
        numbers = np.arange(data_set.queues, dtype=np.uint32)
        times, values = data_set.list_timestamps(), generate_values(data_set)
        for first in range(0, len(times), 500):
            with transaction.atomic():
                StoredSnapshot.objects.bulk_create(
                    StoredSnapshot(
                        broker=broker,
                        at_ms=int(times[at]),
                        stored_ms=int(times[at]),
                        cadence_ms=data_set.step_ms,
                        payload=encode_snapshot(
                            Snapshot(int(times[at]), {Kind.QUEUE: Table(numbers, {"ready": values[:, at]})})
                        ),
                    )
                    for at in range(first, min(first + 500, len(times)))
                )
        while upkeep.maintain_history(broker.pk, seconds=3600):
            pass
        took[data_set.name] = time.process_time() - began
    return {"cpu_s": took}


def measure_size() -> dict[str, Any]:
    """Compact all snapshots, and return each broker's bytes and sample counts by level."""
    from django.db.models import Count, Sum
    from django.db.models.functions import Length

    from brokers.metrics.series import compact
    from brokers.metrics.series.levels import Level, get_window_start
    from brokers.metrics.series.models import Snapshot as StoredSnapshot
    from brokers.metrics.series.models import Span
    from brokers.registry.models import Broker

    sizes: dict[str, Any] = {}
    for broker in Broker.objects.all():
        rows = StoredSnapshot.objects.filter(broker=broker).aggregate(n=Count("id"), size=Sum(Length("payload")))
        before = {"snapshots": rows["n"], "snapshot_bytes": rows["size"] or 0}
        log = compact.load_compactable_snapshots(broker.pk)
        length = Level.RAW.window_ms
        for start_ms in sorted({get_window_start(row.at_ms, length) for row in log.rows}) if log else ():
            compact.compact_snapshots_in_time_window(broker.pk, log, start_ms, start_ms + length)
        spans = Span.objects.filter(broker=broker)
        levels = spans.values("level").annotate(size=Sum("stored_bytes"), known=Sum("known"), samples=Sum("samples"))
        sizes[broker.name] = {
            **before,
            "levels": {Level(row["level"]).name: [row["size"], row["known"], row["samples"]] for row in levels},
        }
    return {"sizes": sizes}


def measure_merged_size() -> dict[str, Any]:
    """Merge the newest raw spans, as upkeep would within two hours, and measure."""
    from brokers.metrics.series import merge, spans
    from brokers.registry.models import Broker

    for broker in Broker.objects.all():
        for start_ms, end_ms in merge.iter_mergeable_ranges(spans.list_history_periods(broker.pk, 0, 2**62), 2**62):
            merge.merge_raw_history_windows(broker.pk, start_ms, end_ms)
    return measure_size()


def time_reads() -> dict[str, Any]:
    """Run each read several times, and return the best and median times in milliseconds."""
    from brokers.metrics import read as lag
    from brokers.metrics.series.metrics import Kind
    from brokers.registry.models import Broker

    def time_read(work: Callable[[], Any], count: Callable[[Any], int], times: int = 7) -> dict[str, float]:
        work()
        took = []
        for _ in range(times):
            began = time.perf_counter()
            result = work()
            took.append((time.perf_counter() - began) * 1000)
        took.sort()
        return {"best": took[0], "median": took[len(took) // 2], "points": count(result)}

    by_name = {data_set.name: data_set for data_set in SETS}
    ids = dict(Broker.objects.values_list("name", "id"))

    def get_data_set(name: str) -> tuple[DataSet, int]:
        return by_name[name], ids[name]

    timings = {}
    for name, step_ms in (("day", by_name["day"].step_ms), ("month", 3_600_000)):
        data_set, broker = get_data_set(name)
        for label, slot in ((name, 7), (f"busy {name}", 10)):
            arguments = broker, Kind.QUEUE, [slot], ["ready"], data_set.start_ms, data_set.end_ms
            timings[label] = time_read(
                partial(lag.read_metrics, *arguments, step_ms=step_ms), lambda series: len(series.times_ms)
            )
    hour, hour_id = get_data_set("hour")
    timings["hour"] = time_read(
        lambda: lag.rank_objects_by_metric(hour_id, Kind.QUEUE, "ready", 20, hour.start_ms, hour.end_ms, by="mean"), len
    )
    week, week_id = get_data_set("week")
    every = list(range(week.queues))
    timings["week"] = time_read(
        lambda: lag.read_metrics(week_id, Kind.QUEUE, every, ["ready"], week.start_ms, week.end_ms, step_ms=1_200_000),
        lambda series: len(series.times_ms),
    )
    return timings
