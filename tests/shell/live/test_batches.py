"""Views that are computed in one batch share reads, and still equal the views that are computed alone."""

import datetime as dt
from typing import Any

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from brokers.core.clock import now_ms
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.charts.queries import series
from dashboard.core.batch import LARGE, Batch, run_query_or_reuse_stale_result
from dashboard.core.cells import Cell, View
from dashboard.shell.live.frames import FrameCache
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.views import build_permission_cache_key, compute_view
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.usefixtures("db")]
Request = tuple[str, dict[str, Any], Rights]
ADMIN = Rights(1, "admin", frozenset({Scope(Role.ADMINISTRATOR)}))
VHOSTS = ("mine", "theirs")


def poll(broker: Broker, at_ms: int, depth: int) -> None:
    queues = [
        snapshot_queue(
            vhost,
            f"{vhost}-{number}",
            ready=depth * number,
            unacked=0,
            consumers=number % 2,
            published=depth * 10 * number,
            consumer_state=ConsumerState.OK if number % 2 else ConsumerState.STOPPED,
        )
        for vhost in VHOSTS
        for number in range(LARGE // 2)
    ]
    vhosts = [SnapshotObject("", vhost, {"ready": depth, "unacked": 0, "queues": LARGE // 2}) for vhost in VHOSTS]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, at_ms=at_ms)


def compute_all(requests: list[Request], now_ms: int) -> list[View | str]:
    batch = Batch(now_ms)
    for *_, rights in requests:
        batch.add_page(build_permission_cache_key(rights, dt.UTC))
    views: list[View | str] = []
    for topic, params, rights in requests:
        try:
            views.append(compute_view(topic, params, rights, dt.UTC, batch))
        except SubscriptionRefused as refused:
            views.append(str(refused))
    return views


def test_batching_does_not_change_what_users_see() -> None:
    broker, at_ms = make_broker(), now_ms()
    member = Rights(2, "member", frozenset({Scope(Role.VIEWER, broker.pk, "mine")}))
    pages: list[tuple[str, dict[str, Any]]] = [
        ("queue", {"broker": broker.pk, "vhost": vhost, "name": f"{vhost}-{number}", "range": "1h"})
        for vhost in VHOSTS
        for number in range(LARGE // 2)
    ]
    pages += [("list", {"list": "queues", "broker": broker.pk, "sort": sort}) for sort in ("name", "-ready")]
    requests = [(topic, params, rights) for topic, params in pages for rights in (ADMIN, member)]
    poll(broker, at_ms - 10_000, 100)
    poll(broker, at_ms - 5_000, 200)
    compute_all(requests, at_ms - 4_000)
    poll(broker, at_ms, 300)

    with CaptureQueriesContext(connection) as batched_queries:
        batched = compute_all(requests, at_ms)
    series.clear_series_cache()
    with CaptureQueriesContext(connection) as single_queries:
        single = [compute_all([request], at_ms)[0] for request in requests]

    assert batched == single
    assert "No consumers" in repr(batched)
    assert [len(view.order or ()) for view in batched[-2:] if isinstance(view, View)] == [LARGE, LARGE // 2]
    assert sum(isinstance(view, str) for view in batched) == LARGE // 2
    assert len(batched_queries) < 0.75 * len(single_queries)


def test_slow_query_results_are_reused_with_many_subscribers() -> None:
    batch, results = Batch(0), iter(range(10))

    def read(audience: str, size: int) -> int:
        with Batch(0, batch.slow_reads, size=size).share_query_results(audience):
            return run_query_or_reuse_stale_result("markers", lambda: next(results))

    assert [read("admin", 1), read("admin", 1), read("admin", LARGE), read("member", LARGE)] == [0, 1, 1, 2]
    assert [slow.is_due for slow in batch.slow_reads.values()] == [True, False]


def test_each_socket_keeps_its_own_sequence_numbers() -> None:
    frames, view = FrameCache(), View({"x": Cell(text="1")})
    first = frames.get_encoded_frame("a", 1, None, view, 10, markup_zone=None)
    second = frames.get_encoded_frame("b", 7, None, view, 20, markup_zone=None)
    assert first is not None
    assert second == first | {"sub": "b", "seq": 7, "now_ms": 20}
    assert frames.get_encoded_frame("a", 2, view, view, 30, markup_zone=None) is None
