"""A problem: a finding and the alerts about the same fault, with their stored occurrence."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from django.db import models

from brokers.alerts.causes import is_message_loss
from brokers.alerts.models import AlertPhase, Rule
from brokers.core.severity import RANKS, Severity, is_as_severe
from brokers.detection.registry import get_source
from brokers.findings.codes import Code
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import Source
from brokers.findings.silences.models import Silence
from brokers.registry.models import Broker
from brokers.teams.models import Team
from brokers.teams.ownership import Owners, Ownership

_CODES = {code.value: code for code in Code}


class ProblemStatus(models.TextChoices):
    OPEN = "unacknowledged", "Unacknowledged"
    ACKNOWLEDGED = "acknowledged", "Acknowledged"
    # A rule's condition holds, but not yet for long enough to fire.
    PENDING = "pending", "Not firing yet"
    # The channels of the problem's alerts got their cause instead, or the broker has no current data.
    SUPPRESSED = "suppressed", "Silenced by its cause"
    SILENCED = "silenced", "Silenced"
    EXPECTED = "expected", "Silenced"
    RESOLVED = "resolved", "Resolved"


# A health check's text doesn't say which threshold an alert on these metrics has crossed.
THRESHOLD_METRICS = frozenset({"ready", "total", "growth", "time_lag", "drain_time", "failure_ratio"})
MEASURED = frozenset({Source.HEALTH, Source.ALERT})
_SILENCED = frozenset({ProblemStatus.SILENCED, ProblemStatus.EXPECTED, ProblemStatus.SUPPRESSED})
ACTIVE = frozenset({ProblemStatus.OPEN, ProblemStatus.ACKNOWLEDGED})


class AlertReport(NamedTuple):
    """An open alert. If all of its channels were notified about its cause instead, `cause` is that cause's title."""

    id: int
    rule: Rule
    slot: int
    state: str
    severity: str
    began_ms: int
    fired_ms: int | None
    occurrence_id: int | None
    cause: str
    # As in `Alert`.
    missing: str = ""
    # The latest sum or average, if the rule has one.
    aggregate: float | None = None

    @property
    def is_pending(self) -> bool:
        return self.state == AlertPhase.PENDING


class StoredProblem(NamedTuple):
    """A problem's database record, limited to the columns that the problem list needs."""

    id: int
    source: str
    severity: str
    title: str
    needs_action: bool
    is_event: bool
    started_ms: int
    started_before: bool
    since_ms: int
    symptom: str
    detected_ms: int | None
    missing_ms: int | None
    ended_ms: int | None
    acknowledged_ms: int | None
    acknowledged_severity: str
    acknowledged_scope: str
    # Loaded only for resolved problems. An open problem has them in its finding.
    queues: Sequence[Sequence[str]] = ()

    @property
    def is_measured(self) -> bool:
        """Whether the problem follows the metrics. It can then flicker, and is unknown without current data."""
        return self.source in MEASURED and not self.is_event


class Incident(NamedTuple):
    """The evident cause of several problems. `cause` is set if the cause is a problem too, such as a down node."""

    key: str
    title: str
    cause: ProblemIdentity | None = None
    # For the incident of one failing queue: that queue, and the problem that gives the incident its title.
    queue: str = ""
    lead: ProblemIdentity | None = None


