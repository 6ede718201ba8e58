"""Simulates a day of 100,000 objects, and measures ingest speed, memory, disk and CPU.

    python -m benchmarks.hundred_thousand             # 24 h of polls 10 s apart, at 1,000, 10,000 and 100,000 objects
    python -m benchmarks.hundred_thousand --hours 2

Each object count runs in a separate process with its own database. The worker's real code stores each snapshot, and
runs compaction, rollups and retention when due. Times are CPU seconds, so other load doesn't affect them.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.results import Result, format_results, save_results

POLL_MS = 10_000
START_MS = 1_700_000_400_000  # on a ten-minute boundary
OBJECTS = (1_000, 10_000, 100_000)
# Check for due upkeep as often as beat does.
UPKEEP_EVERY_TICKS = 6
# The prediction needs a few windows of each kind to learn this broker's bytes per sample.
PREDICT_AFTER_SHARE = 0.25
MEMORY_LIMIT_MB = 1_500.0


@dataclass(frozen=True)
class IngestCost:
    """The cost for one object count, in CPU seconds and in bytes as the database reports them."""

    objects: int
    ticks: int
    append_s: float
    slowest_append_s: float
    upkeep_s: float
    slowest_upkeep_s: float
    peak_mb: float
    used_bytes: float
    predicted_bytes: float
    file_bytes: float
    bytes_a_sample: float
    wall_s: float

    @property
    def cpu_s_per_poll(self) -> float:
        """CPU seconds per poll, including its share of upkeep."""
        return (self.append_s + self.upkeep_s) / self.ticks

    @property
    def cpu_us_per_object(self) -> float:
        """CPU microseconds per object and poll."""
        return self.cpu_s_per_poll / self.objects * 1e6


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hours", type=float, default=24.0)
    parser.add_argument("--objects", type=int, nargs="*", default=list(OBJECTS))
    parser.add_argument("--one", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--save", action="store_true", help="write benchmarks/results/latest.json")
    options = parser.parse_args()
    if options.one:
        print(json.dumps(asdict(_measure_ingest(options.one, options.hours))))
        return 0
    measured = [_measure_in_subprocess(objects, options.hours) for objects in options.objects]
    results = build_results(measured, options.hours)
    print(format_results(results))
    if options.save:
        save_results(results)
    return 0


def build_results(measured: list[IngestCost], hours: float) -> list[Result]:
    """Return the rows of the table."""
    results: list[Result] = []
    for run in measured:
        what = f"{run.objects:,} objects, {hours:g} h"
        poll_s = POLL_MS / 1000
        results += [
            Result(f"{what}: CPU a tick, with upkeep", run.cpu_s_per_poll, "s", "the tick", poll_s),
            Result(f"{what}: slowest snapshot", run.slowest_append_s, "s", "the tick", poll_s),
            Result(f"{what}: slowest upkeep", run.slowest_upkeep_s, "s", "ten minutes", 600.0),
            Result(f"{what}: peak memory", run.peak_mb, "MB", "the limit", MEMORY_LIMIT_MB),
            Result(f"{what}: disk used", run.used_bytes / 1e6, "MB", "as predicted", run.predicted_bytes / 1e6),
            Result(f"{what}: database file", run.file_bytes / 1e6, "MB", "used", run.used_bytes / 1e6),
            Result(f"{what}: bytes a sample", run.bytes_a_sample, "B", "a float64", 8.0),
        ]
    least = measured[0]
    results += [
        Result(
            f"CPU an object and tick at {run.objects:,}", run.cpu_us_per_object, "µs", f"at {least.objects:,}",
            least.cpu_us_per_object,
        )
        for run in measured[1:]
    ]  # fmt: skip
    return results


def _measure_in_subprocess(objects: int, hours: float) -> IngestCost:
    """Measure in a separate process with its own database."""
    with tempfile.TemporaryDirectory(prefix="warren-bench-") as folder:
        clean = {name: value for name, value in os.environ.items() if not name.startswith("WARREN_")}
        done = subprocess.run(
            [sys.executable, "-m", "benchmarks.hundred_thousand", "--one", str(objects), "--hours", str(hours)],
            env={**clean, "WARREN_DATA_DIR": folder, "DJANGO_SETTINGS_MODULE": "dashboard.settings"},
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
    if done.returncode != 0:
        sys.exit(f"{objects} objects could not be measured: see above.")
    return IngestCost(**json.loads(done.stdout.splitlines()[-1]))


def _measure_ingest(objects: int, hours: float) -> IngestCost:
    import django

    django.setup()
    from benchmarks import history_ingest

    began = time.monotonic()
    day = history_ingest.SimulatedDay(objects, START_MS, POLL_MS)
    polls = int(hours * 3_600_000 / POLL_MS)
    predicted = 0.0
    for poll, _ in enumerate(day.store_snapshots(polls)):
        if (poll + 1) % UPKEEP_EVERY_TICKS == 0 or poll + 1 == polls:
            day.run_upkeep()
        if poll + 1 == int(polls * PREDICT_AFTER_SHARE):
            predicted = day.predicted_bytes(hours)
        if (poll + 1) % max(1, polls // 12) == 0:
            progress = (
                f"{objects:,} objects: {(poll + 1) * POLL_MS / 3_600_000:.1f} h, {day.describe_progress()}, "
                f"{read_peak_mb():.0f} MB"
            )
            print(progress, file=sys.stderr, flush=True)
    day.close()
    return IngestCost(
        objects=objects,
        ticks=polls,
        append_s=day.append_s,
        slowest_append_s=day.slowest_append_s,
        upkeep_s=day.upkeep_s,
        slowest_upkeep_s=day.slowest_upkeep_s,
        peak_mb=read_peak_mb(),
        used_bytes=day.used_bytes(),
        predicted_bytes=predicted,
        file_bytes=sum(path.stat().st_size for path in Path(os.environ["WARREN_DATA_DIR"]).glob("warren.sqlite3*")),
        bytes_a_sample=day.compute_bytes_per_sample(),
        wall_s=time.monotonic() - began,
    )


def read_peak_mb() -> float:
    """Return this process's peak resident memory."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


if __name__ == "__main__":
    sys.exit(main())
