"""Metrics that are read less often than every poll show when they were read."""

import re
import time
from urllib.parse import urlencode

import pytest
from django.test import Client

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db
SECOND = 1000


def make_broker_with_old_counters() -> tuple[Broker, int]:
    """Return a broker whose counters and consumers were read 100 and 40 s ago, and the later timestamp."""
    broker = make_broker("shop", read_every_ms={f"{kind}.{name}": 60 * SECOND for kind, name in _SELDOM})
    now = time.time_ns() // 1_000_000
    for ago_s, read in ((100, True), (40, True), (5, False), (0, False)):
        sent = 100.0 - ago_s
        counted = {"published": sent, "confirmed": sent, "returned": sent} if read else {}
        queue = snapshot_queue(
            "/", "orders", ready=7, unacked=1, **({"consumers": 2, "published": sent} if read else {})
        )
        append_snapshot(
            broker,
            {
                Kind.QUEUE: [queue],
                Kind.VHOST: [SnapshotObject("", "/", {"ready": 7, "unacked": 1, "queues": 1, **counted})],
            },
            whole={"ready": 7, "unacked": 1, "queues": 1, **counted},
            at_ms=now - ago_s * SECOND,
        )
    return broker, now - 40 * SECOND


_SELDOM = (
    ("queue", "consumers"),
    ("queue", "published"),
    ("vhost", "published"),
    ("vhost", "returned"),
    ("broker", "published"),
)


def extract_read_times(page: str) -> dict[str, str]:
    """Map each metric whose cell has a read time to that time."""
    told = r'data-live="[bqv]\.[\d.]+\.([a-z_]+)"(?: data-tip="[^"]*")? data-read="(\d+)" tabindex="0"'
    found = re.findall(told, page)
    assert len(found) == page.count("data-read="), page
    return dict(found)


@pytest.mark.parametrize(
    ("address", "told"),
    [
        ("/queues?cols=ready,consumers,publish", {"consumers", "publish"}),
        ("queue", {"consumers", "publish"}),
        ("broker", {"publish_rate", "confirm_rate", "return_rate", "in", "confirm", "gap", "returned"}),
        ("/", {"publish"}),
    ],
)
def test_rarely_updated_metrics_show_their_age(address: str, told: set[str]) -> None:
    broker, moment = make_broker_with_old_counters()
    client = Client()
    client.force_login(make_user(None, Role.VIEWER))
    named = {
        "queue": f"/brokers/{broker.id}/queue?{urlencode({'vhost': '/', 'name': 'orders'})}",
        "broker": f"/brokers/{broker.id}/cluster",
    }

    page = read_html(client.get(named.get(address, address)))

    assert extract_read_times(page) == dict.fromkeys(told, str(moment))


def test_metrics_from_an_earlier_poll_are_not_listed_as_missing() -> None:
    broker, _ = make_broker_with_old_counters()
    PollState.objects.filter(broker=broker).update(
        unknown={
            "queue.ready": "not due",
            "queue.consumers": "not due",
            "queue.published": "not due",
            "queue.memory": "not told",
        }
    )
    client = Client()
    client.force_login(make_user(None, Role.ADMINISTRATOR))

    for address in (f"/brokers/{broker.id}/cluster", "/settings/brokers"):
        page = read_html(client.get(address))
        assert "<b>queue: memory</b>: not told" in page
        assert "not due" not in page
