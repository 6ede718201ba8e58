"""Overview's charts and headline values."""

from __future__ import annotations

import datetime as dt

import pytest

from brokers.collect.models import PollState
from brokers.leases import now_ms
from brokers.registry.details import QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import rights_of
from dashboard.cells import View
from dashboard.live.topics import TOPICS
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue
from tests.support.pages import signed_in

pytestmark = pytest.mark.django_db


def polled(name: str, end_ms: int, *, scale: int = 1) -> Broker:
    """Two vhosts. Each gets 10 messages/s, of which 5 are confirmed."""
    broker = make_broker(name)
    queues = [
        seen_queue("a", "orders", ready=100 * scale, time_lag=30, consumers=1),
        seen_queue("a", "orders.dlq", detail=QueueDetail(named_like_dlq=True), ready=9_000, time_lag=9_000),
        seen_queue("a", "log", detail=QueueDetail(type="stream"), ready=9_000, time_lag=1),
        seen_queue("b", "mail", ready=7 * scale, time_lag=90, consumers=1),
    ]
    for seconds in range(0, 31, 5):
        counters = {"published": 10 * seconds, "confirmed": 5 * seconds}
        vhosts = [Seen("", vhost, counters, VhostDetail()) for vhost in "ab"]
        whole = {counter: 2 * value for counter, value in counters.items()}
        at_ms = end_ms - 30_000 + 1_000 * seconds
        append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, whole=whole, at_ms=at_ms)
    return broker


def live(user: User, at_ms: int, **params: object) -> View:
    return TOPICS["overview"].view(rights_of(user), {"range": "15m", **params}, dt.UTC, at_ms)


def last(view: View, chart: str) -> dict[str, float | None]:
    return {line: values[-1] for line, values in view.charts[chart].values.items()}


def test_all_brokers_are_ranked_and_summed_without_dead_letters_and_streams() -> None:
    at_ms = now_ms()
    polled("eu", at_ms), polled("us", at_ms, scale=2)
    view = live(make_user(None, Role.VIEWER), at_ms)
    assert [view.cells[f"page.{key}"].text for key in ("depth", "lag", "confirms")] == ["321", "1 min 30 s", "50%"]
    assert view.cells["page.depth.q0.name"].text == "orders · a · us"
    assert view.cells["page.depth.note"].text == "Top 3 of 4 queues"
    assert last(view, "depth") == {"q0": 200, "q1": 100, "q2": 14}
    assert last(view, "confirms") == {"publish_rate": 40, "confirm_rate": 20}


def test_selected_vhost_and_limited_member_get_the_same_values() -> None:
    at_ms = now_ms()
    broker = polled("eu", at_ms)
    limited = make_user(None, (Role.VIEWER, broker, "b"))
    for view in (live(make_user(None, Role.VIEWER), at_ms, broker=broker.pk, vhost="b"), live(limited, at_ms)):
        assert (view.cells["page.depth"].text, last(view, "depth")) == ("7", {"q0": 7})
        assert last(view, "confirms") == {"publish_rate": 10, "confirm_rate": 5}
    charts = signed_in(limited).get(f"/brokers/{broker.pk}/points?vhost=a").json()["charts"]
    assert not any(values for chart in charts.values() for values in chart["values"].values())


def test_unreachable_broker_is_left_out_and_named() -> None:
    at_ms, user = now_ms(), make_user(None, Role.VIEWER)
    polled("eu", at_ms)
    down = polled("us", at_ms, scale=2)
    PollState.objects.filter(broker=down).update(failures=3, failing_since_ms=at_ms)
    view = live(user, at_ms)
    assert (view.cells["page.depth"].text, view.cells["page.confirms.note"].text) == (
        "107",
        "All publishers, excluding us",
    )
    alone = live(user, at_ms, broker=down.pk)
    assert all(alone.cells[f"page.{key}"].unknown for key in ("depth", "lag", "confirms"))
    assert last(alone, "depth")["q0"] == 200
