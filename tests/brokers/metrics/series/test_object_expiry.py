"""Tests for expiring deleted objects and their history."""

import numpy as np
import pytest

from brokers.metrics.series import object_expiry, upkeep
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Block, Span
from brokers.metrics.series.read import read_series_by_object
from brokers.metrics.series.retention import get_default_retention
from brokers.registry import slots
from brokers.registry.models import BrokerObject
from brokers.registry.slots import ObjectName
from tests.brokers.metrics.series.histories import BEGIN, HOUR, MINUTE, Written
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
DAY = 24 * HOUR
ORDERS, PARCELS, FIRST_REPLY, REPLIES = 0, 1, 2, 130


@pytest.fixture(autouse=True)
def _fresh_process() -> None:
    object_expiry._done.clear()


@pytest.mark.gate
def test_short_lived_queues_are_forgotten_after_two_days() -> None:
    written = Written(make_broker())
    broker = written.broker
    names = [ObjectName("/", name) for name in ("orders", "parcels", *(f"reply-{number}" for number in range(REPLIES)))]
    slots.assign_object_ids(broker, Kind.QUEUE, names, BEGIN)
    replies = range(FIRST_REPLY, FIRST_REPLY + REPLIES)
    for poll in range(13 * 12):  # polls are 5 minutes apart, and the reply queues exist for the first half hour
        there = [ORDERS, PARCELS, *(replies if poll < 6 else ())]
        written.poll(BEGIN + poll * 5 * MINUTE, {slot: {"ready": float(slot)} for slot in there}, cadence_ms=5 * MINUTE)
    # `parcels` lived for longer than an hour.
    slots.save_object_details_and_deletions(
        broker, Kind.QUEUE, {}, dict.fromkeys(replies, BEGIN + 30 * MINUTE) | {PARCELS: BEGIN + 2 * HOUR}
    )
    upkeep.maintain_history(broker.id, seconds=600)

    def read_history(slot: int) -> np.ndarray:
        return read_series_by_object(
            broker.id, Kind.QUEUE, [slot], ["ready"], BEGIN, BEGIN + HOUR, step_ms=5 * MINUTE
        ).values["ready"]

    assert np.nanmax(read_history(70)) == 70
    before = {slot: read_history(slot) for slot in (ORDERS, PARCELS)}
    stored, groups = sum(Span.objects.values_list("stored_bytes", flat=True)), Block.objects.count()
    assert not object_expiry.find_expired_objects(broker.id, get_default_retention(), BEGIN + 48 * HOUR)

    while object_expiry.delete_batch_of_expired_objects(broker.id, get_default_retention(), BEGIN + 49 * HOUR):
        pass

    assert sorted(BrokerObject.objects.values_list("name", flat=True)) == ["orders", "parcels"]
    assert np.isnan(read_history(3)).all()  # in a block with `orders`
    assert np.isnan(read_history(70)).all()
    for slot, values in before.items():
        np.testing.assert_array_equal(read_history(slot), values)
    assert Block.objects.count() < groups
    assert sum(Span.objects.values_list("stored_bytes", flat=True)) < stored
    # An expired name that reappears gets a new, unused slot.
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("/", "reply-1")], BEGIN + 50 * HOUR)
    assert BrokerObject.objects.get(name="reply-1").slot == FIRST_REPLY + REPLIES


def test_long_lived_objects_expire_with_their_history() -> None:
    broker = make_broker()
    slots.assign_object_ids(broker, Kind.EXCHANGE, [ObjectName("/", "old"), ObjectName("/", "there")], BEGIN)
    slots.save_object_details_and_deletions(broker, Kind.EXCHANGE, {}, {0: BEGIN + 5 * DAY})
    kept = get_default_retention()
    assert object_expiry.delete_batch_of_expired_objects(broker.id, kept, BEGIN + kept.hour_d * DAY) == 0
    assert object_expiry.delete_batch_of_expired_objects(broker.id, kept, BEGIN + (kept.hour_d + 6) * DAY) == 1
    assert BrokerObject.objects.get(broker=broker).name == "there"
