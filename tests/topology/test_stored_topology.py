"""Polls store each vhost's topology, including what was deleted from it."""

from dataclasses import replace

import pytest

from brokers.core.clock import DAY_MS
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue, Vhost
from brokers.registry.models import Broker
from brokers.topology.models import StoredTopology
from brokers.topology.stored import load_packed_topology, save_polled_topologies, unpack_topologies
from tests.brokers.polling.conftest import read
from tests.support.messages.dead_letters import Shop, register_test_broker

__all__ = ["read"]


def define(*names, exclusive=False):
    return BrokerDefinitions(
        vhosts=[Vhost(name="/")],
        policies=[],
        exchanges=[Exchange(name="orders", vhost="/", type="fanout")],
        queues=[Queue(name=name, vhost="/", exclusive=exclusive) for name in names],
        bindings=[Binding(source="orders", vhost="/", destination=name) for name in names],
    )


def list_subscribers(shop, vhost="/", key=""):
    topologies = unpack_topologies(load_packed_topology(shop.pk, vhost))
    return [sorted(one.router.find_destination_queues("orders", key)) for one in topologies]


@pytest.fixture
def shop(db):
    return Broker.objects.create(name="shop")


def test_deleted_queue_is_remembered_until_it_is_declared_again(shop):
    save_polled_topologies(shop.pk, define("bill", "ship"), 1)
    save_polled_topologies(shop.pk, define("bill"), 2)
    assert list_subscribers(shop) == [["bill", "ship"], ["bill"]]
    save_polled_topologies(shop.pk, define("bill", "ship"), 3)
    assert list_subscribers(shop) == [["bill", "ship"]]


def test_exclusive_queues_are_left_out(shop):
    save_polled_topologies(shop.pk, define("monitor", exclusive=True), 1)
    assert list_subscribers(shop) == [[]]


def test_unchanged_incomplete_and_late_polls_change_nothing(shop):
    save_polled_topologies(shop.pk, define("ship"), 5)
    for polled, read_ms in (
        (define("ship"), 6),
        (replace(define("ship"), bindings=None), 7),
        (replace(define(), queues=None), 8),
        (replace(define(), exchanges=[]), 9),
        (define("bill"), 4),
    ):
        save_polled_topologies(shop.pk, polled, read_ms)
    assert (list_subscribers(shop), StoredTopology.objects.get().changed_ms) == ([["ship"]], 5)


def test_deleted_vhost_is_remembered_for_90_days(shop):
    save_polled_topologies(shop.pk, define("ship"), 1)
    empty = replace(define(), vhosts=[], exchanges=[])
    for days in (1, 90):
        save_polled_topologies(shop.pk, empty, days * DAY_MS)
        assert list_subscribers(shop) == [["ship"], []]
    save_polled_topologies(shop.pk, empty, 92 * DAY_MS)
    assert not StoredTopology.objects.exists()


@pytest.mark.slow
def test_poll_stores_a_real_brokers_routes(any_broker, vhost, transactional_db, read):
    Shop(any_broker, vhost).close()
    shop = register_test_broker(any_broker, "shop")
    read(shop)
    assert list_subscribers(shop, vhost, "order.paid") == [["work"]]
    [topology] = unpack_topologies(load_packed_topology(shop.pk, vhost))
    assert topology.dead_letter_routes.dead_letter_queues["dead"].names == ("work",)
