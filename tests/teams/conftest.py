"""A broker with queues in two vhosts."""

from collections.abc import Iterator

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.simulated.misbehaving import misbehaving_server, respond_with


def make_dead_letter_queue(name: str, *sources: str) -> SnapshotObject:
    detail = QueueDetail(type="classic", dead_letters_of=sources, dead_letter_sources=len(sources))
    return snapshot_queue("shop", name, detail=detail, ready=1)


@pytest.fixture
def prod(db: None) -> Iterator[Broker]:
    """The broker `prod`. Its management API returns empty lists."""
    with misbehaving_server(respond_with([])) as server:
        broker = make_broker("prod", management_url=server.url)
        queues = [
            *(snapshot_queue("shop", name, ready=500) for name in ("pay.capture", "pay.refund", "ship.labels", "mail")),
            make_dead_letter_queue("failed-payments", "pay.capture", "pay.refund"),
            make_dead_letter_queue("failed-all", "pay.capture", "ship.labels"),
            snapshot_queue("hr", "salaries", ready=500),
        ]
        append_snapshot(
            broker, {Kind.QUEUE: queues, Kind.VHOST: [SnapshotObject("", "shop"), SnapshotObject("", "hr")]}
        )
        yield broker
