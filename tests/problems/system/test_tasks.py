"""Failing tasks become system problems, and only some of them stop the heartbeat."""

from functools import partial
from typing import Any

import pytest

from brokers.alerts.models import Channel, Notification, Rule
from brokers.core.clock import now_ms
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, select_system_problems
from brokers.notifications.channels import services
from brokers.problems.tracking import Tracker
from dashboard import schedule
from dashboard.problems.system import self_check
from dashboard.problems.system.heartbeat import beat
from tests.alerts.receivers import http_receiver, status
from tests.alerts.rows import make_rule
from tests.problems.system.support import Installation, crash, list_payloads, list_received, list_titles, record_run
from tests.support.builders import make_broker

pytestmark = [pytest.mark.gate, pytest.mark.planted_fault]


@pytest.mark.parametrize("brokers", [0, 50])
def test_side_task_notifies_once_and_resolves(warren: Installation, brokers: int) -> None:
    ops = warren.add_channel("ops", fallback=True)
    ids = [make_broker().pk for _ in range(brokers)]
    assert warren.run(1, partial(record_run, "Job cleanup", *ids))
    assert not list_titles()
    assert warren.run(2, partial(record_run, "Job cleanup", *ids))
    assert list_titles() == ["Job cleanup is failing"]
    warren.run(3, partial(record_run, "Job cleanup", *ids, function=list))
    firing, resolved = list_payloads(ops)
    assert firing["title"] == "Warning: Job cleanup is failing (Warren)"
    assert resolved["status"] == "resolved"
    assert resolved["objects"][0]["alert"] == firing["objects"][0]["alert"]
    assert not list_titles()


def test_broken_tracker_is_reported_without_it(warren: Installation, monkeypatch) -> None:
    ops = warren.add_channel("ops", fallback=True)
    with monkeypatch.context() as patch:
        patch.setattr(Tracker, "update", crash)
        assert not warren.run(6)
    assert warren.run(4)
    titles = [f"{prefix}: System problem tracking is failing (Warren)" for prefix in ("Critical", "Resolved")]
    assert list_received(ops) == titles


def test_bad_row_stops_no_other_problem(warren: Installation) -> None:
    ops = warren.add_channel("ops", fallback=True)
    warren.run(3, partial(record_run, "Job cleanup"))
    Occurrence.objects.update(severity="damaged", title="")
    Notification.objects.update(message={})
    warren.run(3, lambda: [record_run(name) for name in ("Job cleanup", "Alert cleanup")])
    assert "Warning: Alert cleanup is failing (Warren)" in list_received(ops)


def test_failing_notify_task_notifies_and_stops_the_heartbeat(warren: Installation, settings: Any) -> None:
    settings.WARREN_REMIND_HOURS = 0.1
    ops = warren.add_channel("ops", least="critical")
    fail = partial(record_run, schedule.NOTIFY.label)
    assert not warren.run(3, fail)
    assert list_received(ops) == ["Critical: Notification creation is failing (Warren)"]
    warren.run(1, fail, minutes=7)
    assert len(ops.requests) == 2
    Occurrence.objects.update(acknowledged_ms=now_ms(), acknowledged_severity="critical")
    assert not warren.run(1, fail, minutes=7)
    assert len(ops.requests) == 2


def test_failure_on_one_broker_stops_the_heartbeat_until_it_is_delivered(warren: Installation) -> None:
    ids = [make_broker().pk for _ in range(2)]
    fail = partial(record_run, "Alert evaluation", ids[0])
    assert not warren.run(2, fail)
    warren.add_channel("ops")
    assert warren.run(1, fail)
    assert not warren.run(2, partial(record_run, "Alert evaluation", *ids))


def test_failing_self_check_is_reported_or_stops_the_heartbeat(warren: Installation, monkeypatch: Any) -> None:
    ops = warren.add_channel("ops")
    monkeypatch.setattr(self_check, "check_system", crash)
    warren.run(3)
    assert list_received(ops) == ["Warning: Self-check is failing (Warren)"]
    monkeypatch.setattr(self_check, "notify_about_problem", crash)
    assert not warren.run(1)


