"""An empty problem list says what Warren couldn't check."""

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import VhostDetail
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db


def test_without_brokers_the_list_offers_to_add_one():
    text = Page.open(signed_in(make_user(None, Role.ADMINISTRATOR)), "/problems").text
    assert text.count("No brokers") == 1
    assert "Add broker" in text


@pytest.mark.gate
def test_an_unreadable_vhost_is_not_called_healthy():
    broker = make_broker()
    vhosts = [SnapshotObject("", name, {"ready": 0}, VhostDetail(readable=name == "open")) for name in ("open", "shut")]
    append_snapshot(broker, {Kind.VHOST: vhosts}, cadence_ms=600_000)
    client = signed_in(make_user(None, Role.VIEWER))
    for path in ("/", "/problems"):
        text = Page.open(client, path).text
        assert "Some vhosts aren’t checked." in text
        assert "No problems" not in text
    cluster = Page.open(client, f"/brokers/{broker.pk}/cluster").text
    assert "Partly checked" in Page.open(client, "/").text
    assert "No access" in cluster
    member = signed_in(make_user(None, (Role.VIEWER, broker, "open")))
    assert "No problems." in Page.open(member, "/problems").text
