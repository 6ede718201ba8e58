"""Which audit entries an activity list shows, and when it offers Undo."""

from __future__ import annotations

from typing import Any

import pytest
from django.template.loader import render_to_string
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, AuditStep, Role
from dashboard.accounts.rights import rights_of
from dashboard.queries.activity import recent_activity
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def record(broker: Broker, action: str, subject: str, **more: Any) -> AuditEntry:
    fields = {"who": "mara", "via": "page", "outcome": "done", "vhost": "shop", **more}
    return AuditEntry.objects.create(broker=broker, broker_name=broker.name, action=action, subject=subject, **fields)


def test_an_object_lists_its_own_changes_and_bindings() -> None:
    broker, rights = make_broker("main"), rights_of(make_user("root", Role.ADMINISTRATOR))
    record(broker, "queue.declare", "orders")
    record(broker, "exchange.declare", "orders")
    record(broker, "binding.add", "events → orders", intent={"values": {"destination_type": "queue"}})
    record(broker, "binding.delete", "orders → mails", intent={"values": {"destination_type": "queue"}})
    AuditStep.objects.create(entry=record(broker, "queue.purge", "2 queues"), position=0, subject="orders")
    record(broker, "letters.look", "orders")
    record(broker, "queue.delete", "orders", outcome="refused")
    record(broker, "queue.delete", "orders", vhost="other")
    record(make_broker("second"), "queue.delete", "orders")

    def actions(kind: str) -> list[str]:
        return [one.entry.action for one in recent_activity(rights, broker.pk, "shop", kind, "orders")]

    assert actions("queue") == ["queue.purge", "binding.add", "queue.declare"]
    assert actions("exchange") == ["binding.delete", "exchange.declare"]
    assert len(recent_activity(rights)) == 7
    assert recent_activity(rights_of(make_user("viewer", Role.VIEWER))) == []
    limited = rights_of(make_user("ada", (Role.ADMINISTRATOR, broker, "other")))
    assert [one.entry.vhost for one in recent_activity(limited)] == ["other"]


def test_undo_is_offered_with_the_permission_until_it_is_used() -> None:
    broker, demoted = make_broker("main"), make_user("noor", Role.VIEWER)
    rights = rights_of(make_user("root", Role.ADMINISTRATOR))
    entry = record(broker, "queue.delete", "orders", user=demoted, sentence="Queue <orders> was deleted.")
    assert not recent_activity(rights)[0].undo_url
    AuditStep.objects.create(entry=entry, position=0, subject="orders", sealed_undo=b"steps")
    assert not recent_activity(rights_of(demoted))[0].undo_url
    record(broker, "queue.delete.undo", "orders", intent={"undoes": entry.pk}, outcome="refused")
    shown = render_to_string("activity/list.html", {"activity": recent_activity(rights)})
    assert f'href="/brokers/{broker.pk}/operations/{entry.pk}/undo"' in shown
    assert "Queue &lt;orders&gt; was deleted." in shown
    record(broker, "queue.delete.undo", "orders", intent={"undoes": entry.pk})
    assert [(one.undo_url, one.is_undone) for one in recent_activity(rights)] == [("", False), ("", True)]


def test_a_result_waits_for_the_page_that_the_user_opens(client: Client) -> None:
    broker = make_broker("main")
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    undo = f"/brokers/{broker.pk}/operations/{record(broker, 'queue.purge', 'orders').pk}/undo"
    response = client.post(undo, headers={"Warren-Dialog": "/settings/audit"})
    assert (response.status_code, response["Location"]) == (204, "/settings/audit")
    for header in ("Warren-Refresh", "Warren-Dialog", "HX-Request"):
        assert "nothing to undo" not in client.get("/settings/audit", headers={header: "true"}).text
    assert "nothing to undo" in client.get("/settings/audit").text


def test_publish_is_listed_for_the_queue_or_the_exchange_of_the_same_name() -> None:
    broker, rights = make_broker("main"), rights_of(make_user("root", Role.ADMINISTRATOR))
    to_queue = record(broker, "letters.publish", "orders", intent={"key": "orders"})
    to_exchange = record(broker, "letters.publish", "orders", intent={"exchange": "orders", "key": "orders"})
    for kind, entry in (("queue", to_queue), ("exchange", to_exchange)):
        assert [one.entry for one in recent_activity(rights, broker.pk, "shop", kind, "orders")] == [entry]
