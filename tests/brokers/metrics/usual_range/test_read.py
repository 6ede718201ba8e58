"""The usual range of stored history."""

import numpy as np
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.metrics.usual_range.read import get_usual_range_for_objects, read_usual_ranges
from brokers.registry.models import Broker
from tests.alerts.histories import START
from tests.brokers.metrics.usual_range.weeks import store_weeks

pytestmark = pytest.mark.django_db


@pytest.fixture
def stored(db):
    return Broker.objects.create(name="shop", management_url="http://127.0.0.1:9")


def test_range_is_unknown_without_a_week_of_history(stored):
    usual = read_usual_ranges(stored.id, Kind.QUEUE, [0], ["ready"], START, START)["ready"]
    assert np.isnan(usual.low).all()
    assert not usual.weeks.any()


def test_usual_range_uses_the_same_time_in_earlier_weeks(stored):
    store_weeks(stored, START, ready=[[100, 5], [300, 7]], publish_rate=[[20, 0], [30, 0]])
    usual = read_usual_ranges(stored.id, Kind.QUEUE, [0, 1, 2], ["ready", "publish_rate"], START, START)
    np.testing.assert_equal(usual["ready"].low[:, 0], [100, 5, np.nan])
    np.testing.assert_equal(usual["ready"].high[:, 0], [300, 7, np.nan])
    np.testing.assert_allclose(usual["publish_rate"].high[:, 0], [30, 0, np.nan])
    assert usual["ready"].weeks[:, 0].tolist() == [2, 2, 0]


def test_usual_range_is_cached_per_queue(stored, django_assert_num_queries):
    store_weeks(stored, START, ready=[[1, 2, 3]])

    def read_highs(*slots):
        return get_usual_range_for_objects(
            stored.id, Kind.QUEUE, np.array(slots, np.uint32), "ready", START, START
        ).high[:, 0]

    assert read_highs(1).tolist() == [2]
    assert read_highs(0, 2).tolist() == [1, 3]
    with django_assert_num_queries(0):
        assert read_highs(1, 2).tolist() == [2, 3]

    # A backtest's period doesn't replace the cached hour.
    get_usual_range_for_objects(stored.id, Kind.QUEUE, np.array([0], np.uint32), "ready", START - 86_400_000, START)
    with django_assert_num_queries(0):
        assert read_highs(0).tolist() == [1]
