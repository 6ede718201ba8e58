"""A problem lists only the changes that are linked to its object."""

import pytest

from brokers.access.models import AccessChange
from brokers.core.clock import now_ms
from brokers.findings.faults import ProblemIdentity
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent
from brokers.problems.problem import Problem
from brokers.rabbitmq.management.structs import Policy
from brokers.registry.details import VhostDetail
from brokers.timeline.annotations.models import Annotation
from brokers.timeline.models import AffectedObject, ObservedChange
from dashboard.timeline.queries import TimelineTarget, list_related_changes, read_timeline, select_linked_changes
from tests.problems.notifications.scene import build_finding
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.timeline.test_reading import ADMIN, MINUTE, make_audit_entry, make_observed_change

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def test_events_of_other_objects_are_left_out() -> None:
    broker = make_broker("main")
    for user in ("billing", "mailer"):
        make_audit_entry(broker, "permission.set", user)
    start = now_ms() + 1000
    for second in range(10):
        make_observed_change(broker, "queue.declare", "claims.dlq", start - second * 1000)
    for node in "ab":
        BrokerEvent.objects.create(
            broker=broker, kind="node_restarted", node=node, title=f"{node} restarted", at_ms=start - 20 * MINUTE
        )
    BrokerEvent.objects.create(
        broker=broker, kind="disk_alarm", node="a", title="Disk alarm", at_ms=start - 15 * MINUTE
    )
    Annotation.objects.create(at_ms=start - MINUTE, kind="deploy", text="v2", queues="ord*", broker=broker)
    common = {"broker": broker, "vhost": "shop", "action": "consumers.gone", "at_ms": start}
    change = ObservedChange.objects.create(**common, since_ms=start, title="Last consumer left 4 queues")
    for name in ("orders", "mails", "otp", "claims"):
        AffectedObject.objects.create(**common, change=change, kind="queue", name=name)

    def list_titles(kind: str, vhost: str, name: str) -> list[str]:
        problem = Problem(ProblemIdentity(broker.pk, kind, vhost, name, "example"), broker)
        return [event.title for event in list_related_changes(ADMIN, problem, start)]

    assert list_titles("queue", "shop", "orders") == ["Last consumer left orders", "Deploy: v2"]
    assert list_titles("node", "", "a") == ["Disk alarm", "a restarted"]
    resolved_alarm = Problem(ProblemIdentity(broker.pk, "node", "", "a", "disk"), broker)
    before_alarm = list_related_changes(ADMIN, resolved_alarm, start - 15 * MINUTE)
    assert {event.title for event in before_alarm} == {"a restarted", "b restarted"}
    assert list_titles("vhost", "shop", "shop") == []
    [permission] = list_titles("user", "shop", "billing")
    assert "billing" in permission
    for vhost, count in (("shop", 2), ("remote", 0)):
        shovel = build_finding("link_down", "Shovel down", kind="shovel", vhost=vhost, queues=(("shop", "orders"),))
        problem = Problem(shovel.get_identity(broker.pk), broker, finding=shovel)
        assert len(list_related_changes(ADMIN, problem, start)) == count


def test_a_limit_is_linked_to_its_own_change_and_to_deploys() -> None:
    broker = make_broker("main")
    start = now_ms()
    for action, name in (("vhost.set", "shop"), ("queue.declare", "orders")):
        make_observed_change(broker, action, name, start - 1000)
    Annotation.objects.create(at_ms=start - MINUTE, kind="deploy", text="v2", queues="ord*", broker=broker)
    for vhost in ("shop", "other"):
        AccessChange.objects.create(
            broker=broker,
            kind="vhost_limits",
            vhost=vhost,
            after={"max-queues": 5},
            since_ms=start - 9,
            at_ms=start - 5,
        )
    finding = build_finding(
        "queue_limit", "Full", kind="vhost", vhost="shop", name="shop", queues=(("shop", "orders"),)
    )
    problem = Problem(finding.get_identity(broker.pk), broker, finding=finding)
    limit, deploy = list_related_changes(ADMIN, problem, start)
    assert "max-queues" in limit.detail
    assert deploy.title == "Deploy: v2"
    of_vhost = read_timeline(ADMIN, TimelineTarget(broker.pk, "shop"), limit=20).events
    assert [event.position for event in select_linked_changes(problem, of_vhost)] == [limit.position]


def test_warrens_own_policy_is_not_blamed_for_a_shorter_ttl() -> None:
    broker = make_broker("main")
    copy = Policy(vhost="shop", name="no-delivery-limit-dead", pattern="^dead$", priority=90)
    vhost = SnapshotObject("", "shop", {}, VhostDetail(policies=(copy,)))
    append_snapshot(broker, {Kind.VHOST: [vhost], Kind.QUEUE: [snapshot_queue("shop", "dead")]}, at_ms=now_ms())
    for name in (copy.name, "ttl"):
        make_observed_change(broker, "policy.set", name, now_ms(), after={"pattern": "^dead$", "definition": {}})
    problem = Problem(ProblemIdentity(broker.pk, "queue", "shop", "dead", "shorter_retention"), broker)
    assert [event.summary for event in list_related_changes(ADMIN, problem, now_ms() + 1000)] == ["ttl"]
