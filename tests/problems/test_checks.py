"""Advice and permission findings from a real broker, as problems."""

from dataclasses import replace
from typing import Any

import pytest

from brokers import tasks
from brokers.core.clock import now_ms
from brokers.core.severity import Severity
from brokers.detection.background import EVERY_MS, LONGEST_REST_MS, list_due_records, run_due_detector
from brokers.detection.detector import Result, Schedule
from brokers.detection.registry import get_detectors, list_detectors
from brokers.findings.current import get_current_findings
from brokers.findings.faults import get_problem_code_for_alert_rule
from brokers.findings.finding import Finding
from brokers.findings.models import DetectorRecord, Source
from brokers.rabbitmq.errors import ErrorKind, ResponseError
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import register
from tests.problems.support import get_problem_statuses, list_problem_rows, store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.clock import Clock
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.detectors import store_findings
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.gate
def test_findings_are_listed_until_fixed_or_accepted(any_broker: TestBroker, vhost: str) -> None:
    user = f"reports-{vhost}"
    any_broker.api("PUT", f"queues/{vhost}/mail", {"durable": True, "arguments": {"x-dead-letter-exchange": "gone"}})
    any_broker.api("PUT", f"users/{user}", {"password": "unused", "tags": ""})
    try:
        any_broker.api("PUT", f"permissions/{vhost}/{user}", {"configure": "", "write": "", "read": "mail*"})
        broker = store_poll(snapshot_queue(vhost, "mail", ready=0, consumers=1), broker=register(any_broker))
        tasks.check()
    finally:
        any_broker.api("DELETE", f"users/{user}")
    rows = {row.problem.source: row for row in list_problem_rows() if row.problem.fault.vhost == vhost}
    advice, finding = rows[Source.ADVICE], rows[Source.PERMISSIONS]
    assert (advice.title, advice.object, finding.object) == ("Broken dead-letter route", "mail", user)
    client = signed_in(make_user(None, Role.ADMINISTRATOR))
    assert advice.title in Page.open(client, f"/brokers/{broker.pk}/queue", vhost=vhost, name="mail").text
    assert "gone" in client.get(advice.fix_link[1]).text
    assert [label for label, _ in finding.links] == ["Edit…"]
    assert "/findings/accept?" in finding.silence_url

    any_broker.api("PUT", f"exchanges/{vhost}/gone", {"type": "fanout"})
    any_broker.api("PUT", f"queues/{vhost}/dead", {"durable": True})
    any_broker.api("POST", f"bindings/{vhost}/e/gone/q/dead", {})
    DetectorRecord.objects.update(due_ms=0)
    tasks.check()
    assert [row for row in list_problem_rows() if row.problem.fault.vhost == vhost] == []


def make_advice(vhost: str, name: str = "mail") -> Finding:
    return Finding(
        code="advice.abc", kind="queue", vhost=vhost, name=name, severity=Severity.NOTICE, title=f"Advice in {vhost}"
    )


def test_known_problems_stay_listed_if_rechecking_fails() -> None:
    store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))

    def run_advice_check(result: Result | None) -> list[str]:
        def detect(*_: Any) -> Result:
            if result is None:
                raise ResponseError(ErrorKind.NOT_RABBITMQ, "The broker returned invalid JSON.", "")
            return result

        detector = replace(get_detectors()["advice"], detect=detect)
        run_due_detector(detector, DetectorRecord.objects.get(detector="advice"), now_ms())
        return list(get_problem_statuses())

    assert len(run_advice_check(Result([make_advice("a"), make_advice("b")]))) == 2
    assert len(run_advice_check(None)) == 2
    text = Page.open(signed_in(make_user(None, Role.OPERATOR)), "/problems").text
    assert "The last topology check failed on “shop”. The broker returned invalid JSON." in text
    assert "The first permission check has not finished on “shop”." in text
    assert run_advice_check(Result(unread_vhosts={"b"})) == ["Advice in b on mail"]


def test_storage_limit_never_resolves_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("brokers.detection.runner.MOST_STORED", 1)
    broker = store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))
    store_findings(broker, "advice", make_advice("a", "old"))
    store_findings(broker, "advice", *(make_advice("a", name) for name in ("new", "omitted", "old")))
    assert [one.name for one in get_current_findings(broker.pk).findings] == ["new", "old"]
    assert DetectorRecord.objects.get(detector="advice").omitted == 1


def test_changing_a_policy_triggers_a_new_check() -> None:
    broker = store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))
    now = now_ms()
    DetectorRecord.objects.update(began_ms=now - 60_000, due_ms=now + EVERY_MS, took_ms=100)
    for action, due in (("problem.acknowledge", 0), ("policy.put", len(list_detectors(Schedule.ROUTINE)))):
        with act(get_command_line_actor(), action, needs=Role.OPERATOR, broker=broker, subject="mail"):
            assert list_due_records(Schedule.ROUTINE, now) == []
        assert len(list_due_records(Schedule.ROUTINE, now)) == due


def test_a_check_that_times_out_runs_again_within_the_limit(clock: Clock) -> None:
    store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))

    def time_out(*_: Any) -> Result:
        clock.advance(72)
        raise ResponseError(ErrorKind.TOO_SLOW, "The broker did not respond.", "")

    began = now_ms()
    routine = list_due_records(Schedule.ROUTINE, began)[0]
    urgent = list_due_records(Schedule.URGENT, began)[0]
    for record in (routine, urgent):
        run_due_detector(replace(get_detectors()[record.detector], detect=time_out), record, began)
    assert urgent in list_due_records(Schedule.URGENT, now_ms())
    assert routine not in list_due_records(Schedule.ROUTINE, began + EVERY_MS)
    assert routine in list_due_records(Schedule.ROUTINE, began + LONGEST_REST_MS)


def test_urgent_checks_run_while_other_checks_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))
    urgent = {detector.name for detector in list_detectors(Schedule.URGENT)}
    finished: list[set[str]] = []

    def hang(*_: Any) -> Result:
        tasks.check_urgent()
        finished.append(set(DetectorRecord.objects.exclude(checked_ms=None).values_list("detector", flat=True)))
        return Result()

    for name, detector in get_detectors().items():
        detect = (lambda _: Result()) if name in urgent - {"timeouts"} else hang
        monkeypatch.setitem(get_detectors(), name, replace(detector, detect=detect))
    tasks.check()
    assert urgent - finished[0] == {"timeouts"}


def test_a_late_check_is_shown() -> None:
    store_poll(snapshot_queue("a", "mail", ready=0, consumers=1))
    DetectorRecord.objects.update(checked_ms=now_ms())
    client = signed_in(make_user(None, Role.OPERATOR))
    assert "is late" not in Page.open(client, "/problems").text
    DetectorRecord.objects.filter(detector="timeouts").update(checked_ms=now_ms() - 180_000)
    assert "The consumer timeout check is late on “shop”. Its results are from" in Page.open(client, "/problems").text


def test_exchange_rules_keep_the_code_that_silences_store() -> None:
    assert get_problem_code_for_alert_rule("exchange", "drop_rate", "above") == "exchange.drop_rate.above"
