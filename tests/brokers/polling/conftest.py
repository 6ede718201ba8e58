"""Fixtures that register brokers and run polls as the dispatcher would."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from brokers.core.clock import now_ms
from brokers.detection.after_poll import detect_after_poll
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling import claims, poll
from brokers.polling.definitions import refresh as definitions
from brokers.polling.models import PollState
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry import services, slots
from brokers.registry.details import ExchangeDetail, NodeDetail, QueueDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.polls import fetch_and_store

Poll = Callable[[Broker], poll.PollOutcome]
DETAILS: dict[Kind, type[msgspec.Struct]] = {
    Kind.NODE: NodeDetail,
    Kind.VHOST: VhostDetail,
    Kind.EXCHANGE: ExchangeDetail,
    Kind.QUEUE: QueueDetail,
}


@pytest.fixture
def tick() -> Poll:
    """Poll a broker now, due or not, fetch every tier, and look for problems.

    A poll that times out on a busy machine is retried up to three times.
    """

    def poll_once(broker: Broker) -> poll.PollOutcome:
        _make_all_tiers_due(broker)
        claimed = claims.claim_poll(broker.id, now_ms())
        assert claimed is not None
        outcome = fetch_and_store(broker.id, claimed.token)
        detect_after_poll(broker.id, now_ms())
        return outcome

    def poll_with_retries(broker: Broker) -> poll.PollOutcome:
        outcome = poll_once(broker)
        for _ in range(3):
            late = PollState.objects.filter(broker_id=broker.id, error_kind=ErrorKind.TOO_SLOW).exists()
            if outcome is not poll.PollOutcome.FAILED or not late:
                break
            outcome = poll_once(broker)
        return outcome

    return poll_with_retries


def _make_all_tiers_due(broker: Broker) -> None:
    PollState.objects.get_or_create(broker=broker)
    PollState.objects.filter(broker=broker).update(next_due_ms=0, pace=b"")


def register(broker: TestBroker, name: str = "shop", prometheus: tuple[str, ...] = ()) -> Broker:
    """Register a real broker as an administrator would."""
    return services.add_broker(
        BrokerInput(
            name=name,
            management_url=broker.management,
            username=broker.username,
            password=broker.password,
            prometheus_urls=prometheus,
        )
    )


def load_latest_snapshot(broker: Broker) -> Snapshot:
    row = store.get_latest_snapshot_id(broker.id)
    assert row is not None
    snapshot = store.load_snapshot(row)
    assert snapshot is not None
    return snapshot


@pytest.fixture
def read() -> Poll:
    """Read a broker's definitions now, due or not."""

    def read_now(broker: Broker) -> poll.PollOutcome:
        PollState.objects.filter(broker_id=broker.id).update(definitions_due_ms=0)
        claimed = claims.claim_poll(broker.id, now_ms(), claims.PollType.DEFINITIONS)
        assert claimed is not None
        return definitions.refresh_definitions(broker.id, claimed.token)

    return read_now


def load_directory(broker: Broker) -> slots.ObjectIndex:
    """Return a broker's object directory, including deleted objects."""
    found = slots.ObjectIndex(broker.id, revision=-1)
    found.refresh()
    return found


def load_detail(broker: Broker, kind: Kind, vhost: str, name: str) -> Any:
    """Return an object's details from the registry."""
    found = load_directory(broker)
    slot = found.get_object_id(kind, vhost, name)
    assert slot is not None, (kind, vhost, name)
    known = found.get_object(kind, slot)
    assert known is not None
    return msgspec.json.decode(known.detail, type=DETAILS[kind])


def get_gone_ms(broker: Broker, kind: Kind, vhost: str, name: str) -> int | None:
    """Return when an object was found to be deleted, or None if it still exists."""
    found = load_directory(broker)
    slot = found.get_object_id(kind, vhost, name)
    assert slot is not None, (kind, vhost, name)
    known = found.get_object(kind, slot)
    assert known is not None
    return known.gone_ms
