"""Polls leave out a live tap's queue, its dropped copies, and its consumer on a stream."""

import numpy as np
import pytest

from brokers.metrics.exits.losses import find_losses
from brokers.metrics.exits.readings import extract_reading
from brokers.metrics.exits.routes import build_exit_routes
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.streams import TappedStream
from brokers.polling.responses.types import Scrape
from brokers.polling.snapshot.taps import subtract_tap_consumers
from brokers.polling.steps.snapshot import find_new_object_names
from brokers.status.loss_evidence import bound_losses
from tests.brokers.polling.test_snapshot_build import RUNNING, build_test_snapshot, make_label_cache, make_node_samples

TAP = "warren.tap.0123abcd"


def build_scrape(depths):
    return Scrape(1000, RUNNING, {"a": make_node_samples(depths), "b": {}})


def test_tap_queue_gets_no_id():
    new = find_new_object_names(build_scrape({"warren.tapes": 1, TAP: 9000}), make_label_cache([("/", "work")]))
    assert [one.name for one in new[Kind.QUEUE]] == ["warren.tapes"]


def test_tap_queue_is_in_no_total():
    frame = build_test_snapshot(build_scrape({"work": 5, TAP: 9000}), make_label_cache([("/", "work")])).frame
    for kind in (Kind.BROKER, Kind.VHOST):
        assert (frame.table(kind).value(0, "queues"), frame.table(kind).value(0, "ready")) == (1, 5)
    assert frame.table(Kind.NODE).column("leaders").sum() == 1


def test_stream_count_loses_its_taps_but_never_an_application():
    reported = np.array([4, 3, 2, 1, 0, np.nan, 3])
    table = Table(np.arange(7, dtype=np.uint32), {"consumers": reported})
    streams = [TappedStream(slot, taps=2, other_consumers=1) for slot in (0, 1, 2, 3, 4, 5, 99)]
    np.testing.assert_equal(subtract_tap_consumers(table, streams).column("consumers"), [2, 1, 1, 1, 0, np.nan, 3])


@pytest.mark.parametrize(
    ("counter", "other_queue", "is_reported"),
    [
        ("discarded_maxlen_classic", TAP, False),
        ("discarded_expired_classic", TAP, False),
        ("discarded_rejected_classic", TAP, True),
        ("discarded_maxlen_quorum", TAP, True),
        ("discarded_maxlen_classic", "unregistered", True),
    ],
)
def test_tap_excuses_only_the_discards_that_it_can_cause(counter, other_queue, is_reported):
    frame = build_test_snapshot(build_scrape({"work": 0, other_queue: 9}), make_label_cache([("/", "work")])).frame
    broker = frame.table(Kind.BROKER)
    readings = []
    for step in range(12):
        totals = Table(broker.slots, {**broker.columns, counter: np.array([100.0 * step])})
        readings.append(extract_reading(Snapshot(10_000 * step, {**frame.tables, Kind.BROKER: totals})))
    assert (counter in find_losses(readings, build_exit_routes([]), bound_losses).unexplained) == is_reported
