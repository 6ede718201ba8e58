"""A full queue that loses messages is said to lose them until a figure says that it is over."""

from __future__ import annotations

from typing import Any

import msgspec
import numpy as np
import pytest

from brokers.health.message_loss import loss_rates
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from brokers.series.codec import Frame, Table
from brokers.series.latest_snapshot import LatestSnapshot, LatestTable
from brokers.series.metrics import Kind

FULL, RATE, SLOTS = 2500, 10.0, np.array([4], dtype=np.uint32)


def _columns(figures: dict[str, float]) -> dict[str, np.ndarray[Any, Any]]:
    return {name: np.array([float(value)]) for name, value in figures.items()}


def lost(
    counters_every_s: int,
    *,
    now_s: int = 1_500,
    limit: dict[str, int] | None = None,
    taken: float = 0.0,
    before: dict[int, float] | None = None,
    **now: float,
) -> float:
    """Messages a second that a queue loses which gets RATE and of which `taken` a second are consumed."""
    frames = []
    for second in range(now_s - 130, now_s + 1, 5):
        counted = {"published": RATE * second, "delivered": taken * second, "redelivered": 0}
        figures = {"total": FULL, **(counted if second % counters_every_s == 0 else {})}
        frames.append(Frame(second * 1000, {Kind.QUEUE: Table(SLOTS, _columns(figures))}))
    detail = QueueDetail(type="classic", arguments=limit or {"x-max-length": FULL})
    figures = {"ready": FULL, "consumers": float(taken > 0), "publish_rate": RATE, "deliver_rate": taken} | now
    table = LatestTable(SLOTS, [KnownObject(4, "/", "a", msgspec.json.encode(detail), 0, None)], _columns(figures))
    none = np.empty(0, dtype=np.int64)
    shown = LatestSnapshot(1, 1, now_s * 1000, 5_000, True, {Kind.QUEUE: table}, none, (), tuple(frames))
    return loss_rates(shown, before=before).get(0, 0.0)


@pytest.mark.parametrize("taken", [0.0, 3.0])
@pytest.mark.parametrize("counters_every_s", [5, 60, 90, 300])
def test_it_loses_messages_however_seldom_counters_are_read(counters_every_s: int, taken: float) -> None:
    for now_s in range(1_500, 1_500 + counters_every_s, 15):
        assert lost(counters_every_s, now_s=now_s, taken=taken) == pytest.approx(RATE - taken, rel=0.05)


def test_what_was_known_last_holds_while_counters_are_unknown() -> None:
    unknown = {"publish_rate": np.nan, "deliver_rate": np.nan, "before": {4: 7.0}}
    assert lost(10_000, **unknown) == 7
    assert lost(10_000, **unknown, ready=FULL / 2) == 0


@pytest.mark.parametrize("over", [{"ready": 100.0}, {"publish_rate": 0.0}, {"taken": RATE}])
def test_a_figure_ends_it(over: dict[str, float]) -> None:
    assert lost(10_000, before={4: 7.0}, **over) == 0


@pytest.mark.parametrize(("held", "loses"), [(999_000, True), (400_000, False), (np.nan, False)])
def test_a_limit_in_bytes_counts_too(held: float, loses: bool) -> None:
    assert (lost(5, limit={"x-max-length-bytes": 1_000_000}, message_bytes=held) > 0) == loses
