"""Which events the timeline shows, to whom, and in which order."""

from typing import Any

import pytest
from django.test import Client

from brokers.access.models import AccessChange
from brokers.alerts.models import Alert, Rule
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.core.clock import now_ms
from brokers.findings.faults import ProblemIdentity
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent
from brokers.problems.links import get_problem_url
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.timeline import tasks
from brokers.timeline.annotations.models import Annotation
from brokers.timeline.models import AffectedObject, ObservedChange
from dashboard.accounts.models import AuditEntry, AuditStep, Role
from dashboard.accounts.rights import Rights, Scope
from dashboard.timeline.queries import TimelineTarget, list_changes_in_preceding_hour, list_chart_markers, read_timeline
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.notifying import store_occurrence

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
ADMIN = Rights(scopes=frozenset({Scope(Role.ADMINISTRATOR)}))
MINUTE = 60_000


@pytest.fixture
def shop() -> Broker:
    broker = make_broker("main")
    queues = [snapshot_queue("shop", name, ready=0) for name in ("orders", "mails")]
    queues += [snapshot_queue("shop", "failed", detail=QueueDetail(dead_letters_of=("orders",)), ready=0)]
    append_snapshot(
        broker, {Kind.VHOST: [SnapshotObject("", "shop"), SnapshotObject("", "secret")], Kind.QUEUE: queues}, whole={}
    )
    return broker


def make_audit_entry(broker: Broker, action: str, subject: str, **more: Any) -> AuditEntry:
    fields = {"who": "mara", "via": "page", "outcome": "done", "vhost": "shop", **more}
    return AuditEntry.objects.create(broker=broker, broker_name=broker.name, action=action, subject=subject, **fields)


def make_observed_change(
    broker: Broker, action: str, name: str, at_ms: int, vhost: str = "shop", **settings: Any
) -> None:
    common = {"broker": broker, "vhost": vhost, "action": action, "at_ms": at_ms}
    change = ObservedChange.objects.create(**common, since_ms=at_ms - MINUTE, title=f"{action} {name}")
    kind = "policy" if action.startswith("policy") else "queue"
    AffectedObject.objects.create(**common, change=change, kind=kind, name=name, **settings)


def list_event_titles(target: TimelineTarget, rights: Rights = ADMIN, **filters: Any) -> list[str]:
    return [event.title for event in read_timeline(rights, target, **filters).events]


def test_timeline_of_an_object_includes_related_replays(shop: Broker) -> None:
    make_audit_entry(shop, "queue.declare", "orders")
    make_audit_entry(shop, "exchange.declare", "orders")
    make_audit_entry(shop, "letters.publish", "orders", intent={"key": "orders"})
    make_audit_entry(shop, "letters.publish", "orders", intent={"exchange": "orders"})
    make_audit_entry(shop, "letters.replay", "failed")
    make_audit_entry(shop, "queue.declare", "failed")
    make_audit_entry(shop, "letters.look", "orders")
    make_audit_entry(shop, "queue.delete", "orders", outcome="refused")
    make_audit_entry(shop, "queue.delete", "orders", vhost="secret")
    make_audit_entry(make_broker("second"), "queue.delete", "orders")

    def list_actions(kind: str, name: str) -> list[str]:
        return [event.action for event in read_timeline(ADMIN, TimelineTarget(shop.pk, "shop", kind, name)).events]

    assert list_actions("queue", "orders") == ["letters.replay", "letters.publish", "queue.declare"]
    assert list_actions("exchange", "orders") == ["letters.publish", "exchange.declare"]
    assert list_actions("queue", "mails") == []
    assert len(list_event_titles(TimelineTarget())) == 8


