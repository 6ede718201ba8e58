"""A late poll is not a gap, but an outage or a long pause is."""

import numpy as np
import pytest

from brokers.metrics.series.gaps import has_gap_since
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import read_series
from brokers.polling.models import BrokerEvent
from brokers.polling.snapshot.events import EventKind
from tests.support.builders import append_snapshot, make_broker

pytestmark = pytest.mark.django_db
START_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("apart_s", "unreachable_s", "is_gap"), [(45, -20, False), (60, 90, False), (15, 10, True), (65, -20, True)]
)
def test_gap_needs_an_outage_or_over_a_minute(apart_s: int, unreachable_s: int, is_gap: bool) -> None:
    broker = make_broker()
    for second in (-10, -5, 0, apart_s):
        append_snapshot(broker, {}, whole={"ready": 7, "published": 100 + 3 * second}, at_ms=START_MS + second * 1000)
    BrokerEvent.objects.create(broker=broker, kind=EventKind.UNREACHABLE, at_ms=START_MS + unreachable_s * 1000)
    BrokerEvent.objects.create(broker=make_broker(), kind=EventKind.UNREACHABLE, at_ms=START_MS + 1000)
    series = read_series(broker.pk, Kind.BROKER, [0], ["ready", "publish_rate"], START_MS, START_MS + 100_000)
    np.testing.assert_equal(series.values["ready"][:2], [7, np.nan if is_gap else 7])
    np.testing.assert_equal(series.values["publish_rate"][:2], [3, np.nan if is_gap else 3])
    assert has_gap_since(broker.pk, START_MS, 5000, START_MS + apart_s * 1000) == is_gap
