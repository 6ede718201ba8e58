"""A failure is reported once, on the queue where the work fails, with the same state everywhere."""

import re
from collections import Counter

import pytest

from brokers.alerts.backtest import run_backtest
from brokers.alerts.models import Notification
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.rules.document import RuleDocument, document_to_rule
from brokers.core.by_broker import clear_broker_caches
from brokers.core.clock import now_ms
from brokers.core.text.queue_links import build_queue_url
from brokers.detection.analysis.queue_checks import QueueChecks
from brokers.detection.analysis.queue_groups import QueueGroup
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.detection.expectations.storage import replace_expectation
from brokers.findings.current import get_current_findings
from brokers.findings.silences.models import Silence
from brokers.messages.reading.queue_lock import lock_queue
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.derived_columns import PollInputs, add_derived_columns
from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.series.codec import Snapshot, Table, decode_snapshot
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.store import save_snapshot
from brokers.registry.details import VhostDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.slots import ObjectIndex, ObjectName, save_object_details_and_deletions
from brokers.status.steps import Step
from dashboard.accounts.models import Role
from dashboard.alerts.queries.thresholds import build_metric_choices
from dashboard.integrations.prometheus.broker_metrics import find_indices_of_unhealthiest_queues
from tests.alerts.rows import make_webhook
from tests.brokers.findings.test_failure_states import fail, fail_on_poison
from tests.brokers.findings.worked_queue import Message, Workload, iter_polls
from tests.problems.support import list_problem_rows
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.slow]


def poll(load: Workload, seconds: int = 360, after_each=lambda _broker, _at_ms: None) -> Broker:
    """Store the workload's polls up to now. A new process takes over for the last two."""
    broker, details = make_broker("shop"), load.define_queues()
    queues = [snapshot_queue("v", name, detail=detail) for name, detail in details.items()]
    objects = {Kind.VHOST: [SnapshotObject("", "v", {}, VhostDetail())], Kind.QUEUE: queues}
    stored = append_snapshot(broker, objects, cadence_ms=600_000)
    tables, start_ms, last = decode_snapshot(stored.payload).tables, now_ms() - seconds * 1000, None
    stored.delete()
    directory = ObjectIndex(broker.pk)
    directory.refresh()
    slots = [directory.by_name[Kind.QUEUE][ObjectName("v", name)] for name in details]
    order = sorted(range(len(slots)), key=slots.__getitem__)
    for second, columns in iter_polls(load, seconds):
        if second == seconds - 10:
            clear_broker_caches()
        table = Table(tables[Kind.QUEUE].slots, {name: values[order] for name, values in columns.items()})
        snapshot = Snapshot(start_ms + second * 1000, {**tables, Kind.QUEUE: table})
        last = add_derived_columns(broker.pk, snapshot, directory, PollInputs(last=last))
        save_snapshot(broker.pk, last, 10_000)
        after_each(broker, last.at_ms)
    detect_problems(broker)
    return broker


def retry_then_move(message: Message) -> str:
    """Fail on half of the messages, as Rebus does."""
    return "ack" if message.luck > 0.5 else "requeue" if message.attempts < 4 else "move"


def list_warnings() -> list[str]:
    rows = [row for row in list_problem_rows() if row.severity != "notice"]
    return [re.sub("[\u2066-\u2069]", "", f"{r.severity} {r.problem.fault.name}: {r.title}. {r.detail}") for r in rows]


