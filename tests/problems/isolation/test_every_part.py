"""Every detector and optional text raises and hangs, one at a time. The webhook receiver is the oracle."""

from dataclasses import replace

import pytest

from brokers.alerts.evaluation.evaluate import PREFETCH_PART, RULE_PART
from brokers.core.severity import Severity
from brokers.detection.detector import Result, Schedule
from brokers.detection.expectations.review import EXPECTATIONS_PART
from brokers.detection.registry import get_detectors, list_detectors
from brokers.findings.endings import ENDINGS_PART
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.notifications.compose import ROUTING_PART
from brokers.notifications.delivery import FORMATTING_PART
from brokers.notifications.message import DETAILS_UNAVAILABLE
from brokers.notifications.routing.audience import TEAMS_PART
from brokers.notifications.routing.firing import SUPPRESSION_PART
from brokers.notifications.routing.resolutions import RESOLUTION_PART
from brokers.notifications.schedule import TRACK
from brokers.problems.broker_problems import ESSENTIAL_PARTS, ListPart
from brokers.problems.optional_text import OptionalText
from brokers.problems.tracking import ACKNOWLEDGMENTS_PART, HISTORY_PART
from brokers.status.broker_facts import STATE_PART
from brokers.status.steps import Step
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.schedule import TASKS
from tests.alerts.rows import make_rule
from tests.support.builders import EVERYTHING
from tests.support.warren.detectors import store_findings

pytestmark = [
    pytest.mark.slow,
    pytest.mark.planted_fault,
    pytest.mark.parametrize("fault", ["raises", pytest.param("hangs", marks=pytest.mark.soak)]),
]

# These run once for all brokers.
SHARED = {ListPart.DUPLICATES}
# The broker's own alerts pass through these, and wait for the repair.
CARRY_ALERTS = {ListPart.ALERTS, ListPart.MERGE, ROUTING_PART}
# Without these, pages can't list the detected problems.
CARRY_FINDINGS = {STATE_PART, ListPart.FINDINGS, ListPart.MERGE}
# Pages name these if they fail.
CHECKS = sorted({*(one.label for one in list_detectors(Schedule.POLL)), *Step, *ListPart, *ESSENTIAL_PARTS})
BACKGROUND = [*list_detectors(Schedule.ROUTINE), *list_detectors(Schedule.URGENT)]


def list_alerted_brokers(payloads, status="firing", rule="Backlog"):
    return sorted(one["broker"] for one in payloads if (one["rule"], one["status"]) == (rule, status))


def list_problems(scene):
    return list_open_problems(EVERYTHING, None, None, scene.clock.now_ms)


@pytest.mark.parametrize(
    "name",
    [
        *CHECKS,
        EXPECTATIONS_PART,
        ACKNOWLEDGMENTS_PART,
        PREFETCH_PART,
        HISTORY_PART,
        TEAMS_PART,
        ROUTING_PART,
    ],
)
def test_failing_detector_costs_only_its_own_part(scene, name, fault):
    make_rule("Loss", measure="losing_messages", above=0, notify=["on-call"])
    make_rule("Split", kind="broker", measure="partitioned", above=0, notify=["on-call"])
    assert {"Node down", "No consumers", "Full and losing messages", "Loss", "Split"} <= {
        one["rule"] for one in scene.run(3)
    }
    open_keys = scene.list_open_keys()

    scene.plant(name, fault, broker_id=0 if name in SHARED else None)
    scene.backlog = {scene.shop: 5000, scene.other: 5000}
    during = scene.run(3)
    assert list_alerted_brokers(during) == (["warehouse"] if name in CARRY_ALERTS else ["shop", "warehouse"])
    assert [one["title"] for one in during if one["status"] == "resolved"] == []
    assert scene.list_failing_parts() == [name]
    assert not Occurrence.objects.filter(key__in=open_keys, missing_ms__gt=scene.clock.now_ms - 390_000).exists()
    problems = list_problems(scene)
    if name not in CARRY_FINDINGS:
        assert open_keys <= {problem.fault.key for problem in problems.all}
    if name in CHECKS:
        assert name in problems.failed_checks[scene.shop.pk]

    scene.repair()
    assert [one["rule"] for one in scene.run(2)] == (["Backlog"] if name in CARRY_ALERTS else [])
    assert list_problems(scene).failed_checks == {}


def test_failing_rule_keeps_its_alerts_and_spares_the_others(scene, fault):
    make_rule("Huge backlog", measure="ready", above=9000, severity="critical", notify=["on-call"])
    scene.backlog[scene.shop] = 5000
    assert list_alerted_brokers(scene.run(2)) == ["shop"]

    name = f"{RULE_PART} {scene.rule.pk}"
    scene.plant(name, fault)
    scene.backlog = {scene.shop: 10_000, scene.other: 5000}
    during = scene.run(3)
    assert list_alerted_brokers(during) == ["warehouse"]
    assert list_alerted_brokers(during, rule="Huge backlog") == ["shop"]
    assert list_alerted_brokers(during, "resolved") == []
    assert scene.list_failing_parts() == ["Alert rule evaluation"]
    assert list_problems(scene).failed_checks == {scene.shop.pk: ["Alert evaluation"]}

    scene.repair()
    assert scene.run(2) == []
    scene.backlog[scene.shop] = 0
    assert list_alerted_brokers(scene.run(2), "resolved") == ["shop"]


