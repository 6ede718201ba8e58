"""Tests that a stream's retained messages don't count as a backlog."""

import math

import msgspec
import pytest

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.read import read_metrics, read_metrics_by_object
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.types import Scrape
from brokers.registry.details import QueueDetail
from tests.brokers.polling.test_snapshot_build import RUNNING, build_test_snapshot, make_label_cache, make_node_samples
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

NOW, POLL = 1_760_000_000_000, 5_000
PACES = ("growth", "drain_time", "drain_time_recent")


def test_streams_are_excluded_from_backlog_totals() -> None:
    labels = make_label_cache(
        [("/", "log"), ("/", "jobs")], details={"log": msgspec.json.encode(QueueDetail(type="stream"))}
    )
    exposed = {"a": make_node_samples({"log": 5_000, "jobs": 7}), "b": make_node_samples({})}
    snapshot = build_test_snapshot(Scrape(1000, RUNNING, exposed), labels).frame
    assert snapshot.table(Kind.QUEUE).column("ready").tolist() == [5_000, 7]
    for kind in (Kind.VHOST, Kind.BROKER):
        sums = snapshot.table(kind)
        assert [sums.value(0, name) for name in ("ready", "unacked", "consumers", "queues")] == [7, 1, 4, 2]


@pytest.mark.django_db
def test_streams_have_no_growth_or_drain_time() -> None:
    broker = make_broker()
    for place in range(40):
        log = snapshot_queue("/", "log", detail=QueueDetail(type="stream"), ready=100.0 * place, unacked=0)
        jobs = snapshot_queue("/", "jobs", ready=10.0 * place, unacked=0)
        append_snapshot(broker, {Kind.QUEUE: [log, jobs]}, at_ms=NOW + place * POLL)
    shown = get_latest_snapshot(broker.id)
    assert shown is not None
    slots = {one.name: one.slot for one in shown.table(Kind.QUEUE).objects}
    stream, queue = (shown.table(Kind.QUEUE).find_row(slots[name]) for name in ("log", "jobs"))
    for name in PACES:
        assert math.isnan(get_metric_column(shown, Kind.QUEUE, name)[stream])
    assert get_metric_column(shown, Kind.QUEUE, "growth")[queue] == pytest.approx(120)
    end = NOW + 40 * POLL
    both = [slots["log"], slots["jobs"]]
    each = read_metrics_by_object(broker.id, Kind.QUEUE, both, ("growth",), end - 30_000, end, step_ms=POLL)
    last = dict(zip(each.slots.tolist(), each.values["growth"][:, -2].tolist(), strict=True))
    assert math.isnan(last[slots["log"]])
    assert last[slots["jobs"]] == pytest.approx(120)
    together = read_metrics(broker.id, Kind.QUEUE, both, ("growth", "ready"), end - 30_000, end, step_ms=POLL)
    assert together.values["growth"][-2] == pytest.approx(120)
    alone = read_metrics(broker.id, Kind.QUEUE, [slots["log"]], ("growth",), end - 30_000, end, step_ms=POLL)
    assert all(map(math.isnan, alone.values["growth"]))
