"""Generates identical synthetic queue metrics for Prometheus and Warren, without a broker.

Each read has its own data set, because a month of raw polls for 10,000 queues would take too long to generate.
"""

import functools
import os
import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

_HOUR_MS = 3_600_000
_DAY_MS = 24 * _HOUR_MS
# All processes in a run share the same end time.
END_MS = int(os.environ.setdefault("WARREN_BENCH_END_MS", str(int(time.time()) // 3600 * _HOUR_MS)))


@dataclass(frozen=True)
class DataSet:
    """A set of queues with a `ready` sample every `step_ms` for `span_ms`."""

    name: str
    queues: int
    step_ms: int
    span_ms: int
    # The block size that Prometheus's compaction reaches at this age: two hours at first, later a tenth of the
    # retention.
    longest_block: str

    @property
    def start_ms(self) -> int:
        return END_MS - self.span_ms

    @property
    def end_ms(self) -> int:
        return END_MS

    def list_timestamps(self) -> NDArray[np.int64]:
        return np.arange(self.start_ms, END_MS, self.step_ms, dtype=np.int64)

    def format_queue_name(self, number: int) -> str:
        return f"bench.{number % 97:02d}.queue-{number:05d}"


SETS = (
    DataSet("day", 64, 5_000, _DAY_MS, "2h"),
    DataSet("month", 64, 60_000, 30 * _DAY_MS, "162h"),
    DataSet("hour", 10_000, 5_000, _HOUR_MS, "2h"),
    DataSet("week", 1_000, 60_000, 7 * _DAY_MS, "54h"),
)


@functools.cache
def generate_values(one: DataSet) -> NDArray[np.float64]:
    """Return a queues × timestamps array. Of ten queues, one is busy, two change occasionally and seven are idle."""
    rng = np.random.default_rng(one.queues)
    count = len(one.list_timestamps())
    values = np.empty((one.queues, count))
    for number in range(one.queues):
        base = float(rng.integers(0, 5_000)) if number % 3 else 0.0
        if number % 10 == 0:
            moves = rng.poisson(20, count) - rng.poisson(20, count)
        elif number % 10 in {1, 2}:
            moves = np.where(rng.random(count) < 0.02, rng.integers(-30, 31, count), 0)
        else:
            moves = np.zeros(count, dtype=np.int64)
        values[number] = np.maximum(base + np.cumsum(moves), 0)
    return values


def write_openmetrics(one: DataSet, path: Path) -> int:
    """Write a data set in OpenMetrics format for promtool, and return the number of samples."""
    times = [f"{at / 1000:.3f}" for at in one.list_timestamps().tolist()]
    values = generate_values(one)
    with path.open("w", buffering=1 << 20) as file:
        file.write("# TYPE rabbitmq_detailed_queue_messages_ready gauge\n")
        for number in range(one.queues):
            queue = one.format_queue_name(number)
            labels = f'{{set="{one.name}",vhost="v",queue="{queue}",instance="127.0.0.1:15692",job="rabbitmq"}}'
            begin = f"rabbitmq_detailed_queue_messages_ready{labels} "
            lines = [f"{begin}{int(value)} {at}\n" for value, at in zip(values[number].tolist(), times, strict=True)]
            file.write("".join(lines))
        file.write("# EOF\n")
    return values.size