def test_recent_changes_include_related_events_from_the_last_hour(shop: Broker) -> None:
    start = now_ms()
    policy = {"pattern": "^orders$", "apply-to": "all", "priority": 0, "definition": {}}
    make_observed_change(shop, "policy.delete", "limits", start - 13 * MINUTE, before=policy)
    make_observed_change(shop, "policy.set", "unrelated", start - 12 * MINUTE, after={**policy, "pattern": "^mails$"})
    make_observed_change(shop, "queue.declare", "orders", start - 61 * MINUTE)
    make_observed_change(shop, "consumers.gone", "orders", start + MINUTE // 2)
    make_observed_change(shop, "consumers.back", "orders", start + 2 * MINUTE)
    for text, queues in (("worker 2.0", "ord*"), ("mailer 3.0", "mails")):
        Annotation.objects.create(at_ms=start - 7 * MINUTE, kind="deploy", text=text, queues=queues, broker=shop)
    Annotation.objects.create(at_ms=start - 30_000 * MINUTE, end_ms=start, kind="note", text="Code freeze", broker=shop)
    expected = [
        ("consumers.gone orders", "At about the same time"),
        ("Deploy: worker 2.0", "7 min before"),
        ("policy.delete limits", "13 min before"),
    ]
    for name in ("orders", "failed"):
        events = list_changes_in_preceding_hour(ADMIN, TimelineTarget(shop.pk, "shop", "queue", name), start)
        assert [(event.title, event.lead_time) for event in events] == expected
    for second in range(20):
        make_observed_change(shop, "consumers.gone", "orders", start - second * 1000)
    events = list_changes_in_preceding_hour(ADMIN, TimelineTarget(shop.pk, "shop", "queue", "orders"), start)
    assert [event.title for event in events][-2:] == ["Deploy: worker 2.0", "policy.delete limits"]


def test_alert_links_to_its_problem_page_only_if_it_exists(shop: Broker, client: Client) -> None:
    at_ms, rule = now_ms() - 1000, Rule.objects.create(name="Backlog", measure="ready", kind="queue", changed_ms=0)
    times = {"began_ms": at_ms, "fired_ms": at_ms, "ended_ms": at_ms}
    alert = Alert.objects.create(rule=rule, broker=shop, kind="queue", slot=0, vhost="shop", object="orders", **times)
    fault = get_problem_identity_for_alert(alert)
    client.force_login(make_user("ada", Role.VIEWER))
    page = client.get("/timeline").text
    assert ("Alert rule fired: Backlog" in page, fault.key in page) == (True, False)
    shown = {"source": "alert", "severity": "warning", "title": "Backlog"}
    Alert.objects.update(occurrence=store_occurrence(fault, **shown, started_ms=at_ms, ended_ms=at_ms))
    assert get_problem_url(fault) in client.get("/timeline").text
    assert client.get(get_problem_url(fault)).status_code == 200


def test_restricted_user_sees_nothing_from_other_vhosts(shop: Broker, client: Client) -> None:
    at_ms, rule = now_ms() - 1000, Rule.objects.create(name="Backlog", measure="ready", kind="queue", changed_ms=0)
    for vhost, name in (("shop", "orders"), ("secret", "secret-queue")):
        make_audit_entry(shop, "queue.purge", name, vhost=vhost)
        make_observed_change(shop, "queue.declare", name, at_ms, vhost)
        Annotation.objects.create(at_ms=at_ms, kind="deploy", text=f"{name} 1.0", broker=shop, vhost=vhost)
        AccessChange.objects.create(broker=shop, kind="permissions", user=name, vhost=vhost, since_ms=0, at_ms=at_ms)
        times = {"began_ms": at_ms, "fired_ms": at_ms, "ended_ms": at_ms}
        Alert.objects.create(rule=rule, broker=shop, kind="queue", slot=0, vhost=vhost, object=name, **times)
        fault = ProblemIdentity(shop.pk, "queue", vhost, name, "backlog")
        store_occurrence(fault, source="health", severity="warning", title="No consumers", started_ms=at_ms)
    for fault in (ProblemIdentity(0, "disk", "", "", "low"), ProblemIdentity(shop.pk, "node", "", "secret", "memory")):
        store_occurrence(fault, source="health", severity="warning", title="secret", started_ms=at_ms)
    Annotation.objects.create(at_ms=at_ms, kind="note", text="secret upgrade", broker=shop)
    BrokerEvent.objects.create(broker=shop, at_ms=at_ms, kind="node_down", title="Node secret-node is down.")
    BrokerEvent.objects.create(broker=shop, at_ms=at_ms, kind="node_restarted", node="secret-node", title="secret")
    make_audit_entry(shop, "user.set", "secret-user", vhost="")
    make_audit_entry(shop, "replica.add", "orders", detail="Queue orders has a replica on secret-node.")
    to_secret = {"to": "secret-queue", "to_broker_id": shop.pk, "to_vhost": "secret"}
    make_audit_entry(shop, "letters.replay", "failed", intent=to_secret, detail="Sent 3 messages to secret-queue.")
    client.force_login(make_user("ada", (Role.OPERATOR, shop, "shop")))
    base, queue = f"/brokers/{shop.pk}", "vhost=shop&name=orders"
    assert "secret" not in client.get(f"{base}/queue?{queue}").text
    markers = "/points?part=markers", f"{base}/queue/points?{queue}&part=markers"
    for path in ("/", "/timeline", f"{base}/timeline", *markers, f"{base}/queue/activity?{queue}"):
        page = client.get(path).text
        assert ("orders 1.0" in page, "secret" in page) == (True, False), path
    events = client.get("/api/v1/timeline")
    assert (len(events.json()["items"]), "secret" in events.text) == (9, False)
    assert client.get("/api/v1/timeline?vhost=secret").json()["items"] == []
    # A search must not confirm what a hidden part of an event contains.
    assert client.get("/api/v1/timeline?q=secret").json()["items"] == []
    viewer = Rights(scopes=frozenset({Scope(Role.VIEWER, shop.pk, "shop")}))
    assert "access" not in {event.category for event in read_timeline(viewer, TimelineTarget()).events}
    hidden = TimelineTarget(shop.pk, "secret", "queue", "secret-queue")
    assert list_changes_in_preceding_hour(viewer, hidden, now_ms()) == list_chart_markers(viewer, [hidden]) == ()


def test_api_pagination_handles_events_with_the_same_timestamp(shop: Broker, client: Client) -> None:
    for number in range(7):
        make_observed_change(shop, "queue.declare", f"q{number}", 10**12 + number // 5)
        Annotation.objects.create(at_ms=10**12 + number // 5, kind="note", text=f"n{number}")
    client.force_login(make_user("root", Role.VIEWER))
    url, seen = "/api/v1/timeline?limit=3", []
    while url:
        page = client.get(url).json()
        url, seen = page["next"], seen + [item["title"] for item in page["items"]]
    assert seen == list_event_titles(TimelineTarget())
    assert len(set(seen)) == 14
    assert [item["title"] for item in client.get("/api/v1/timeline?q=Q3&type=configuration").json()["items"]] == [
        "queue.declare q3"
    ]
    for query in ("before=soon", "kind=queue", "type=gossip", "from=2026-02-01T00:00Z&to=2026-01-01T00:00Z"):
        assert client.get(f"/api/v1/timeline?{query}").status_code == 422, query
    assert "Enter a date and time" in client.get("/timeline?to=soon&before=x&q=%00&vhost=%00").text


def test_undo_link_disappears_after_use(shop: Broker, client: Client) -> None:
    entry = make_audit_entry(shop, "queue.delete", "orders", detail="Queue <orders> was deleted.")
    assert not read_timeline(ADMIN, TimelineTarget()).events[0].undo_url
    AuditStep.objects.create(entry=entry, position=0, subject="orders", sealed_undo=b"steps")
    assert not read_timeline(Rights(scopes=frozenset({Scope(Role.OPERATOR)})), TimelineTarget()).events[0].undo_url
    make_audit_entry(shop, "queue.delete.undo", "orders", intent={"undoes": entry.pk}, outcome="refused")
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    page = client.get("/timeline").text
    assert f'href="/brokers/{shop.pk}/operations/{entry.pk}/undo"' in page
    assert "Queue &lt;orders&gt; was deleted" in page
    make_audit_entry(shop, "queue.delete.undo", "orders", intent={"undoes": entry.pk})
    events = read_timeline(ADMIN, TimelineTarget()).events
    assert [(event.undo_url, event.is_undone) for event in events] == [("", False), ("", True)]


def test_background_requests_do_not_consume_flash_messages(shop: Broker, client: Client) -> None:
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    undo = f"/brokers/{shop.pk}/operations/{make_audit_entry(shop, 'queue.purge', 'orders').pk}/undo"
    response = client.post(undo, headers={"Warren-Dialog": "/timeline"})
    assert (response.status_code, response["Location"]) == (204, "/timeline")
    for header in ("Warren-Refresh", "Warren-Dialog", "HX-Request"):
        assert "nothing to undo" not in client.get("/timeline", headers={header: "true"}).text
    assert "nothing to undo" in client.get("/timeline").text


def test_cleanup_deletes_old_and_excess_changes(shop: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    for days in (401, 3, 2, 1):
        make_observed_change(shop, "queue.declare", f"q{days}", now_ms() - days * 86_400_000)
    tasks.delete_old_changes()
    assert ObservedChange.objects.count() == AffectedObject.objects.count() == 3
    monkeypatch.setattr(tasks, "MAX_AFFECTED_OBJECTS", 1)
    tasks.delete_old_changes()
    assert list_event_titles(TimelineTarget()) == ["queue.declare q1", "queue.declare q2"]
