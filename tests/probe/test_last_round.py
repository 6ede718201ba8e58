"""What the flow probe found last: as measures of the broker, and in the list of brokers."""

import numpy as np
import pytest
from django.test import Client

from brokers.collect.steps.snapshot import _with_probe
from brokers.leases import now_ms
from brokers.probe.models import ProbeRound
from brokers.series.codec import Frame, Table
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.support.builders import append_snapshot, make_broker, make_user

pytestmark = pytest.mark.django_db


def probed(broker, *rounds, ago_ms=1000):
    at_ms = now_ms() - ago_ms
    for took_ms, failed in rounds:
        ProbeRound.objects.create(broker=broker, at_ms=at_ms, vhost="/", took_ms=took_ms, failed=failed)


def measured(broker):
    """Poll once more, as far as the probe goes; return the broker's measures of it."""
    polled = Table(np.zeros(1, dtype=np.uint32), {"ready": np.ones(1)})
    columns = _with_probe(broker.pk, Frame(now_ms(), {Kind.BROKER: polled}, True)).table(Kind.BROKER).columns
    return {name: float(columns[name][0]) for name in ("probe_failed", "probe_time") if name in columns}


def test_the_slowest_node_counts_and_one_that_fails_is_a_failure():
    broker = make_broker()
    assert measured(broker) == {}
    probed(broker, (9.0, ""), ago_ms=200_000)
    assert measured(broker) == {}
    probed(broker, (3.0, ""), (4.0, ""), ago_ms=60_000)
    assert measured(broker) == {"probe_failed": 0, "probe_time": 0.004}
    probed(broker, (3.0, ""), (10_000.0, "confirm"))
    assert measured(broker) == {"probe_failed": 1}


@pytest.mark.parametrize(
    ("failed", "figures", "said"),
    [
        ("", {"probe_failed": 0, "probe_time": 0.0031}, "probe passed in 3 ms"),
        ("confirm", {"probe_failed": 1}, "probe failed at confirm"),
    ],
)
def test_the_fleet_says_whether_messages_pass(client: Client, failed, figures, said):
    broker = make_broker()
    probed(broker, (3.1, failed))
    append_snapshot(broker, {}, whole={"ready": 1, **figures})
    client.force_login(make_user("vera", Role.VIEWER))
    assert said in client.get("/").content.decode()