@pytest.mark.parametrize(
    ("load", "expected"),
    [
        (Workload(fail(0.4)), r"warning work: Failing\. .* rejected and dead-lettered to parked"),
        (Workload(fail(1)), r"critical work: Failing\. 100% of attempts"),
        (Workload(fail(0.4), target=""), r"critical work: Losing rejected messages\. .* no dead-letter exchange"),
        (Workload(fail(0.4, "move")), r"warning work: Failing\. .* moved to work_error"),
        (Workload(fail(1), target="work.retry"), r"critical work: Failing\. .* retried through work\.retry"),
        (Workload(fail_on_poison("crash"), prefetch=1), r"critical work: Redelivery loop\. .* none acked"),
        (Workload(speed=1, ttl_s=20), r"warning work: Messages expiring\. .* dead-lettered to parked"),
        (Workload(fail(0.4, "move"), error_queue="error"), r"warning error: Dead-letter queue growing"),
        (Workload(fail(0.4, "move"), error_queue="error.work"), r"warning work: Failing\. .* moved to error\.work"),
        (Workload(retry_then_move, error_queue="error"), r"warning work: Failing\. .* moved to error by"),
        (Workload(fail(1), burst_every_s=200, speed=999), r"warning parked: Dead-letter queue growing.* from work\."),
    ],
)
def test_fault_raises_exactly_one_warning(load: Workload, expected: str) -> None:
    poll(load)
    [warning] = list_warnings()
    assert re.match(expected, warning)


@pytest.mark.parametrize("load", [Workload(fail(0.02), rate=10), Workload(fail(1), fixed_s=300)])
def test_trickle_or_fixed_failure_is_a_notice_with_its_source(load: Workload) -> None:
    broker = poll(load, 500)
    slots = dict(BrokerObject.objects.filter(kind="queue").values_list("name", "slot"))
    assert list_warnings() == []
    assert analyze_snapshot(get_latest_snapshot(broker.pk)).dead_letter_sources == {slots["parked"]: (slots["work"],)}


@pytest.mark.parametrize(("step", "is_reported"), [(Step.FILLING, True), (Step.CONSUMERS, False)])
def test_growth_needs_no_warning_if_its_starved_source_has_one(monkeypatch, step: Step, is_reported: bool) -> None:
    broker = poll(Workload(fail(1), burst_every_s=200, speed=999))
    slots = dict(BrokerObject.objects.filter(kind="queue").values_list("name", "slot"))
    group = QueueGroup(frozenset({slots["work"]}), ConsumerState.STARVED, 100)
    monkeypatch.setattr(QueueChecks, "group_unhealthy_queues", lambda *_: {step: [group]})
    clear_broker_caches()
    assert (slots["parked"] in analyze_snapshot(get_latest_snapshot(broker.pk)).dead_letter_notices) == is_reported


def test_trickle_stays_a_notice_when_its_sources_lose_their_route(clock) -> None:
    start_ms, titles = now_ms() - 480_000, set()

    def remove_routes_and_detect(broker: Broker, at_ms: int) -> None:
        clock.freeze(at_ms)
        if at_ms > start_ms + 420_000:
            sources = BrokerObject.objects.filter(name__in=["work", "bystander"]).values_list("slot", flat=True)
            save_object_details_and_deletions(broker, "queue", dict.fromkeys(sources, b'{"type":"classic"}'), {})
        if start_ms + 360_000 < at_ms < start_ms + 465_000:
            detect_problems(broker)
            titles.update((one.title, one.severity) for one in get_current_findings(broker.pk).findings)

    poll(Workload(fail(0.02), rate=10, fixed_s=420), 480, remove_routes_and_detect)
    assert {severity for title, severity in titles if title == "Dead-letter queue growing"} == {"notice"}


def test_growth_that_turns_into_failing_is_no_recovery_and_has_a_total(clock) -> None:
    """A burst of failures is only growth. The steady failures that follow are reported on their source."""
    load = Workload(rate=1)
    share = fail(0.65)

    def handle(message: Message) -> str:
        return share(message) if message.entered_s >= 600 or message.entered_s == 300 else "ack"

    def notify(broker: Broker, at_ms: int) -> None:
        clock.freeze(at_ms)
        load.burst_every_s = 300 if not any(second >= 300 for second, _ in load.log) else 1
        detect_problems(broker)
        queue_notifications(at_ms)

    make_webhook(fallback=True)
    load.handle, load.speed = handle, 999
    broker = poll(load, 1200, notify)
    titles = [one.message["title"].partition(" (")[0] for one in Notification.objects.order_by("pk")]
    assert titles == ["Warning: Dead-letter queue growing", "Warning: Failing"]
    total = max(one.messages or 0 for one in get_current_findings(broker.pk).findings)
    assert total == pytest.approx(sum(outcome == "reject" for _, outcome in load.log), rel=0.1)


