"""A very long vhost name does not push other columns out of a table."""

import pytest
from django.test import Client

from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.django_db
LONG = "tenant-" + "<i>" + 200 * "x"
ESCAPED = LONG.replace("<", "&lt;").replace(">", "&gt;")
CUT = f'<bdi class="cut" data-tip="{ESCAPED}" tabindex="0">{ESCAPED}</bdi>'


@pytest.mark.parametrize("address", ["/queues", "/brokers/{}/cluster"])
def test_long_vhost_name_is_truncated_with_a_tooltip(address: str) -> None:
    broker = make_broker("shop")
    append_snapshot(
        broker,
        {
            Kind.QUEUE: [snapshot_queue(LONG, "orders", ready=7), snapshot_queue("short", "orders", ready=7)],
            Kind.VHOST: [SnapshotObject("", LONG, {"ready": 7}), SnapshotObject("", "short", {"ready": 7})],
            Kind.EXCHANGE: [SnapshotObject(LONG, "work", {"published": 1})],
        },
        whole={"ready": 14},
    )
    client = Client()
    client.force_login(make_user(None, Role.VIEWER))

    page = read_html(client.get(address.format(broker.id)))

    assert CUT in page
    assert "<bdi>short</bdi>" in page
    assert page.count(CUT) == (1 if address == "/queues" else 2)
