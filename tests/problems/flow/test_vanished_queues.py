"""An auto-delete queue explains an exchange's drops only if it can have been bound to that exchange."""

import pytest

from brokers.detection.clients.drop_causes import Routing, read_vanished_queues
from brokers.detection.detectors.links import DETECTOR
from brokers.metrics.series.metrics import Kind
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.polling.definitions.object_details import convert_definitions_to_object_details
from brokers.rabbitmq.management.structs import Binding, Queue
from brokers.registry.models import BrokerObject
from brokers.registry.slots import KnownObject
from tests.problems.flow.shop import Shop
from tests.support.builders import append_snapshot, snapshot_queue


@pytest.mark.parametrize(
    ("sources", "vanished", "were_bound"),
    [
        (["events"], ["mailer"], True),
        (["inner"], ["mailer"], True),
        (["other"], [], False),
        ([], [], False),
        (None, ["mailer"], False),
    ],
)
def test_the_last_bindings_decide(db, clock, sources, vanished, were_bound):
    shop = Shop(DETECTOR, clock)
    shop.run(0)
    bindings = sources and [Binding(vhost="shop", source=sources[0], destination="mailer", destination_type="queue")]
    declared = BrokerDefinitions(queues=[Queue(vhost="shop", name="mailer", auto_delete=True)], bindings=bindings)
    [detail] = convert_definitions_to_object_details(declared, {}).details[Kind.QUEUE].values()
    append_snapshot(shop.broker, {Kind.QUEUE: [snapshot_queue("shop", "mailer")]}, at_ms=clock.now_ms)
    BrokerObject.objects.filter(name="mailer").update(detail=detail, first_seen_ms=0, gone_ms=clock.now_ms)
    routing = Routing()
    read_vanished_queues(shop.broker, KnownObject(0, "shop", "events", b"{}", 0, None), routing, clock.now_ms)
    assert (routing.vanished, routing.were_bound) == (vanished, were_bound)
