"""Tests for the flow probe's latest result, as broker metrics and on Overview."""

import numpy as np
import pytest
from django.test import Client

from brokers.cluster.probe.models import ProbeRound
from brokers.core.clock import now_ms
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.polling.steps.snapshot import _add_probe_metrics
from dashboard.accounts.models import Role
from tests.support.builders import append_snapshot, make_broker, make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db


def store_rounds(broker, *rounds, ago_ms=1000):
    at_ms = now_ms() - ago_ms
    for took_ms, failed in rounds:
        ProbeRound.objects.create(broker=broker, at_ms=at_ms, vhost="/", took_ms=took_ms, failed=failed)


def get_probe_metrics(broker):
    """Return the probe metrics that the next poll would store."""
    polled = Table(np.zeros(1, dtype=np.uint32), {"ready": np.ones(1)})
    columns = _add_probe_metrics(broker.pk, Snapshot(now_ms(), {Kind.BROKER: polled}, True)).table(Kind.BROKER).columns
    return {name: float(columns[name][0]) for name in ("probe_failed", "probe_time") if name in columns}


def test_probe_reports_the_slowest_or_failed_node():
    broker = make_broker()
    assert get_probe_metrics(broker) == {}
    store_rounds(broker, (9.0, ""), ago_ms=200_000)
    assert get_probe_metrics(broker) == {}
    store_rounds(broker, (3.0, ""), (4.0, ""), ago_ms=60_000)
    assert get_probe_metrics(broker) == {"probe_failed": 0, "probe_time": 0.004}
    store_rounds(broker, (3.0, ""), (10_000.0, "confirm"))
    assert get_probe_metrics(broker) == {"probe_failed": 1}


@pytest.mark.parametrize(
    ("failed", "figures", "said"),
    [
        ("", {"probe_failed": 0, "probe_time": 0.0031}, "probe passed in 3 ms"),
        ("confirm", {"probe_failed": 1}, "probe failed at confirm"),
    ],
)
def test_overview_shows_the_probe_result(client: Client, failed, figures, said):
    broker = make_broker()
    store_rounds(broker, (3.1, failed))
    append_snapshot(broker, {}, whole={"ready": 1, **figures})
    client.force_login(make_user("vera", Role.VIEWER))
    assert said in read_html(client.get("/"))