@pytest.mark.parametrize("kind", [kind for kind in self_check.DETECTORS if kind != SystemKind.TASK])
def test_failing_detector_is_a_problem(warren: Installation, monkeypatch: Any, kind: SystemKind) -> None:
    monkeypatch.setitem(self_check.DETECTORS, kind, crash)
    assert warren.run(3)
    assert list_titles() == [f"{kind.label} self-check is failing"]


def test_failing_detector_keeps_its_problem_open(warren: Installation, monkeypatch: Any) -> None:
    make_broker()
    warren.is_polling = False
    assert not warren.run(3)
    monkeypatch.setitem(self_check.DETECTORS, SystemKind.STALL, crash)
    warren.run(3)
    assert list_titles() == ["Polling has stopped", "Stall self-check is failing"]


def test_start_after_a_week_off_is_no_problem(warren: Installation) -> None:
    make_broker()
    warren.run(1)
    warren.is_polling = False
    warren.run(1, minutes=7 * 24 * 60)
    warren.is_polling = True
    assert warren.run(1)
    assert not select_system_problems().exists()


def test_stalled_delivery_stops_the_heartbeat(warren: Installation) -> None:
    warren.add_channel("ops")
    warren.is_delivering = False
    assert not warren.run(5, partial(record_run, "Job cleanup"), minutes=3)
    assert "Delivery has stopped" in list_titles()


def test_rejected_heartbeat_is_a_problem(warren: Installation) -> None:
    ops = warren.add_channel("ops")
    warren.monitor.answer = status(404)
    warren.run(3)
    [payload] = list_payloads(ops)
    assert "returned 404" in payload["text"]
    assert "hush" not in payload["text"]


def test_alertmanager_gets_repeats_until_the_resolution(warren: Installation) -> None:
    with http_receiver() as receiver:
        services.create_channel("am", "alertmanager", {"url": f"http://127.0.0.1:{receiver.port}"})
        warren.run(3, partial(record_run, "Job cleanup"))
        assert len(receiver.requests) == 2
        warren.run(4, partial(record_run, "Job cleanup", function=list))
    alerts = [payload[0] for payload in list_payloads(receiver)]
    assert all(alert["labels"] == alerts[0]["labels"] for alert in alerts)
    assert alerts[-1]["annotations"]["summary"].startswith("Resolved")


def test_failing_rules_are_one_problem(warren: Installation) -> None:
    ops = warren.add_channel("ops")
    broker = make_broker()
    rules = [make_rule(name) for name in ("Depth", "Lag", "Memory")]
    assert warren.run(2, lambda: [record_run(f"Alert rule {rule.pk}", broker.pk) for rule in rules[:2]])
    [payload] = list_payloads(ops)
    assert "Rules: Depth, Lag." in payload["text"]
    Rule.objects.filter(name="Memory").delete()
    assert not warren.run(1)


@pytest.mark.parametrize(
    ("name", "title", "has_heartbeat"),
    [
        (schedule.TRACK.label, "Problem tracking has stopped", False),
        ("Job cleanup", "Background work has stopped", True),
    ],
)
def test_task_that_stops_running_is_a_problem(warren: Installation, name: str, title: str, has_heartbeat: bool) -> None:
    record_run(name, function=list)
    assert warren.run(2, minutes=200) == has_heartbeat
    assert list_titles() == [title]


def test_self_check_that_stops_running_stops_the_heartbeat(warren: Installation) -> None:
    warren.run(1)
    warren.clock.advance(11 * 60)
    assert not beat()


def test_crashing_delivery_stops_the_heartbeat_only_without_another_channel(warren: Installation) -> None:
    ops = warren.add_channel("ops", fallback=True)
    warren.add_channel("pager")
    assert warren.run(2, partial(record_run, f"Delivery to channel {Channel.objects.get(name='pager').pk}"))
    assert "Channel: pager." in list_payloads(ops)[0]["text"]
    Channel.objects.filter(name="ops").update(enabled=False)
    warren.is_delivering = False
    assert not warren.run(1)


def test_heartbeat_allows_time_to_report_a_failure_on_one_broker(warren: Installation) -> None:
    warren.add_channel("ops")
    warren.is_delivering = False
    make_broker()
    fail = partial(record_run, "Alert evaluation", make_broker().pk)
    assert [warren.run(1, fail) for _ in range(4)] == [True, True, True, False]
