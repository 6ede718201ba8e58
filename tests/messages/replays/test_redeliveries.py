"""An action that requeues a quorum queue's other messages shows what that costs."""

import re
from collections.abc import Iterator
from html import unescape

import pika
import pytest
from django.test import Client

from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.models import ArchivedMessage
from dashboard.accounts import tokens
from dashboard.accounts.models import Role
from tests.messages.pages.conftest import register_queue
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_selections import run_job, url
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.scans import read_messages, scan_queue
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]
GROUPS = ("Timeout", "Declined", "Deadlock", "Currency", "Parse")


@pytest.fixture
def shop(broker: TestBroker, vhost: str) -> Iterator[Shop]:
    """A queue with a delivery limit of 3, and four messages of each group, interleaved."""
    broker.api("PUT", f"policies/{vhost}/limit", {"pattern": "^dead$", "definition": {"delivery-limit": 3}})
    shop = Shop(broker, vhost, "quorum")
    dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-message-ttl": 0}
    shop.channel.queue_declare("expiring", durable=True, arguments=dead_letters)
    for number, group in enumerate(GROUPS * 4):
        headers = {"x-exception-type": f"{group}Error", "x-exception-message": group}
        # Client libraries publish to the dead-letter queue themselves.
        queue = "dead" if group == "Parse" else "expiring"
        shop.channel.basic_publish("", queue, b"%d" % number, pika.BasicProperties(headers=headers))
        shop.wait("dead", number + 1)
    yield shop
    shop.close()


def test_dialogs_count_down_and_the_scan_follows_the_queue(broker: TestBroker, vhost: str, shop: Shop) -> None:
    registered, admin = register_test_broker(broker), client_of(make_user("maya", Role.ADMINISTRATOR))
    register_queue(registered, vhost, "dead", "quorum")
    scan, is_free = scan_queue(registered, vhost), broker.release >= (4, 3)
    assert "redeliver" not in Dialog(admin, url(scan, "delete")).text
    for warning in ("(2 of 3 left)", "(1 of 3 left)", "have no redeliveries left"):
        for action in ("replay", "archive", "delete"):
            dialog = Dialog(admin, url(scan, action, 0))
            assert "redeliver" not in dialog.text if is_free else warning in dialog.text
        assert dialog.submit(typed="dead", do="start").status == 302
        assert run_job().counts["deleted"] == 4
        assert sum(group.count for group in refresh_scan(scan).groups.all()) == shop.count("dead")
    assert ArchivedMessage.objects.exists() != is_free
    assert ArchivedMessage.objects.count() + shop.count("dead") == 8


def test_edit_dialog_loads_the_warning(broker: TestBroker, vhost: str, shop: Shop) -> None:
    registered, admin = register_test_broker(broker), client_of(make_user("maya", Role.ADMINISTRATOR))
    register_queue(registered, vhost, "dead", "quorum")
    scan = scan_queue(registered, vhost)
    dialog = Dialog(admin, url(scan, "edit", digest=read_messages(scan, [5])[0].digest))
    warning_url = unescape(re.search(r'hx-get="([^"]*redeliveries[^"]*)"', dialog.html)[1])
    assert ("(2 of 3 left)" in admin.get(warning_url).text) == (broker.release < (4, 3))
    assert client_of(make_user("viewer", Role.VIEWER)).get(warning_url).status_code == 403


def test_dry_run_in_the_api_returns_the_warning(broker: TestBroker, vhost: str, shop: Shop) -> None:
    registered = register_test_broker(broker)
    token = tokens.create_token(make_user("api", Role.ADMINISTRATOR), "test")[0]
    digest = read_messages(scan_queue(registered, vhost), [1])[0].digest
    body = {
        "broker_id": registered.pk,
        "vhost": vhost,
        "queue": "dead",
        "filters": {"digests": [digest]},
        "dry_run": True,
    }
    response = Client().post("/api/v1/replays", body, "application/json", headers={"Authorization": f"Bearer {token}"})
    assert response.status_code == 200, response.text
    assert ("(1 of 3 left)" in response.json()["redelivery_warning"]) == (broker.release < (4, 3))
