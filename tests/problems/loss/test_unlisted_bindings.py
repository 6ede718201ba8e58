"""The bindings of a large broker aren't listed, so only the traffic can show that one was deleted."""

from types import SimpleNamespace

import pytest

from brokers.detection.detectors import unroutable
from brokers.metrics.exits.readings import COUNTERS
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Vhost
from brokers.registry.details import ExchangeDetail, QueueDetail
from brokers.timeline.recorder import record_changes
from tests.support.builders import SnapshotObject, append_snapshot, make_broker
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.mark.parametrize("bindings", [None, []])
def test_queue_whose_traffic_became_drops_is_named_unless_bindings_are_known(clock, monkeypatch, bindings) -> None:
    api = SimpleNamespace(
        list_exchange_bindings=lambda *_: [], list_channel_activity=lambda _: [], list_connections=list
    )
    monkeypatch.setattr(unroutable, "get_api", lambda _: api)
    clock.freeze(clock.now_ms)
    shop = make_broker()
    definitions = BrokerDefinitions(
        vhosts=[Vhost(name="v")], closed=frozenset(), exchanges=[], queues=[], bindings=bindings
    )
    record_changes(shop, definitions, clock.now_ms)
    detail = QueueDetail("quorum", durable=True)
    for count in range(0, 480, 60):
        clock.advance(60)
        routed = min(count, 200)
        counters = {"published": count, "routed": routed, "dropped": count - routed, "returned": 0}
        published = {"unbound": routed, "busy": count, "idle": 0, "batch": 50 * routed, "earlier": min(count, 120)}
        objects = {
            Kind.EXCHANGE: [SnapshotObject("v", "events", counters, ExchangeDetail(type="fanout"))],
            Kind.QUEUE: [
                SnapshotObject("v", name, dict.fromkeys(COUNTERS, total), detail) for name, total in published.items()
            ],
        }
        append_snapshot(shop, objects, at_ms=clock.now_ms, cadence_ms=60_000)
        result = run_detector(unroutable.DETECTOR, shop)
    found = [(one.severity, one.queues, "probably deleted" in one.detail) for one in result.findings]
    assert found == ([("warning", (("v", "unbound"),), True)] if bindings is None else [])
