"""RabbitMQ 3.10 neither lists nor follows a classic queue's bindings while its node is down."""

from types import SimpleNamespace

import pytest

from brokers.detection.detectors import unroutable
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue, Vhost
from brokers.registry.details import ExchangeDetail, QueueDetail
from brokers.timeline.models import ObservedChange
from brokers.timeline.recorder import record_changes
from tests.support.builders import SnapshotObject, append_snapshot, make_broker
from tests.support.warren.detectors import run_detector

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


def test_drops_are_blamed_on_the_node_and_not_on_a_deletion(clock, monkeypatch) -> None:
    api = SimpleNamespace(
        list_exchange_bindings=lambda *_: [], list_channel_activity=lambda _: [], list_connections=list
    )
    monkeypatch.setattr(unroutable, "get_api", lambda _: api)
    clock.freeze(clock.now_ms)
    shop = make_broker()

    def record(state: str, *bindings: Binding) -> list[str]:
        definitions = BrokerDefinitions(
            vhosts=[Vhost(name="v")],
            closed=frozenset(),
            exchanges=[Exchange(vhost="v", name="events", type="fanout")],
            queues=[Queue(vhost="v", name="work", type="classic", durable=True, state=state)],
            bindings=list(bindings),
        )
        record_changes(shop, definitions, clock.now_ms)
        return list(ObservedChange.objects.values_list("action", flat=True))

    record("running", Binding(vhost="v", source="events", destination="work", destination_type="queue"))
    assert record("down") == []
    for count in range(0, 180, 30):
        clock.advance(30)
        counters = {"published": count, "routed": 0, "dropped": count, "returned": 0}
        objects = {
            Kind.EXCHANGE: [SnapshotObject("v", "events", counters, ExchangeDetail(type="fanout"))],
            Kind.QUEUE: [SnapshotObject("v", "work", {}, QueueDetail("classic", durable=True, state="down"))],
        }
        append_snapshot(shop, objects, at_ms=clock.now_ms, cadence_ms=30_000)
        result = run_detector(unroutable.DETECTOR, shop)
    [finding] = result.findings
    assert (finding.severity, finding.queues) == ("critical", (("v", "work"),))
    assert "whose node is down" in finding.detail
    assert record("running") == ["binding.delete"]
