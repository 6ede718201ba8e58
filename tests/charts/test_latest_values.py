"""The legend shows the latest poll's value."""

import pytest

from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db
NOW_MS = 1_800_000_060_000


def test_long_range_includes_the_latest_value_beside_the_average(clock):
    clock.freeze(NOW_MS)
    broker = make_broker()
    for age_ms, lag in ((10_000, 0), (5_000, 0), (0, 540)):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("a", "orders", time_lag=lag)]}, at_ms=NOW_MS - age_ms)
    type(broker).objects.update(created_at=broker.created_at.replace(year=2020))
    url = f"/brokers/{broker.pk}/queue/points?vhost=a&name=orders&range=7d"
    values = signed_in(make_user(None, Role.VIEWER)).get(url).json()["charts"]["lag"]["values"]
    assert (values["time_lag"][-1], values["time_lag:latest"][-1]) == (180, 540)
    clock.freeze(NOW_MS + 61_000)
    values = signed_in(make_user(None, Role.VIEWER)).get(url).json()["charts"]["lag"]["values"]
    assert (values["time_lag"][-1], values["time_lag:latest"][-1]) == (180, None)
