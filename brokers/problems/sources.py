"""Reads a broker's findings, alerts and stored problems, limited to what a reader asks for and may see."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import batched

from django.db.models import Q, QuerySet

from brokers.alerts.causes import find_suppressed_alerts
from brokers.alerts.models import OPEN, Alert, Rule
from brokers.alerts.occurrences import build_problem_identity, get_problem_code_for_rule
from brokers.alerts.values.current_values import load_aggregated_values
from brokers.core.large_tables import iter_in_pages
from brokers.core.nul_characters import replace_nul_characters
from brokers.core.versions import Version
from brokers.detection.detector import Schedule
from brokers.detection.registry import get_detectors, list_detectors
from brokers.findings.faults import (
    ProblemIdentity,
)
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence, Source
from brokers.problems.problem import AlertReport, StoredProblem
from brokers.problems.substitutes import redact_broker_findings
from brokers.registry.slots import BATCH
from brokers.status.broker_facts import BrokerFacts

_ANY_OPEN_ALERT = Version(Alert, "1", where=f"broker_id = %s AND state IN {tuple(map(str, OPEN))} LIMIT 1")
_ALERT_COLUMNS = "kind", "vhost", "object", "id", "rule_id", "slot", "state", "severity", "began_ms", "fired_ms"


@dataclass(frozen=True, slots=True)
class ProblemSelection:
    """Selects all problems, those of one object, or those of one vhost and of the whole broker."""

    vhost: str = ""
    kind: str = ""
    name: str = ""

    def __post_init__(self) -> None:
        # Stored names never contain NUL, and PostgreSQL rejects it in a query.
        for name in ("vhost", "name"):
            object.__setattr__(self, name, replace_nul_characters(getattr(self, name)))

    def includes(self, fault: ProblemIdentity | Finding) -> bool:
        """Return whether a problem belongs to the selected vhost or object."""
        if self.kind:
            return (fault.kind, fault.vhost, fault.name) == (self.kind, self.vhost, self.name)
        return not self.vhost or fault.vhost in {"", self.vhost}


@dataclass(frozen=True, slots=True, kw_only=True)
class Visibility:
    """What a reader may see of one broker. Each function takes a vhost, or "" for the whole broker."""

    sees: Callable[[str], bool]
    # Problems with permissions name the broker's users.
    sees_permissions: Callable[[str], bool]


UNRESTRICTED = Visibility(sees=lambda _: True, sees_permissions=lambda _: True)


def select_findings(
    visibility: Visibility, facts: BrokerFacts, selection: ProblemSelection, findings: Iterable[Finding]
) -> list[Finding]:
    """Return the findings to list. Without current metrics, an outage replaces the faults that the metrics showed."""
    detectors = get_detectors()
    outdated = (
        set()
        if facts.has_fresh_data
        else {one.name for one in list_detectors(Schedule.POLL) if one.source == Source.HEALTH}
    )
    current = [
        one
        for one in findings
        if one.detector in detectors and (one.is_event or one.detector not in outdated) and selection.includes(one)
    ]
    visible = [one for one in current if _is_visible(visibility, one, detectors[one.detector].source)]
    if not visibility.sees(""):
        visible += filter(selection.includes, redact_broker_findings(facts, current))
    return visible


def iter_open_alerts(
    visibility: Visibility, broker_id: int, selection: ProblemSelection
) -> Iterator[tuple[ProblemIdentity, AlertReport]]:
    """Yield the firing and pending alerts."""
    if _ANY_OPEN_ALERT.read(broker_id) is None:
        return
    alerts = Alert.objects.filter(broker_id=broker_id, state__in=OPEN)
    if selection.kind:
        alerts = alerts.filter(kind=selection.kind, **({"object": selection.name} if selection.name else {}))
    rows = list(alerts.values_list(*_ALERT_COLUMNS, "occurrence_id", "missing"))
    if not rows:
        return
    rules = Rule.objects.in_bulk({row[4] for row in rows})
    aggregated = load_aggregated_values(broker_id, rules.values())
    # An alert is not suppressed by a cause that the user can't see.
    causes = find_suppressed_alerts([broker_id]) if visibility.sees("") else {}
    for kind, vhost, name, alert_id, rule_id, slot, state, severity, began_ms, fired_ms, stored_id, missing in rows:
        if (rule := rules.get(rule_id)) is None:  # deleted just now
            continue
        fault = build_problem_identity(broker_id, kind, vhost, name, get_problem_code_for_rule(rule, slot))
        if visibility.sees(fault.vhost) and selection.includes(fault):
            details = causes.get(alert_id, ""), missing, aggregated.get((rule_id, slot))
            yield fault, AlertReport(alert_id, rule, slot, state, severity, began_ms, fired_ms, stored_id, *details)


def iter_stored_problems(
    visibility: Visibility,
    broker_id: int,
    selection: ProblemSelection,
    occurrences: QuerySet[Occurrence],
    *,
    with_queues: bool = True,
) -> Iterator[tuple[ProblemIdentity, StoredProblem]]:
    """Yield the problems in the `occurrences` queryset that the user may see, keeping their order."""
    rows = occurrences.filter(broker_id=broker_id)
    if selection.kind:
        rows = rows.filter(kind=selection.kind, vhost=selection.vhost, name=selection.name)
    elif selection.vhost:
        rows = rows.filter(Q(vhost=selection.vhost) | Q(vhost=""))
    fields = [name for name in StoredProblem._fields if with_queues or name != "queues"]
    columns = rows.values_list("kind", "vhost", "name", "code", *fields)
    for row in iter_in_pages(columns, 500) if rows.ordered else columns:
        fault, stored = ProblemIdentity(broker_id, *row[:4]), StoredProblem(*row[4:])
        if _is_visible(visibility, fault, stored.source):
            yield fault, stored


def load_stored_problems(faults: Collection[ProblemIdentity]) -> Mapping[ProblemIdentity, StoredProblem]:
    """Return the records of those of the problems that are open. This doesn't check permissions."""
    by_key = {fault.key: fault for fault in faults}
    fields = [name for name in StoredProblem._fields if name != "queues"]
    return {
        by_key[row[0]]: StoredProblem(*row[1:])
        for keys in batched(by_key, BATCH, strict=False)
        for row in Occurrence.objects.filter(key__in=keys, ended_ms=None).values_list("key", *fields)
    }


def _is_visible(visibility: Visibility, fault: ProblemIdentity | Finding, source: str) -> bool:
    return (visibility.sees_permissions if source == Source.PERMISSIONS else visibility.sees)(fault.vhost)
