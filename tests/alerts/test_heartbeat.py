"""Tests for the heartbeat that Warren sends to an external monitor."""

from typing import Any

import pytest

from brokers.core.clock import now_ms
from brokers.notifications.channels.address_guard import parse_networks
from brokers.polling.models import PollState
from dashboard.problems.system.heartbeat import beat
from dashboard.problems.system.stalls import POLL_LATE_MS
from tests.alerts.receivers import http_receiver, status
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db


def test_heartbeat_is_sent_only_while_polling(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    settings.WARREN_HEARTBEAT_URL = ""
    assert not beat()
    with http_receiver() as receiver:
        settings.WARREN_HEARTBEAT_URL = receiver.url
        assert beat()
        broker = make_broker()
        PollState.objects.update_or_create(broker=broker, defaults={"last_tick_ms": now_ms()})
        assert beat()
        PollState.objects.update(last_tick_ms=now_ms() - POLL_LATE_MS - 1000)
        assert not beat()
        PollState.objects.update(last_tick_ms=now_ms(), last_ok_ms=now_ms() + 3_600_000)
        assert not beat()
        assert len(receiver.requests) == 2
        PollState.objects.update(last_ok_ms=now_ms())
        receiver.answer = status(500)
        assert not beat()