@dataclass(slots=True)
class Problem:
    """A fault that several health checks and alerts may report. The most severe one sets the severity and title."""

    fault: ProblemIdentity
    broker: Broker
    finding: Finding | None = None
    alerts: list[AlertReport] = field(default_factory=list)
    # The firing alerts that are neither silenced nor suppressed.
    notifying: Sequence[AlertReport] = ()
    stored: StoredProblem | None = None
    severity: Severity = Severity.NOTICE
    title: str = ""
    source: str = Source.HEALTH
    alert: AlertReport | None = None
    status: ProblemStatus = ProblemStatus.OPEN
    # The silences that match the fault. `silence` is the one that silences the whole problem.
    silences: Sequence[Silence] = ()
    silence: Silence | None = None
    since_ms: int | None = None
    # The problem began at `since_ms` or earlier.
    since_before: bool = False
    team: Team | None = None
    incident: Incident | None = None
    # The queue in the same vhost that this problem is a symptom of, which may be its own object.
    source_queue: str = ""
    # The problem's detector is failing or late, so `finding` may be outdated.
    is_unchecked: bool = False

    @property
    def detection(self) -> Finding | None:
        """The finding, if it needs action and therefore notifies."""
        finding = self.finding
        if finding is None or RANKS[finding.severity] > RANKS[Severity.WARNING] or self.is_recommendation:
            return None
        return None if self.is_unchecked or finding.code == Code.ADDED_TWICE else finding

    @property
    def is_named_by_finding(self) -> bool:
        """Whether pages show the detected title instead of a rule's name. A threshold is only a symptom."""
        if self.alert is None or self.detection is None:
            return False
        return self.alert.rule.measure in THRESHOLD_METRICS and self.detection.severity == self.alert.severity

    @property
    def title_since_ms(self) -> int | None:
        """When the symptom that pages show as the title began."""
        return self.alert.began_ms if self.alert and not self.is_named_by_finding else self.symptom_ms

    @property
    def belongs_in_history(self) -> bool:
        """An alert that was acknowledged but never fired doesn't."""
        return not self.is_recommendation and not (self.alert and self.alert.is_pending)

    @property
    def lacks_data(self) -> bool:
        """Whether the problem was open when Warren last had data from its broker."""
        return self.finding is None and self.alert is None and self.status is ProblemStatus.SUPPRESSED

    @property
    def is_silenced(self) -> bool:
        """Whether pages call the problem silenced. The API tells the reasons apart."""
        return self.status in _SILENCED and not self.lacks_data

    @property
    def may_lose_messages(self) -> bool:
        # A problem's alerts share a fault, so one rule stands for all of them.
        rule = self.alerts[0].rule if self.alerts else None
        return bool(self.finding and self.finding.is_loss) or is_message_loss(self.fault, rule)

    @property
    def reported_since_ms(self) -> int | None:
        """When the current fault began. An alarm is younger than its problem, which began with high usage."""
        return (self.finding.since_ms if self.finding and not self.fault.vhost else None) or self.since_ms

    @property
    def detected_ms(self) -> int | None:
        """When Warren first detected the current symptom, if the tracker has recorded that."""
        is_recorded = self.stored and self.finding and self.stored.symptom == self.finding.title
        return self.stored.detected_ms if self.stored and is_recorded else None

    @property
    def symptom_ms(self) -> int | None:
        """When the current symptom began. The problem can have begun earlier, with an alert or another symptom."""
        if self.finding is None:
            return self.stored.since_ms if self.stored else None
        return self.finding.onset_ms or min(filter(None, (self.finding.since_ms, self.detected_ms)), default=None)

    def rewind_to_onset(self, at_ms: int) -> int:
        """Return the onset of the current symptom, if that is known and before `at_ms`."""
        return min(at_ms, (self.finding.onset_ms if self.finding else self.symptom_ms) or at_ms)

    @property
    def queues(self) -> Sequence[tuple[str, str]]:
        """The vhost and name of each queue that a problem of an exchange, a client or a user affects."""
        if self.finding:
            return self.finding.queues
        return [(vhost, name) for vhost, name in self.stored.queues] if self.stored else ()

    @property
    def subject(self) -> str:
        """The name that users see. Many queues can share a failure group's dead-letter queue, so its source is used."""
        return self.queues[0][1] if self.fault.is_failure_group and len(self.queues) == 1 else self.fault.name

    @property
    def is_recommendation(self) -> bool:
        """Whether the problem needs no action today. Recommendations never notify."""
        if self.notifying or self.alert:
            return False
        if self.stored and not self.finding:
            return not self.stored.needs_action
        if self.finding and self.finding.is_expected:
            return self.finding.detected_severity is Severity.NOTICE
        if self.finding and self.finding.needs_action:
            return False
        if self.source == Source.PERMISSIONS:
            return self.severity is Severity.NOTICE or not self.fault.code.endswith("_after_change")
        if self.source == Source.ADVICE:
            return self.severity is not Severity.CRITICAL
        return self.severity is Severity.NOTICE

    @property
    def active(self) -> bool:
        """Whether the problem is counted in headlines and badges."""
        return self.status in ACTIVE

    @property
    def failed_health_check(self) -> Code | None:
        return _CODES.get(self.finding.code) if self.finding else None

    @property
    def sources(self) -> list[Source]:
        """The sources that detected this problem, starting with the one that reported the highest severity."""
        others = [get_source(self.finding)] if self.finding else []
        others += [Source.ALERT] if self.alerts else []
        return list(dict.fromkeys([Source(self.source), *others]))

    def is_acknowledged(self, severity: str, alert: AlertReport | None = None) -> bool:
        """Return whether the acknowledgment covers a severity. It covers an alert only once the tracker has seen it."""
        stored = self.stored
        if stored is None or stored.acknowledged_ms is None or (alert and alert.occurrence_id != stored.id):
            return False
        return is_as_severe(stored.acknowledged_severity, severity)

    def find_silence(self, severity: str, rule: Rule | None = None) -> Silence | None:
        """Return a silence that covers a rule's alert, or else the whole problem, at this severity."""
        own = (one for one in self.silences if one.rule_id in {None, rule and rule.pk})
        return next((one for one in own if not one.severity or is_as_severe(one.severity, severity)), None)

    def get_ownership(self, owners: Owners) -> Ownership:
        fault = self.fault
        if fault.is_failure_group:
            source = self.queues[0][1] if self.queues else ""
            return owners.get_failure_ownership(self.broker, fault.vhost, fault.name, source)
        return owners.get_object_ownership(self.broker, fault.kind, fault.vhost, fault.name)
