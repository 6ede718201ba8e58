"""A user who is limited to one vhost sees no other vhost's problem, event or name, and can't alert on one."""

import datetime as dt
from dataclasses import dataclass

import pytest
from django.test import Client

from brokers.alerts.models import Rule
from brokers.core.clock import now_ms
from brokers.core.severity import Severity
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import DetectorRecord, Occurrence, Source
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import create_silence
from brokers.problems.tracking import track_problems
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from brokers.teams.models import Team
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.topics import TOPICS
from tests.alerts.rows import make_rule
from tests.problems.support import fire_alert, list_problem_rows, queue_without_consumers, store_advice, store_poll
from tests.support.builders import make_user
from tests.support.warren.detectors import store_findings
from tests.support.warren.notifying import store_occurrence
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@dataclass
class Shop:
    broker: Broker
    user: User
    client: Client


@pytest.fixture
def shop() -> Shop:
    """Every source has a problem outside the vhost `mine`, and all of those contain the word `hidden`."""
    broker, now = (
        store_poll(queue_without_consumers("mine", "orders"), queue_without_consumers("hidden-vhost", "hidden-queue")),
        now_ms(),
    )
    Team(name="hidden-team", queues=[{"broker": "", "vhost": "hidden-vhost", "name": ""}]).save()
    slow = make_rule("Slow")
    alerts = [
        fire_alert(slow, broker, "mine", "orders"),
        fire_alert(slow, broker, "hidden-vhost", "hidden-queue"),
        fire_alert(make_rule("hidden-rule", kind="node", measure="memory_alarm", above=0), broker, "", "rabbit@hidden"),
    ]
    for alert in alerts:
        alert.changes.create(at_ms=now - 1_000, after="firing")
    store_advice(broker, "hidden-vhost", "hidden-queue")
    permissions = [
        Finding(code="permissions.x", kind="user", vhost=vhost, name=name, severity=Severity.NOTICE, title=name)
        for vhost, name in (("hidden-vhost", "hidden-user"), ("", "hidden-admin"), ("mine", "billing"))
    ]
    store_findings(broker, "permissions", *permissions)
    fault = ProblemIdentity(broker.pk, "queue", "hidden-vhost", "hidden-resolved", "x")
    store_occurrence(fault, source=Source.HEALTH, severity="notice", title=fault.name, started_ms=now, ended_ms=now)
    DetectorRecord.objects.filter(detector="advice").update(error="Vhost “hidden-vhost”: access refused.")
    for vhost in ("mine", "hidden-vhost"):
        Annotation.objects.create(at_ms=now - 90_000, text=f"v2 of {vhost}", kind="deploy", broker=broker, vhost=vhost)
    create_silence(
        reason="hidden",
        ends_ms=now + 60_000,
        by_whom="x",
        broker=broker,
        vhost="hidden-vhost",
        selection=NameSelection.from_fields("zzz"),
    )
    track_problems(now)
    user = make_user("limited", (Role.OPERATOR, broker, "mine"))
    return Shop(broker, user, signed_in(user))


def test_user_sees_only_problems_in_their_vhost(shop: Shop) -> None:
    rights, base = load_rights(shop.user), f"/brokers/{shop.broker.pk}"
    own, finding = list_problem_rows(rights)
    assert (own.object, finding.object) == ("orders", "billing")
    assert "v2 of mine" in shop.client.get(own.url).text
    assert any("hidden" in row.object for row in list_problem_rows())
    paths = [
        *("/", "/problems", f"/problems?open={own.key}", "/history", "/problems?status=silenced"),
        f"/problems?owner={Team.objects.get().pk}",
        *(own.url, f"{own.url}/silence", finding.url, f"{base}/timeline", f"{base}/queue?vhost=mine&name=orders"),
        *("/points?part=markers", f"{base}/queue/points?vhost=mine&name=orders&part=markers"),
        *("/alerts/rules", "/silenced"),
        *(f"/api/v1/{path}" for path in ("problems", "problems?status=resolved", "alerts", "alerts/silences")),
    ]
    for path in paths:
        response = shop.client.get(path)
        assert response.status_code == 200, path
        assert not [word for word in ("hidden-", "@hidden") if word in response.text], path
    assert "hidden-" not in repr(TOPICS["problems"].view(rights, {}, dt.UTC, now_ms()).cells)


def test_problems_in_other_vhosts_are_inaccessible(shop: Shop) -> None:
    rights = load_rights(shop.user)
    keys = Occurrence.objects.exclude(vhost="mine").values_list("key", flat=True)
    assert len(keys) == 6
    for key in keys:
        url = f"/brokers/{shop.broker.pk}/problems/{key}"
        assert [shop.client.get(prefix + url).status_code for prefix in ("", "/api/v1")] == [404, 404]
        for action in ("acknowledge", "silence"):
            data = {"scope": "vhost", "minutes": "60", "reason": "x"}
            assert shop.client.post(f"{url}/{action}", data).status_code == 404
        with pytest.raises(SubscriptionRefused):
            TOPICS["problem"].view(rights, {"broker": shop.broker.pk, "key": key}, dt.UTC, now_ms())
    assert not Occurrence.objects.exclude(acknowledged_ms=None).exists()
    assert Silence.objects.count() == 1


def test_user_can_create_alerts_only_for_their_vhost(shop: Shop) -> None:
    headers = {"Authorization": f"Bearer {tokens.create_token(shop.user, 'test')[0]}"}
    for broker, vhost in (("shop", "hidden-vhost"), ("shop", "*"), ("shop", ""), ("", "mine"), ("shop", "mine")):
        rule = {"name": "Own", "measure": "ready", "above": 1, "broker": broker, "vhost": vhost}
        response = Client().post("/api/v1/alerts/rules", rule, content_type="application/json", headers=headers)
        assert Rule.objects.filter(name="Own").exists() == ((broker, vhost) == ("shop", "mine")), response.text


def test_viewer_cannot_see_permission_problems_or_acknowledge_alerts(shop: Shop) -> None:
    own, finding = list_problem_rows(load_rights(shop.user))
    shop.client.post(f"{finding.url}/silence", {"scope": "problem", "minutes": "1440", "reason": "Reviewed"})
    viewer = signed_in(make_user("viewer", Role.VIEWER))
    for path in ("/problems?status=silenced", "/silenced", "/api/v1/alerts/silences", "/timeline"):
        assert "billing" not in viewer.get(path).text, path
    assert "/acknowledge" not in viewer.get("/problems").text
    assert viewer.post(f"{own.url}/acknowledge").status_code == 403
