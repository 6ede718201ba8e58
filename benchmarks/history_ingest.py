"""Stores a simulated broker's snapshots for a day as the worker would, and measures the cost."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator

from django.core.management import call_command
from django.db import connection
from django.db.models import Sum

from brokers.registry.models import Broker
from brokers.series import retention, store, upkeep
from brokers.series.levels import Level
from brokers.series.models import Span
from brokers.series.retention import Retention
from tests.support.simulated_snapshots import SnapshotSimulator

# Keep raw polls and minute rollups for a day, which is the length of the run.
KEPT = Retention(raw_h=24, minute_d=1, ten_minutes_d=3, hour_d=3)


class SimulatedDay:
    """A simulated broker's stored history, and the CPU seconds spent on it so far."""

    def __init__(self, objects: int, start_ms: int, tick_ms: int) -> None:
        call_command("migrate", verbosity=0, interactive=False)
        self._broker = Broker.objects.create(name="simulated", management_url="http://127.0.0.1:9", paused=True)
        retention.set_retention(self._broker.id, KEPT)
        self._simulated = SnapshotSimulator(objects)
        self._start_ms, self._tick_ms = start_ms, tick_ms
        self.append_s = self.slowest_append_s = self.upkeep_s = self.slowest_upkeep_s = 0.0
        self.by_step: Counter[str] = Counter()

    def store_snapshots(self, count: int) -> Iterator[None]:
        """Store snapshots, yielding after each. The time to generate them isn't counted."""
        for snapshot in self._simulated.generate_snapshots(self._start_ms, self._tick_ms, count):
            began = time.process_time()
            store.save_snapshot(self._broker.id, snapshot, self._tick_ms)
            took = time.process_time() - began
            self.append_s += took
            self.slowest_append_s = max(self.slowest_append_s, took)
            yield

    def run_upkeep(self) -> None:
        """Run due compaction, rollups and retention step by step, as `upkeep.keep` does."""
        started = began = time.process_time()
        for step in upkeep.iter_maintenance_steps(self._broker.id):
            step()
            ended = time.process_time()
            self.by_step[getattr(getattr(step, "func", step), "__name__", "step")] += ended - began
            began = ended
        took = time.process_time() - started
        self.upkeep_s += took
        self.slowest_upkeep_s = max(self.slowest_upkeep_s, took)

    def predicted_bytes(self, hours: float) -> float:
        """Return the history's predicted size after a total of `hours`."""
        predicted = retention.estimate_disk_usage(self._broker.id, KEPT)
        shares = {level: min(1.0, hours * 3_600_000 / KEPT.get_duration_ms(level)) for level in Level}
        return sum(size * shares[level] for level, size in predicted.by_level.items())

    def used_bytes(self) -> float:
        """Return the history's current size."""
        return float(retention.measure_disk_usage(self._broker.id))

    def compute_bytes_per_sample(self) -> float:
        """Return the bytes per raw sample in a block, including index and row overhead."""
        rows = Span.objects.filter(broker_id=self._broker.id, level=int(Level.RAW))
        sums = rows.aggregate(stored=Sum("stored_bytes"), known=Sum("known"))
        return float(sums["stored"] or 0) / max(1, sums["known"] or 0)

    def describe_progress(self) -> str:
        """Return the CPU time by step and the size by level."""
        steps = ", ".join(f"{name} {seconds:.0f} s" for name, seconds in sorted(self.by_step.items()))
        rows = Span.objects.filter(broker_id=self._broker.id).values_list("level").annotate(stored=Sum("stored_bytes"))
        levels = ", ".join(
            f"{Level(level).name.lower()} {stored / 1e6:.1f} MB" for level, stored in rows.order_by("level")
        )
        return f"snapshots {self.append_s:.0f} s, {steps}; {levels}"

    def close(self) -> None:
        """Checkpoint the WAL into the database file."""
        with connection.cursor() as cursor:
            cursor.execute("PRAGMA wal_checkpoint(TRUNCATE)")
