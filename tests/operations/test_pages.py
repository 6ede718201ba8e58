"""Policies and definitions by their pages, on a real broker."""

from __future__ import annotations

import json
from urllib.parse import quote

import pytest
from django.core.files.uploadedfile import SimpleUploadedFile
from django.test import Client

from brokers.jobs.models import Job
from brokers.jobs.worker import Worker
from brokers.registry.models import Broker
from brokers.topology.models import DefinitionsCopy
from dashboard.accounts.models import AuditEntry, Role
from dashboard.acting import step_report
from tests.collect.conftest import Tick, register
from tests.support.brokers import TestBroker
from tests.support.builders import make_user
from tests.support.collected import wait_until
from tests.support.dashboard_server import free_port
from tests.support.pages import Page

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str, read: Tick, tick: Tick) -> Broker:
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


def test_a_policy_says_what_it_changes_and_is_saved(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    page = f"/brokers/{shop.pk}/policies"
    given = {"vhost": vhost, "name": "limits", "pattern": "^orders[.]", "key": "max-length", "value": "5,000"}
    shown = admin.get(page, given).content.decode()
    assert "Changes <b>1 queue</b>, at once." in " ".join(shown.split())
    assert "from no policy to limits" in shown
    assert "Policy limits was saved." in admin.post(page, given, follow=True).content.decode()
    assert any_broker.api("GET", f"policies/{vhost}/limits")["definition"] == {"max-length": 5000}
    assert admin.post(page, {**given, "value": ""}).status_code == 422


def test_a_file_is_compared_and_imported_as_ticked_and_undone(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    page = f"/brokers/{shop.pk}/definitions"
    exported = json.loads(admin.get(f"{page}/export", {"vhost": vhost}).content)
    exported["queues"] = [{"name": "disputes", "durable": True, "auto_delete": False, "arguments": {}}]
    exported["exchanges"] = [{"name": "orders", "type": "topic", "durable": True}]
    exported["bindings"] = [
        {
            "source": "orders",
            "destination": "disputes",
            "destination_type": "queue",
            "routing_key": "#",
            "arguments": {},
        }
    ]
    file = SimpleUploadedFile("definitions.json", json.dumps(exported).encode())
    answer = admin.post(page, {"vhost": vhost, "file": file})
    ticks = [one.key for one in answer.context["found"].differing if one.difference == "new"]
    assert len(ticks) == 3
    sent = {"vhost": vhost, "text": json.dumps(exported), "tick": ticks, "import": "1"}
    assert "3 of 3 changes made." in admin.post(page, sent, follow=True).content.decode()
    place = f"queues/{quote(vhost, safe='')}"
    assert len(any_broker.api("GET", f"{place}/disputes/bindings")) == 2
    assert {one["name"] for one in any_broker.api("GET", place)} == {"orders.created", "mails", "disputes"}
    entry = AuditEntry.objects.get(action="definitions.import")
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert {one["name"] for one in any_broker.api("GET", place)} == {"orders.created", "mails"}


def test_a_copy_says_what_changed_since_and_brings_users_back(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    user = f"mailer-{vhost}"
    page = f"/brokers/{shop.pk}/definitions"
    any_broker.api("PUT", f"users/{user}", {"password": "of-the-mailer", "tags": "monitoring"})
    any_broker.api(
        "PUT", f"permissions/{quote(vhost, safe='')}/{user}", {"configure": "", "write": "", "read": "^mails$"}
    )
    hashed = any_broker.api("GET", f"users/{user}")["password_hash"]
    try:
        assert "What changed since?" in admin.post(page, {"vhost": "", "copy": "1"}, follow=True).content.decode()
        copy = DefinitionsCopy.objects.get()
        assert user.encode() not in bytes(copy.sealed)
        any_broker.api("DELETE", f"users/{user}")
        asked = {"vhost": "", "source": f"copy:{copy.pk}"}
        found = admin.post(page, asked)
        mine = [one for one in found.context["found"].differing if user in one.name]
        assert [(one.difference, one.what) for one in mine] == [("new", "user"), ("new", "permission")]
        assert hashed not in found.content.decode()
        sent = {**asked, "import": "1", "tick": [one.key for one in mine]}
        assert "2 of 2 changes made." in admin.post(page, sent, follow=True).content.decode()
        assert any_broker.api("GET", f"users/{user}")["password_hash"] == hashed
    finally:
        any_broker.api("DELETE", f"users/{user}", expect=(404,))


def test_who_administers_one_vhost_gets_no_users_no_parameters_and_no_copies(
    shop: Broker, admin: Client, vhost: str
) -> None:
    client = Client()
    client.force_login(make_user("limited", (Role.ADMINISTRATOR, shop, vhost)))
    page = f"/brokers/{shop.pk}/definitions"
    assert client.get(f"{page}/export").status_code == 403
    assert "parameters" in admin.get(f"{page}/export", {"vhost": vhost}).json()
    assert "parameters" not in client.get(f"{page}/export", {"vhost": vhost}).json()
    assert client.post(page, {"vhost": "", "copy": "1"}).status_code == 403
    assert "Nightly copies" not in client.get(page).content.decode()


def test_all_that_match_are_deleted_together_after_their_number_is_typed_and_come_back(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str
) -> None:
    page = f"/brokers/{shop.pk}/queues/chosen?vhost={vhost}"
    asked = Page(admin.post(page, {"operation": "queue.delete", "all": "1"}))
    assert "Delete 2 queues?" in asked.text
    place = f"queues/{quote(vhost, safe='')}"
    asked = asked.press("Delete 2 queues", typed="3")
    assert "Type 2 to confirm." in asked.text
    assert len(any_broker.api("GET", place)) == 2
    assert "2 queues, all done." in asked.press("Delete 2 queues", typed="2").text
    assert any_broker.api("GET", place) == []
    assert "was already used" in asked.press("Delete 2 queues", typed="2").text
    entry = AuditEntry.objects.filter(action="queue.delete", outcome="done").earliest("pk")
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert {one["name"] for one in any_broker.api("GET", place)} == {"orders.created", "mails"}


def test_more_than_a_few_go_on_in_a_job_that_says_how_far_it_is_and_can_be_undone(
    shop: Broker, admin: Client, any_broker: TestBroker, vhost: str, worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(step_report, "AT_ONCE", 1)
    page = f"/brokers/{shop.pk}/queues/chosen?vhost={vhost}"
    sure = {**Page(admin.post(page, {"operation": "queue.delete", "all": "1"})).fields("Delete 2 queues"), "typed": "2"}
    any_broker.api("DELETE", f"queues/{quote(vhost, safe='')}/mails")
    answer = admin.post(page, sure)
    assert "0 of 2" in admin.get(answer["Location"]).content.decode()
    assert worker.look() == 1
    wait_until(lambda: not Job.objects.get().is_live, 60, "the job ends")
    assert "1 of 2 queues done. 1 was already gone." in admin.get(answer["Location"]).content.decode()
    place = f"queues/{quote(vhost, safe='')}"
    assert any_broker.api("GET", place) == []
    entry = AuditEntry.objects.get(action="queue.delete", outcome="done")
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert [one["name"] for one in any_broker.api("GET", place)] == ["orders.created"]


def test_policies_that_cannot_be_read_are_not_called_none(shop: Broker, admin: Client, vhost: str) -> None:
    Broker.objects.update(management_url=f"http://127.0.0.1:{free_port()}", revision=shop.revision + 1)
    page = admin.get(f"/brokers/{shop.pk}/policies", {"vhost": vhost}).content.decode()
    assert "The policies can’t be read now." in page
    assert "None." not in page


def test_exchanges_begin_with_declared_ones_and_have_no_empty_column(
    any_broker: TestBroker, admin: Client, vhost: str, read: Tick, tick: Tick
) -> None:
    any_broker.api("PUT", f"exchanges/{vhost}/orders", {"type": "topic"})
    shop = register(any_broker)
    read(shop)
    tick(shop)
    page = admin.get(f"/brokers/{shop.pk}/exchanges", {"vhost": vhost}).context["list"]
    assert [row.name for row in page.rows][:2] == ["orders", "amq.direct"]
    if any_broker.release < (4,):
        assert "drop_rate" not in [column.key for column in page.columns]
