"""The caches behind live updates are bounded, and don't change what any viewer sees."""

import datetime as dt
import math
import random
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from brokers.core.clock import now_ms
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import Series
from brokers.registry.details import QueueDetail
from brokers.status.outcomes import compute_outcomes, get_queue_outcomes, load_exit_history
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.charts.queries.packed_series import pack_series
from dashboard.common.lists.cell_cache import MAX_CELLS, CellCache
from dashboard.core.batch import Batch
from dashboard.core.cells import Cell, View
from dashboard.queues.lists.columns import CHOOSABLE
from dashboard.shell.live.threads import Turns
from dashboard.shell.live.views import compute_view
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue

DETAILS = (
    QueueDetail(type="classic"),
    QueueDetail(type="stream"),
    QueueDetail(type="classic", state="starting"),
    QueueDetail(type="classic", dead_letters_of=("orders",), dead_letter_sources=1),
)


def build_random_queues(poll: int) -> list[SnapshotObject]:
    """Return queues that have many values in common, but in different combinations."""
    choose = random.Random(poll).choice
    return [
        snapshot_queue(
            "mine" if number % 3 else "theirs",
            f"queue-{number}",
            detail=DETAILS[number % 4],
            ready=choose((0, 0, 5, math.nan)),
            unacked=0,
            consumers=choose((0, 1)),
            time_lag=choose((0, 40)),
            lag_source=choose((0, 3)),
            consumer_state=choose((ConsumerState.OK, ConsumerState.STOPPED)),
            **dict.fromkeys(("published", "delivered", "acknowledged"), poll * (number % 5) * 10),
            auto_acked=0,
            redelivered=0,
        )
        for number in range(48)
    ]


@pytest.mark.usefixtures("db")
def test_cached_cells_equal_uncached_cells_for_every_viewer(monkeypatch: pytest.MonkeyPatch) -> None:
    broker, start_ms = make_broker(), now_ms() - 20_000
    viewers = (
        (Rights(1, "admin", frozenset({Scope(Role.ADMINISTRATOR)})), dt.UTC),
        (Rights(2, "member", frozenset({Scope(Role.VIEWER, broker.pk, "mine")})), ZoneInfo("Asia/Tokyo")),
    )

    def compute_views(at_ms: int) -> list[View]:
        pages = ({"list": "queues", "cols": list(CHOOSABLE)}, {"list": "dead_letters"})
        return [compute_view("list", params, *viewer, Batch(at_ms)) for params in pages for viewer in viewers]

    # The last poll is stale, so its unknown values are explained with a local time.
    for poll, age_ms in enumerate((0, 0, 600_000)):
        at_ms = start_ms + poll * 10_000
        append_snapshot(broker, {Kind.QUEUE: build_random_queues(poll)}, at_ms=at_ms)
        cached = compute_views(at_ms + age_ms)
        with monkeypatch.context() as patch:
            patch.setattr(CellCache, "__call__", lambda self, lines: list(map(self._render, lines)))
            assert cached == compute_views(at_ms + age_ms)
    assert [len(view.order) for view in cached[:2]] == [48, 32]
    assert all(view.order for view in cached)
    key = f"{cached[1].order[0]}.publish"
    assert cached[0].cells[key].unknown != cached[1].cells[key].unknown


def test_only_new_values_are_formatted_and_old_ones_are_evicted() -> None:
    formatted = []
    cache = CellCache(lambda value: formatted.append(value) or Cell(str(value)), list)
    cache([1, 2, 1])
    assert cache([2, 3]) == [Cell("2"), Cell("3")]
    assert formatted == [1, 2, 3]
    cache(range(3 * MAX_CELLS))
    assert len(cache._cells) <= MAX_CELLS


@pytest.mark.usefixtures("db")
def test_outcomes_computed_together_equal_those_computed_alone() -> None:
    broker, start_ms = make_broker(), now_ms() - 50_000
    for poll in range(5):
        append_snapshot(broker, {Kind.QUEUE: build_random_queues(poll)}, at_ms=start_ms + poll * 10_000)
        snapshot = get_latest_snapshot(broker.pk)
        together = [get_queue_outcomes(snapshot, slot) for slot in range(12)]
    assert repr(together) == repr([compute_outcomes(load_exit_history(snapshot), [slot])[slot] for slot in range(12)])
    assert any(outcomes.acked > 0 for outcomes in together)


def test_series_stores_its_minimum_and_maximum_once_they_differ() -> None:
    flat = {"ready": np.array([1, np.nan, 3, 4])}
    mean, low, high = ({"ready": np.array([value])} for value in (5.0, 4.0, 6.0))
    [old] = pack_series(Series(np.array([1, 11, 21, 31]), flat, 10, flat, flat), ["ready"], 10)
    [new] = pack_series(Series(np.array([36]), mean, 10, low, high), ["ready"], 10)
    joined = old.join(new, start_ms=20).unpack(["ready"])
    assert len(old.layers) == 1
    assert joined.times_ms.tolist() == [20, 30]
    assert [part["ready"].tolist() for part in (joined.low, joined.values, joined.high)] == [[3, 4], [3, 5], [3, 6]]


def test_slow_view_does_not_block_the_next_one() -> None:
    turns = Turns(patience_s=0.01)
    assert turns.run(lambda: turns.run(lambda: "next")) == "next"