def test_api_page_and_metrics_agree_with_the_handler() -> None:
    load = Workload(fail(0.4))
    broker, client = poll(load), signed_in(make_user(None, Role.VIEWER))
    truth = Counter(outcome for second, outcome in load.log if 230 < second <= 350)
    body = client.get(f"/api/v1/brokers/{broker.pk}/queues/v/work").json()
    assert (body["outcomes"]["acked"], body["outcomes"]["rejected"]) == (truth["ack"], truth["reject"])
    assert body["figures"]["failure_ratio"] == pytest.approx(truth["reject"] / truth.total(), abs=0.001)
    assert [
        item["name"] for item in client.get(f"/api/v1/brokers/{broker.pk}/queues?state=failing").json()["items"]
    ] == ["work"]
    assert client.get(f"/api/v1/brokers/{broker.pk}/queues/v/parked").json()["outcomes"]["other"] is None
    page = client.get(f"/brokers/{broker.pk}/queue/rest?vhost=v&name=work").context["page"]
    assert (page.status.badges[0].word, page.cells["page.outcomes.rejected"].text) == ("Failing", str(truth["reject"]))
    assert [name for name in page.outcome_labels if not page.cells[f"page.outcomes.{name}"].hidden] == [
        "acked",
        "rejected",
    ]
    snapshot = get_latest_snapshot(broker.pk)
    assert snapshot.table(Kind.QUEUE).find_row(page.queue.slot) in find_indices_of_unhealthiest_queues(snapshot, 1)


def test_loop_replaces_stalled_and_makes_lag_a_lower_bound() -> None:
    broker = poll(Workload(fail_on_poison("requeue"), prefetch=1))
    page = signed_in(make_user(None, Role.OPERATOR)).get(build_queue_url(broker.pk, "v", "work")).context["page"]
    assert [(line.title, line.handle) for line in page.status.lines] == [("Redelivery loop", "")]
    assert page.queue.get_metric("lag_source") == LagSource.AT_LEAST


def test_severity_stays_critical_while_most_work_still_fails() -> None:
    poll(Workload(lambda message: "reject" if message.entered_s < 340 or message.luck < 0.8 else "ack"), 480)
    [warning] = list_warnings()
    assert re.match(r"critical work: Failing\. [78]\d", warning)


def test_expiry_can_be_marked_as_intended() -> None:
    broker = poll(Workload(speed=1, ttl_s=20, target=""))
    assert list_warnings()[0].startswith("critical work: Losing expired messages")
    target = {"kind": "queue", "vhost": "v", "name": "work", "fault": "expiring"}
    replace_expectation(
        Silence(
            broker=broker, origin="user", severity="critical", recurring=True, until="worse", created_ms=0, **target
        )
    )
    detect_problems(broker)
    assert [warning for warning in list_warnings() if "expir" in warning] == []


def test_reading_a_queue_is_recorded_after_its_lock_is_gone() -> None:
    with lock_queue(poll(Workload(), 10), "v", "work"):
        pass
    assert [queue.name for queue in BrokerObject.objects.exclude(last_read_ms=None)] == ["work"]


def test_rule_on_failure_ratio_is_offered_and_fires_in_a_backtest() -> None:
    assert "queue.failure_ratio" in [name for _, options in build_metric_choices(Kind.QUEUE, "") for name, _ in options]
    broker = poll(Workload(fail(0.4)))
    rule = document_to_rule(
        RuleDocument.model_validate({"name": "Failures", "measure": "failure_ratio", "above": "20%"})
    )
    rule.changed_ms = now_ms()
    rule.save()
    directory = ObjectIndex(broker.pk)
    directory.refresh()
    [alert] = run_backtest(compile_rule(rule), broker, directory, now_ms() - 900_000, now_ms())
    assert directory.by_slot[Kind.QUEUE][alert.slot].name == "work"
