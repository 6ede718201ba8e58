"""Tests for charts of time ranges that only rollups cover."""

from typing import Any
from urllib.parse import urlencode

import pytest
from django.test import Client

from brokers.metrics.series import upkeep
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.retention import Retention, set_retention
from dashboard.accounts.models import Role
from dashboard.charts.plots.chart_url import ChartSeries
from tests.brokers.metrics.series.histories import BEGIN, HOUR, MINUTE
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


def test_ten_minute_rollups_keep_their_timestamps() -> None:
    broker, peak = make_broker("shop"), BEGIN + 7 * HOUR
    for at_ms in range(BEGIN, BEGIN + 60 * HOUR, 5 * MINUTE):
        queue = snapshot_queue("/", "orders", ready=60 if peak <= at_ms < peak + 10 * MINUTE else 0)
        append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=at_ms, cadence_ms=5 * MINUTE)
    set_retention(broker.pk, Retention(raw_h=3, minute_d=1, ten_minutes_d=3, hour_d=30))
    upkeep.maintain_history(broker.pk, seconds=600)
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    window = {"from": BEGIN + 5 * HOUR + 17 * MINUTE, "to": BEGIN + 10 * HOUR + 17 * MINUTE}

    def fetch_points(path: str, **more: str) -> dict[str, Any]:
        found: dict[str, Any] = client.get(f"{path}?{urlencode({**more, **window})}").json()
        return found

    series = ChartSeries("ready", Kind.QUEUE, broker.pk, "/", "orders").url_param_value
    explored = fetch_points("/charts/points", s=series)
    own = fetch_points(f"/brokers/{broker.pk}/queue/points", vhost="/", name="orders")
    for shown, chart, line in ((explored, "explore", "s0"), (own, "waiting", "ready")):
        assert shown["window"]["step"] == 10 * MINUTE
        points = shown["charts"][chart]
        assert [at for at, value in zip(points["times"], points["values"][line], strict=True) if value] == [peak]
