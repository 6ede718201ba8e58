"""Temporary queues that come and go don't change how often a broker is polled."""

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.snapshot.labels import count_polled_objects, get_label_cache
from tests.brokers.polling.conftest import load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.simulated.cluster import simulated_cluster

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
PODS = [f"cache.web-7d9f8c6b5d-xkqz{letter}" for letter in "bcdf"]
EXPIRES = {"x-expires": 10_000}


@pytest.fixture
def cluster():
    with simulated_cluster() as cluster:
        for name in ("orders.1", "orders.2", *PODS[:3]):
            cluster.declare(name, consumers=1, arguments=EXPIRES)
        yield cluster


@pytest.fixture
def shop(cluster, tick, read):
    broker = make_broker(management_url=cluster.url())
    tick(broker)
    read(broker)
    return broker


def is_refresh_early():
    state = PollState.objects.get()
    return state.definitions_due_ms < state.definitions_ms + 60_000


def test_only_lasting_queues_cause_an_early_refresh(cluster, shop, tick, read):
    del cluster.queues["/", PODS[0]]
    cluster.queues["/", PODS[1]].consumers = 0
    cluster.declare(PODS[3], arguments=EXPIRES)
    tick(shop)
    assert not is_refresh_early()
    assert load_latest_snapshot(shop).table(Kind.QUEUE).column("ready").tolist() == [0] * 5
    assert count_polled_objects(get_label_cache(shop.pk).directory) == 5
    read(shop)
    cluster.declare(PODS[0], arguments=EXPIRES)
    tick(shop)
    assert not is_refresh_early()
    del cluster.queues["/", "orders.1"]
    tick(shop)
    assert is_refresh_early()


def test_churn_with_ordinary_names_causes_one_early_refresh(cluster, shop, tick, read):
    early = []
    for name in ("reply-alpha", "reply-beta", "reply-gamma"):
        cluster.declare(name)
        tick(shop)
        early.append(is_refresh_early())
        del cluster.queues["/", name]
        tick(shop)
        read(shop)
    assert early == [True, False, False]
