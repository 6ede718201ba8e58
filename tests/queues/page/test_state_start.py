"""Finding when a queue entered its current state, from the stored history."""

import datetime as dt
import math
import time

import numpy as np
import pytest

from brokers.detection.analysis.onsets import find_state_start
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import VhostDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.queues.queries.page import build_queue_page
from tests.overview.support import fleet
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems

OK, STALLED, BEHIND, NAN = ConsumerState.OK, ConsumerState.STALLED, ConsumerState.FALLING_BEHIND, math.nan


@pytest.mark.parametrize(
    ("named", "since"),
    [
        ([OK, OK, STALLED, STALLED], (2, False)),
        ([OK, STALLED, OK, STALLED], (3, False)),
        # A state that predates the history has no known start.
        ([NAN, STALLED, STALLED], (1, True)),
        # A gap does not end a state, but a different state does.
        ([OK, STALLED, NAN, STALLED], (1, False)),
        ([OK, STALLED, BEHIND, NAN], None),
        ([OK, OK], None),
        ([NAN, NAN], None),
        ([], None),
    ],
)
def test_start_time_comes_from_the_latest_state_change(named, since) -> None:
    assert find_state_start(STALLED, np.array(named, dtype=np.float64), *np.ones((2, len(named)))) == since


@pytest.mark.parametrize(("consumers", "place"), [([1, 1, 0, 0, 0], 2), ([0, 0, 0, 0, 0], 4)])
def test_no_consumers_begins_when_the_last_one_left(consumers, place) -> None:
    """A queue that is polled with `basic.get` never has a consumer."""
    states = np.array([BEHIND] * 4 + [ConsumerState.STOPPED], dtype=np.float64)
    assert find_state_start(ConsumerState.STOPPED, states, np.array(consumers), np.full(5, 50)) == (place, False)


@pytest.mark.parametrize("other", [OK, STALLED, ConsumerState.STARVED])
def test_falling_behind_begins_when_the_backlog_starts_rising(other) -> None:
    states = np.array([OK] * 8 + [other, BEHIND, other, other, BEHIND, other], dtype=np.float64)
    ready = np.array([50] * 8 + [70, 65, 90, 85, 110, 105], dtype=np.float64)
    assert find_state_start(BEHIND, states, np.ones(len(states)), ready) == (8, False)


def test_falling_behind_begins_after_the_consumers_returned() -> None:
    states = np.array([ConsumerState.STOPPED] * 2 + [OK, BEHIND], dtype=np.float64)
    assert find_state_start(BEHIND, states, np.array([0, 0, 1, 1]), np.arange(1.0, 5)) == (2, False)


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
        queues = [queue("orders", stalled=False), *([queue("late", stalled=True)] if minute <= 6 else [])]
        objects = {Kind.VHOST: [SnapshotObject("", "mine", {}, VhostDetail())], Kind.QUEUE: queues}
        append_snapshot(broker, objects, at_ms=now_ms - minute * 60_000, cadence_ms=60_000)
    detect_problems(broker)
    rights = load_rights(make_user("v", Role.VIEWER))
    known = find_queue(rights, broker.pk, "mine", "late", now_ms)
    assert known is not None
    page = build_queue_page(rights, known, dt.UTC, now_ms)
    [line] = page.status.lines
    assert line.since == f"since {dt.datetime.fromtimestamp(now_ms / 1000 - 360, dt.UTC):%H:%M}"
    assert "gap" not in page.standing.evidence
