"""Bulk actions and the exchange list, on a real broker."""

from urllib.parse import quote

import pytest
from django.test import Client

from brokers.jobs.models import Job
from brokers.jobs.worker import Worker
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from dashboard.operations.actions import step_report
from tests.brokers.polling.conftest import Poll, register
from tests.support.builders import make_user
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page, read_html

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Poll, tick: Poll) -> Broker:
    for name in ("orders.created", "mails"):
        any_broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True})
    found = register(any_broker)
    read(found)
    tick(found)
    return found


@pytest.fixture
def admin() -> Client:
    client = Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    return client


def test_bulk_deletion_requires_typing_the_count(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    page = f"/brokers/{shop.pk}/queues/chosen?vhost={vhost}"
    asked = Page(admin.post(page, {"operation": "queue.delete", "all": "1"}))
    assert "Delete 2 queues?" in asked.text
    place = f"queues/{quote(vhost, safe='')}"
    asked = asked.press("Delete 2 queues", typed="3")
    assert "Type 2 to confirm." in asked.text
    assert len(any_broker.api("GET", place)) == 2
    assert "Deleted 2 queues." in asked.press("Delete 2 queues", typed="2").text
    assert any_broker.api("GET", place) == []
    assert "was already used" in asked.press("Delete 2 queues", typed="2").text
    entry = AuditEntry.objects.filter(action="queue.delete", outcome="done").earliest("pk")
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert {one["name"] for one in any_broker.api("GET", place)} == {"orders.created", "mails"}


def test_large_bulk_delete_runs_as_an_undoable_job(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str, worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(step_report, "AT_ONCE", 1)
    page = f"/brokers/{shop.pk}/queues/chosen?vhost={vhost}"
    sure = {**Page(admin.post(page, {"operation": "queue.delete", "all": "1"})).fields("Delete 2 queues"), "typed": "2"}
    any_broker.api("DELETE", f"queues/{quote(vhost, safe='')}/mails")
    answer = admin.post(page, sure)
    assert "0 of 2" in read_html(admin.get(answer["Location"]))
    assert worker.start_waiting_jobs() == 1
    wait_until(lambda: not Job.objects.get().is_live, 60, "the job ends")
    assert "Deleted 1 of 2 queues. 1 was already gone." in read_html(admin.get(answer["Location"]))
    place = f"queues/{quote(vhost, safe='')}"
    assert any_broker.api("GET", place) == []
    entry = AuditEntry.objects.get(action="queue.delete", outcome="done")
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert [one["name"] for one in any_broker.api("GET", place)] == ["orders.created"]


def test_declared_exchanges_are_listed_first(
    any_broker: TestBroker, admin: Client, vhost: str, read: Poll, tick: Poll
) -> None:
    any_broker.api("PUT", f"exchanges/{vhost}/orders", {"type": "topic"})
    shop = register(any_broker)
    read(shop)
    tick(shop)
    page = admin.get(f"/brokers/{shop.pk}/exchanges", {"vhost": vhost}).context["list"]
    assert [row.name for row in page.rows][:2] == ["orders", "amq.direct"]
    if any_broker.release < (4,):
        assert "drop_rate" not in [column.key for column in page.columns]
