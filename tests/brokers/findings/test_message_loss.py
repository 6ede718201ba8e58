"""Tests for the rate at which a full queue loses messages."""

from typing import Any

import msgspec
import numpy as np
import pytest

from brokers.detection.analysis.message_loss import compute_loss_rates
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject

FULL, RATE, SLOTS = 2500, 10.0, np.array([4], dtype=np.uint32)


def _make_columns(figures: dict[str, float]) -> dict[str, np.ndarray[Any, Any]]:
    return {name: np.array([float(value)]) for name, value in figures.items()}


def compute_loss_rate(
    counters_every_s: int,
    *,
    now_s: int = 1_500,
    limit: dict[str, int] | None = None,
    taken: float = 0.0,
    before: dict[int, float] | None = None,
    **now: float,
) -> float:
    """Return the messages per second lost by a full queue that receives RATE and delivers `taken`."""
    snapshots = []
    for second in range(now_s - 130, now_s + 1, 5):
        counted = {"published": RATE * second, "delivered": taken * second, "redelivered": 0}
        figures = {"total": FULL, **(counted if second % counters_every_s == 0 else {})}
        snapshots.append(Snapshot(second * 1000, {Kind.QUEUE: Table(SLOTS, _make_columns(figures))}))
    detail = QueueDetail(type="classic", arguments=limit or {"x-max-length": FULL})
    figures = {"ready": FULL, "consumers": float(taken > 0), "publish_rate": RATE, "deliver_rate": taken} | now
    table = LatestMetrics(
        SLOTS, [KnownObject(4, "/", "a", msgspec.json.encode(detail), 0, None)], _make_columns(figures)
    )
    none = np.empty(0, dtype=np.int64)
    shown = LatestSnapshot(1, 1, now_s * 1000, 5_000, True, {Kind.QUEUE: table}, none, (), tuple(snapshots))
    return compute_loss_rates(shown, before=before).get(0, 0.0)


@pytest.mark.parametrize("taken", [0.0, 3.0])
@pytest.mark.parametrize("counters_every_s", [5, 60, 90, 300])
def test_loss_is_detected_even_if_counters_are_rarely_read(counters_every_s: int, taken: float) -> None:
    for now_s in range(1_500, 1_500 + counters_every_s, 15):
        assert compute_loss_rate(counters_every_s, now_s=now_s, taken=taken) == pytest.approx(RATE - taken, rel=0.05)


def test_last_loss_rate_is_kept_while_counters_are_unknown() -> None:
    unknown = {"publish_rate": np.nan, "deliver_rate": np.nan, "before": {4: 7.0}}
    assert compute_loss_rate(10_000, **unknown) == 7
    assert compute_loss_rate(10_000, **unknown, ready=FULL / 2) == 0


@pytest.mark.parametrize("over", [{"ready": 100.0}, {"publish_rate": 0.0}, {"taken": RATE}])
def test_no_loss_is_reported_after_the_queue_recovers(over: dict[str, float]) -> None:
    assert compute_loss_rate(10_000, before={4: 7.0}, **over) == 0


@pytest.mark.parametrize(("held", "loses"), [(999_000, True), (400_000, False), (np.nan, False)])
def test_queue_at_its_byte_limit_loses_messages(held: float, loses: bool) -> None:
    assert (compute_loss_rate(5, limit={"x-max-length-bytes": 1_000_000}, message_bytes=held) > 0) == loses
