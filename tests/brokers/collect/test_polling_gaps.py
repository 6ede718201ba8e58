"""Tests for an unreachable broker that isn't polled for a while."""

from __future__ import annotations

import pytest

from brokers.clock import now_ms
from brokers.collect.models import BrokerEvent, PollState
from brokers.collect.outcome import UNASKED_MS
from tests.brokers.collect.conftest import Poll
from tests.support.builders import make_broker
from tests.support.misbehaving import misbehaving_server, respond_with, route_by_path

pytestmark = pytest.mark.django_db(transaction=True)


def test_outage_is_reported_again_after_a_polling_gap(tick: Poll) -> None:
    with misbehaving_server(route_by_path({"/api/overview": respond_with({}, status=500)})) as there:
        broker = make_broker("shop", management_url=there.url)
        tick(broker)
        tick(broker)
        asked_ms = now_ms() - 2 * UNASKED_MS
        PollState.objects.filter(broker=broker).update(last_tick_ms=asked_ms)
        tick(broker)
        tick(broker)
    kinds = list(BrokerEvent.objects.order_by("id").values_list("kind", flat=True))
    assert kinds == ["unreachable", "unasked", "unreachable"]
    assert BrokerEvent.objects.get(kind="unasked").at_ms == asked_ms