@pytest.mark.parametrize("check", BACKGROUND, ids=lambda detector: detector.name)
def test_failing_background_check_keeps_its_problems(scene, monkeypatch, check, fault):
    found = Finding(code="example", kind="queue", vhost="/", name="mail", severity=Severity.WARNING, title="Found")
    for broker in (scene.shop, scene.other):
        store_findings(broker, check.name, found)
    for detector in BACKGROUND:
        monkeypatch.setitem(get_detectors(), detector.name, replace(detector, detect=lambda _: Result()))
    check_tasks = [task for task in TASKS if task.name.startswith("brokers.tasks.check")]

    scene.plant(check.label, fault)
    scene.backlog = {scene.shop: 5000, scene.other: 5000}
    assert list_alerted_brokers(scene.run(2, *check_tasks)) == ["shop", "warehouse"]
    scene.clock.advance(900)  # the longest time limit
    scene.run(2, *check_tasks)
    assert scene.list_failing_parts() == [check.label]
    problems = list_problems(scene)
    assert [problem.broker.name for problem in problems.all if problem.title == "Found"] == ["shop"]
    assert problems.failed_checks == {scene.shop.pk: [check.label]}


@pytest.mark.parametrize("name", [*OptionalText, FORMATTING_PART, SUPPRESSION_PART])
def test_messages_go_out_without_a_failing_text(scene, settings, name, fault):
    settings.WARREN_REMIND_HOURS = 0.01
    is_formatting = name == FORMATTING_PART
    part = name.format(scene.channel.pk)
    scene.plant(part, fault, broker_id=0 if is_formatting else None)
    scene.backlog = {scene.shop: 5000, scene.other: 5000}
    payloads = scene.run(6)
    scene.backlog = {scene.shop: 0, scene.other: 0}
    payloads += scene.run(2)
    scene.cluster.faults.pop("pay.b")
    payloads += scene.run(3)
    assert scene.list_failing_parts() == [part]

    for broker, rule in (("warehouse", "Backlog"), ("shop", "Backlog"), ("shop", "No consumers")):
        queue = "orders" if rule == "Backlog" else "pay.b"
        own = [one for one in payloads if (one["broker"], one["rule"]) == (broker, rule)]
        first, *reminders, last = (one for one in own if queue in one["text"])
        assert first["title"].startswith(("Critical: Backlog", "Warning: No consumers"))
        assert {one["title"].partition(":")[0] for one in reminders} == {"Still firing"}
        assert last["status"] == "resolved"
        # Receivers match a resolution with its alert by these fields.
        for field in ("alert", "problem", "kind", "vhost", "name"):
            assert first["objects"][0][field] == last["objects"][0][field]
        for payload, details in ((first, OptionalText.FIRING), (last, OptionalText.RESOLUTION)):
            is_plain = is_formatting or (broker == "shop" and name == details)
            assert (DETAILS_UNAVAILABLE in payload["text"]) == is_plain

    received = len(scene.receiver.requests)
    scene.repair()
    late = [request.json["key"] for request in scene.receiver.requests[received:] if request.json["broker"]]
    # A send that resumes after a hang can't be recalled, but repeats its idempotency key.
    assert late == ([payloads[0]["key"]] if is_formatting and fault == "hangs" else [])


def test_failing_check_for_purges_closes_an_alert_without_calling_it_resolved(scene, fault):
    scene.backlog[scene.shop] = 5000
    scene.run(2)
    scene.plant(ENDINGS_PART, fault)
    scene.backlog[scene.shop] = 0
    [ended] = [one for one in scene.run(4) if (one["rule"], one["status"]) == ("Backlog", "resolved")]
    assert ended["title"].startswith("Ended")
    assert "could not check whether it recovered" in ended["text"]


def test_failing_resolution_delays_only_its_broker(scene, fault):
    scene.backlog = {scene.shop: 5000, scene.other: 5000}
    scene.run(2)
    scene.plant(RESOLUTION_PART, fault)
    scene.backlog = {scene.shop: 0, scene.other: 0}
    assert list_alerted_brokers(scene.run(4), "resolved") == ["warehouse"]
    assert scene.list_failing_parts() == [RESOLUTION_PART]
    scene.repair()
    assert list_alerted_brokers(scene.run(1), "resolved") == ["shop"]


def test_detected_problems_notify_without_the_tracking_task(scene, fault):
    scene.plant(TRACK.label, fault, broker_id=0)
    assert "Node down" in [one["rule"] for one in scene.run(3)]
