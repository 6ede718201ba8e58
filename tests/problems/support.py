"""Brokers with problems, for tests."""

from typing import Any

from brokers.alerts.models import Alert, AlertPhase, Rule
from brokers.core.clock import now_ms
from brokers.core.severity import Severity
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import VhostDetail
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.rights import Rights
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.problems.queries.page import build_top_problem_rows
from dashboard.problems.queries.row import ProblemRow
from tests.support.builders import EVERYTHING, SnapshotObject, append_snapshot, make_broker, snapshot_queue
from tests.support.warren.detectors import check_new_polls, store_findings


def queue_without_consumers(vhost: str, name: str, ready: int = 5) -> SnapshotObject:
    return snapshot_queue(vhost, name, ready=ready, unacked=0, consumers=0)


def store_poll(*queues: SnapshotObject, broker: Broker | None = None) -> Broker:
    """Store a poll of the broker `shop`."""
    broker = broker or make_broker("shop")
    vhosts = [
        SnapshotObject("", name, {"ready": 0}, VhostDetail()) for name in sorted({queue.vhost for queue in queues})
    ]
    append_snapshot(broker, {Kind.VHOST: vhosts, Kind.QUEUE: queues}, cadence_ms=600_000)
    return broker


def fire_alert(rule: Rule, broker: Broker, vhost: str, name: str, **fields: Any) -> Alert:
    """Store a firing alert."""
    objects = BrokerObject.objects.filter(broker=broker, kind=rule.kind, vhost=vhost, name=name)
    defaults = {
        "slot": objects.values_list("slot", flat=True).first() or 0,
        "state": AlertPhase.FIRING,
        "began_ms": now_ms() - 60_000,
        "fired_ms": now_ms() - 1_000,
        "severity": rule.severity,
    }
    return Alert.objects.create(rule=rule, broker=broker, kind=rule.kind, vhost=vhost, object=name, **defaults | fields)


def store_advice(broker: Broker, vhost: str, name: str) -> None:
    """Store a warning from the advice check."""
    finding = Finding(
        code="advice.example",
        kind="queue",
        vhost=vhost,
        name=name,
        severity=Severity.WARNING,
        title="Queue is not replicated",
    )
    others = [one for one in get_current_findings(broker.pk).reported if one.detector == "advice"]
    store_findings(broker, "advice", *others, finding)


def list_problem_rows(rights: Rights = EVERYTHING, at_ms: int | None = None) -> tuple[ProblemRow, ...]:
    """Return the rows of the unfiltered list."""
    at_ms = at_ms or now_ms()
    check_new_polls(at_ms)
    return build_top_problem_rows(rights, list_open_problems(rights, None, None, at_ms), 100, at_ms)


def get_problem_statuses() -> dict[str, str]:
    """Return the status of every problem, by `title on name`."""
    problems = list_open_problems(EVERYTHING, None, None, now_ms()).all
    return {f"{problem.title} on {problem.fault.name}": problem.status.value for problem in problems}
