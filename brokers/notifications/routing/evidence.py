"""Turns open problems into the evidence that channels are notified about.

A problem's evidence is each of its alerts, and what Warren detected without a rule.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from brokers.alerts.causes import get_topic
from brokers.alerts.models import AlertPhase, Hold, Rule
from brokers.core.severity import Severity
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG
from brokers.findings.finding import Finding
from brokers.findings.models import INCIDENT_SCOPES, AcknowledgmentScope
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import AlertReport, Incident, Problem
from brokers.problems.queue_incidents import is_loss
from brokers.status.broker_facts import BrokerFacts

# How long a detected problem must last before it notifies, so that a deploy or a restart stays quiet.
WARNING_DELAY_MS = 120_000
CRITICAL_DELAY_MS = 30_000


@dataclass(slots=True, eq=False)
class Evidence:
    """An alert, or a problem that Warren detected itself. `hold` is why it must not notify now, if any."""

    problem: Problem
    key: str
    title: str
    severity: str
    began_ms: int
    alert: AlertReport | None = None
    hold: str = ""

    @classmethod
    def from_alert(cls, problem: Problem, alert: AlertReport) -> Evidence:
        return cls(problem, problem.fault.key, alert.rule.name, alert.severity, alert.began_ms, alert)

    @property
    def id(self) -> int | str:
        """The same value as `Recipient.evidence_id`."""
        return self.alert.id if self.alert else self.key

    @property
    def rule(self) -> Rule | None:
        return self.alert.rule if self.alert else None

    @property
    def incident(self) -> Incident | None:
        """The outage or stopped application whose notification includes this. Alerts are grouped by rule instead."""
        incident = self.problem.incident
        return None if self.alert or self.is_event or incident is None or incident.queue else incident

    @property
    def source_queue(self) -> str:
        """The queue whose symptoms share a notification with this, if any."""
        incident = self.problem.incident
        return "" if self.is_event or (incident and not incident.queue) else self.problem.source_queue

    @property
    def finding(self) -> Finding | None:
        return None if self.alert else self.problem.finding

    @property
    def is_event(self) -> bool:
        return self.finding is not None and self.finding.is_event

    @property
    def is_loss(self) -> bool:
        return self.problem.fault.code == Code.LOSING_MESSAGES if self.alert else is_loss(self.problem)

    @property
    def topic(self) -> str:
        return get_topic(self.problem.fault, None if self.alert else self.problem.failed_health_check, self.rule)

    @property
    def level(self) -> int:
        """Each level of a detected problem is sent and resolved separately: slow, stopped, critical."""
        if self.alert or self.problem.failed_health_check is Code.FALLING_BEHIND:
            return 0
        return 2 if self.severity == Severity.CRITICAL else 1

    @property
    def delay_ms(self) -> int:
        if self.finding and self.finding.delay_ms is not None:
            return self.finding.delay_ms
        if self.alert or self.is_event:
            return 0
        return CRITICAL_DELAY_MS if self.severity == Severity.CRITICAL else WARNING_DELAY_MS

    @property
    def is_later_symptom(self) -> bool:
        """Whether this is held by an acknowledgment of its queue's incident from before it was reported."""
        stored = self.problem.stored
        if self.hold != Hold.ACKNOWLEDGED or not self.problem.source_queue or stored is None:
            return False
        fired_later = self.alert is not None and (stored.acknowledged_ms or 0) < (self.alert.fired_ms or 0)
        scope = stored.acknowledged_scope
        return scope in INCIDENT_SCOPES and (fired_later or scope == AcknowledgmentScope.INHERITED)

    @property
    def is_acknowledged(self) -> bool:
        return self.problem.is_acknowledged(self.severity, self.alert)

    @property
    def is_silenced(self) -> bool:
        return self.problem.find_silence(self.severity, self.rule) is not None

    def without_acknowledgment(self) -> Evidence:
        is_recovering = self.alert is not None and self.alert.state != AlertPhase.FIRING
        return replace(self, hold=Hold.RECOVERING if is_recovering else "")


def list_evidence(facts: BrokerFacts, problems: Iterable[Problem], now_ms: int) -> list[Evidence]:
    found = [evidence for problem in problems for evidence in iter_evidence(problem, now_ms)]
    for evidence in found:
        evidence.hold = _find_hold(facts, evidence)
    return found


def iter_evidence(problem: Problem, now_ms: int) -> Iterator[Evidence]:
    fault = problem.fault
    for alert in problem.alerts:
        # A pending alert matters only if it may turn out to be the cause of other alerts.
        if not alert.is_pending or get_topic(fault, None, alert.rule):
            yield Evidence.from_alert(problem, alert)
    if (detection := problem.detection) and not detection.is_follow_up:
        # A backlog may be weeks older than what Warren detected.
        since_ms = problem.detected_ms if fault.code == BACKLOG else problem.reported_since_ms
        if detection.is_event or detection.is_reopened or (fault.code == BACKLOG and not detection.onset_ms):
            since_ms = detection.since_ms or since_ms
        yield Evidence(problem, fault.key, detection.title, str(detection.severity), since_ms or now_ms)


def _find_hold(facts: BrokerFacts, evidence: Evidence) -> str:
    problem, alert = evidence.problem, evidence.alert
    if evidence.is_silenced:
        return Hold.SILENCED
    if problem.broker.paused:
        return Hold.NO_DATA
    if evidence.is_acknowledged:
        return Hold.ACKNOWLEDGED
    if alert:
        return "" if alert.state == AlertPhase.FIRING else Hold.PENDING if alert.is_pending else Hold.RECOVERING
    return "" if facts.has_fresh_data or problem.fault.kind == Kind.BROKER else Hold.NO_DATA
