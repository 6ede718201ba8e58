"""Finding the minute in which a queue entered its current state, from the stored history."""

import datetime as dt
import math
import time
from typing import Any

import numpy as np
import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.read import SeriesByObject, read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.problems.queries import state_start
from dashboard.problems.queries.state_start import (
    StateStart,
    find_when_queue_entered_state,
    find_when_queues_entered_states,
)
from dashboard.queues.queries.page import build_queue_page
from tests.overview.support import fleet
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems

OK, STALLED, BEHIND, NAN = ConsumerState.OK, ConsumerState.STALLED, ConsumerState.FALLING_BEHIND, math.nan


@pytest.mark.parametrize(
    ("named", "since"),
    [
        ([OK, OK, STALLED, STALLED], StateStart(120, before=False)),
        ([OK, STALLED, OK, STALLED], StateStart(180, before=False)),
        # A state that predates the history has no known start.
        ([NAN, STALLED, STALLED], StateStart(60, before=True)),
        # A gap does not end a state, but a different state does.
        ([OK, STALLED, NAN, STALLED], StateStart(60, before=False)),
        ([OK, STALLED, BEHIND, NAN], None),
        ([OK, OK], None),
        ([NAN, NAN], None),
        ([], None),
    ],
)
def test_start_time_comes_from_the_latest_state_change(named: list[float], since: StateStart | None) -> None:
    times = np.arange(len(named), dtype=np.int64) * 60
    assert find_when_queue_entered_state(times, np.array(named, dtype=np.float64), STALLED) == since


def make_stalled_broker(minutes_ago: int | dict[str, int], now_ms: int) -> Broker:
    """Return a broker with ten minutes of history whose queue, or named queues, stalled `minutes_ago`."""
    broker = make_broker("shop")
    ago = {"orders": minutes_ago} if isinstance(minutes_ago, int) else minutes_ago
    for minute in range(10, -1, -1):
        queues = [queue(name, stalled=minute <= began) for name, began in ago.items()]
        append_snapshot(
            broker, {Kind.QUEUE: queues}, whole={"ready": 50}, at_ms=now_ms - minute * 60_000, cadence_ms=60_000
        )
    return broker


def queue(name: str, *, stalled: bool) -> SnapshotObject:
    state = STALLED if stalled else OK
    return snapshot_queue("mine", name, ready=50 if stalled else 0, unacked=5, consumers=1, consumer_state=float(state))


@pytest.mark.django_db
@pytest.mark.parametrize(("minutes_ago", "word"), [(4, "since"), (10, "since before")])
def test_overview_and_queue_page_show_when_the_state_began(minutes_ago: int, word: str) -> None:
    now_ms = time.time_ns() // 60_000_000_000 * 60_000
    broker = make_stalled_broker(minutes_ago, now_ms)
    rights = load_rights(make_user("v", Role.VIEWER))
    at = dt.datetime.fromtimestamp(now_ms / 1000 - 60 * minutes_ago, dt.UTC)

    detect_problems(broker)
    [need] = fleet(rights, dt.UTC, now_ms).top_problems
    assert (need.since_before, need.since_ms) == (word == "since before", at.timestamp() * 1000)

    known = find_queue(rights, broker.pk, "mine", "orders", now_ms)
    assert known is not None
    [line] = build_queue_page(rights, known, dt.UTC, now_ms).status.lines
    assert line.since.startswith(f"{word} ")
    assert line.since.endswith(f"{at:%H:%M}")


@pytest.mark.django_db
def test_state_of_new_queue_starts_at_its_creation() -> None:
    now_ms = time.time_ns() // 60_000_000_000 * 60_000
    broker = make_broker("shop")
    for minute in range(10, -1, -1):
        queues = [queue("orders", stalled=False), *([queue("late", stalled=True)] if minute <= 2 else [])]
        append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=now_ms - minute * 60_000, cadence_ms=60_000)
    rights = load_rights(make_user("v", Role.VIEWER))
    known = find_queue(rights, broker.pk, "mine", "late", now_ms)
    assert known is not None
    evidence = build_queue_page(rights, known, dt.UTC, now_ms).standing.evidence
    assert evidence.startswith(
        f"Stalled since {dt.datetime.fromtimestamp(now_ms / 1000 - 120, dt.UTC):%H:%M}. Based on 3 polls"
    )
    assert "gap" not in evidence


@pytest.mark.django_db
def test_history_is_read_incrementally(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = time.time_ns() // 60_000_000_000 * 60_000
    broker = make_stalled_broker(4, now_ms)
    slot = BrokerObject.objects.get(broker=broker, kind=Kind.QUEUE.value).slot
    first = find_when_queues_entered_states(broker.pk, {slot: float(STALLED)}, now_ms)
    begins: list[int] = []

    def read_from(*asked: Any, **more: Any) -> SeriesByObject:
        begins.append(asked[4])
        return read_metrics_by_object(*asked, **more)

    monkeypatch.setattr(state_start, "read_metrics_by_object", read_from)

    def poll(minute: int, *, stalled: bool) -> None:
        append_snapshot(
            broker,
            {Kind.QUEUE: [queue("orders", stalled=stalled)]},
            at_ms=now_ms + minute * 60_000,
            cadence_ms=60_000,
        )

    poll(1, stalled=True)
    poll(2, stalled=True)
    assert find_when_queues_entered_states(broker.pk, {slot: float(STALLED)}, now_ms + 150_000) == first
    # The queue recovered for a minute between two calls, so the stall starts again after that.
    poll(3, stalled=False)
    poll(4, stalled=True)
    again = find_when_queues_entered_states(broker.pk, {slot: float(STALLED)}, now_ms + 290_000)
    assert again == {slot: StateStart(now_ms + 240_000, before=False)}
    assert begins == [now_ms, now_ms + 120_000]


@pytest.mark.django_db
def test_start_time_is_cached_until_the_state_changes() -> None:
    now_ms = time.time_ns() // 60_000_000_000 * 60_000
    broker = make_stalled_broker(4, now_ms)
    slot = BrokerObject.objects.get(broker=broker, kind=Kind.QUEUE.value).slot
    first = find_when_queues_entered_states(broker.pk, {slot: float(STALLED)}, now_ms)
    assert first == {slot: StateStart(now_ms - 240_000, before=False)}
    with CaptureQueriesContext(connection) as asked:
        assert find_when_queues_entered_states(broker.pk, {slot: float(STALLED)}, now_ms + 90_000) == first
        # A healthy queue has no problem whose start could be looked up.
        assert find_when_queues_entered_states(broker.pk, {slot: float(OK)}, now_ms + 95_000) == {}
    assert not len(asked)
    assert find_when_queues_entered_states(broker.pk, {slot: float(BEHIND)}, now_ms + 100_000) == {}
