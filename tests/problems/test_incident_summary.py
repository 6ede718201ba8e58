"""What a problem says about its size, its cause and its next step."""

import pytest

from brokers.core.clock import now_ms
from brokers.detection.advice.consumers import fit_advice_to_evidence
from brokers.findings.models import Occurrence
from brokers.problems.problem import Problem
from brokers.problems.tracking import track_problems
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import Role
from dashboard.timeline.queries import list_related_changes
from tests.problems.notifications.scene import build_finding
from tests.problems.support import list_problem_rows, store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.warren.detectors import build_context, store_findings
from tests.support.warren.pages import Page, signed_in
from tests.timeline.test_reading import ADMIN, make_audit_entry

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


def test_resolved_failure_keeps_its_total():
    broker = store_poll(snapshot_queue("/", "pay.a", ready=0, detail=QueueDetail("quorum")))
    for messages in (40, 1234):
        store_findings(broker, "failing", build_finding("failing", "Failing", messages=messages))
        track_problems(now_ms())
    [row] = list_problem_rows()
    store_findings(broker, "failing")
    Occurrence.objects.update(ended_ms=now_ms())
    text = Page.open(signed_in(make_user(None, Role.ADMINISTRATOR)), row.url).text
    assert "Resolved at" in text
    assert "About 1,200 messages failed." in text


@pytest.mark.parametrize(("code", "changes"), [("failing", 0), ("falling_behind", 1)])
def test_successful_replay_can_explain_a_backlog_but_not_failures(code, changes):
    broker = store_poll(snapshot_queue("/", "pay.a", ready=0))
    make_audit_entry(broker, "letters.replay", "pay.a", vhost="/")
    problem = Problem(build_finding(code, "").get_identity(broker.pk), broker)
    assert len(list_related_changes(ADMIN, problem, now_ms() + 1000)) == changes


def test_mqtt_session_gets_no_advice_to_add_consumers():
    name = "mqtt-subscription-7qos1"
    broker = store_poll(snapshot_queue("/", name, ready=500, unacked=10))
    slot = broker.objects_seen.get(name=name).slot
    findings = [build_finding("falling_behind", "", name, slot=slot)]
    [finding] = fit_advice_to_evidence(build_context(broker), findings, {slot: None}, {slot: None})
    assert finding.title == "MQTT client stalled or slow"
