"""Keeps an expectation for each fault that a team's pattern declares as expected."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from fnmatch import fnmatchcase

from django.db import transaction

from brokers.detection.expectations.storage import Changes, create_expectations, delete_expectations
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.levels import suggest_upper_level
from brokers.findings.silences.matching import build_expectation, can_be_declared, explain_excess
from brokers.findings.silences.models import Origin, Silence, Target, create_version
from brokers.registry.models import Broker
from brokers.teams.expected import ExpectedDocument
from brokers.teams.models import Team
from brokers.teams.ownership import load_owners
from brokers.teams.patterns import QueuePattern


def apply_team_expectations(brokers: Iterable[Broker], now_ms: int) -> None:
    """Apply changed teams without waiting for the next poll."""
    for broker in brokers:
        sync_declared_expectations(broker, get_current_findings(broker.pk).reported_by_target, now_ms)


def sync_declared_expectations(broker: Broker, current: Mapping[Target, Finding], now_ms: int) -> None:
    """A declaration answers a question, but never replaces what a user has marked."""
    rows = load_expectations(broker.pk).rows
    declared = {row.target: row for row in _iter_team_expectations(broker, rows, current, now_ms)}
    obsolete = []
    for target, row in rows.items():
        if row.origin == Origin.USER or declared.get(target) is row:
            declared.pop(target, None)
        elif target in declared or row.origin == Origin.TEAM:
            obsolete.append(row)
    if obsolete or declared:
        with transaction.atomic():
            delete_expectations(obsolete)
            create_expectations(list(declared.values()))


def _iter_team_expectations(
    broker: Broker, rows: Mapping[Target, Silence], current: Mapping[Target, Finding], now_ms: int
) -> Iterator[Silence]:
    """Yield the stored row of each match if it still fits the pattern, or else a new row."""
    stored = {target: row for target, row in rows.items() if row.origin == Origin.TEAM}
    if not stored and not current:
        return
    patterns = _TeamPatterns(broker)
    if patterns.is_empty:
        return
    for target in stored.keys() | current.keys():
        if (match := patterns.find(target)) is None:
            continue
        team, pattern = match
        row = stored.get(target)
        finding = current.get(target)
        if finding and not patterns.may_cover(team, pattern, finding):
            # Such a row reopens its problem, and keeps the level for when the fault looks intended again.
            if row and row.may_be_intended and not pattern.has_upper_level:
                yield _apply_edits(team, pattern, row, finding)
        elif row and row.level is None and finding and finding.level is not None:
            # The level was unknown at first.
            measured = build_expectation(broker.pk, finding, Origin.TEAM, row.created_ms)
            measured.severity = row.severity
            yield _declare(team, pattern, measured)
        elif row:
            yield _apply_edits(team, pattern, row, finding)
        elif finding:
            yield _declare(team, pattern, build_expectation(broker.pk, finding, Origin.TEAM, now_ms))


def _apply_edits(team: Team, pattern: ExpectedDocument, row: Silence, finding: Finding | None) -> Silence:
    """Return the row, or a copy with the pattern's new terms. An edit keeps the level that Warren first saw."""
    if all(getattr(row, name) == value for name, value in _get_declared_values(team, pattern, row).items()):
        return row
    edited = _declare(team, pattern, copy(row))
    edited.pk = None
    edited.version = create_version()
    if finding and not explain_excess(edited, finding):
        edited.exceeded_ms = None
        edited.crossed_ms = None
    # The old reason may quote the old upper level.
    edited.exceeded_reason = ""
    return edited


def _declare(team: Team, pattern: ExpectedDocument, row: Silence) -> Silence:
    for name, value in _get_declared_values(team, pattern, row).items():
        setattr(row, name, value)
    return row


def _get_declared_values(team: Team, pattern: ExpectedDocument, row: Silence) -> Changes:
    up_to = suggest_upper_level(row.level, row.unit) if pattern.up_to is None else pattern.up_to
    return {
        "created_by": team.name,
        "reason": pattern.reason,
        "up_to": None if up_to == "any" else up_to,
        "severity": pattern.severity or row.severity,
        "recurring": True,
        "may_be_intended": not pattern.has_upper_level,
    }


class _TeamPatterns:
    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._owners = load_owners()
        self._by_code: dict[str, list[tuple[Team, ExpectedDocument]]] = defaultdict(list)
        for team in self._owners.teams.values():
            for fields in team.expected:
                pattern = ExpectedDocument.model_construct(**fields)
                if fnmatchcase(broker.name, pattern.broker or "*"):
                    self._by_code[pattern.problem].append((team, pattern))
        self.is_empty = not self._by_code
        for matches in self._by_code.values():
            matches.sort(key=lambda match: QueuePattern(match[0].pk, *match[1].key).specificity, reverse=True)

    def find(self, target: Target) -> tuple[Team, ExpectedDocument] | None:
        """Return the most specific pattern for a fault. A team can't expect faults of another team's objects."""
        kind, vhost, name, code = target
        for team, pattern in self._by_code.get(code, ()):
            is_match = fnmatchcase(name, pattern.name or "*") and fnmatchcase(vhost, pattern.vhost or "*")
            if is_match and not self._has_other_owner(team, kind, vhost, name):
                return team, pattern
        return None

    def may_cover(self, team: Team, pattern: ExpectedDocument, finding: Finding) -> bool:
        # The deletion of several queues is reported on their vhost.
        if finding.is_event and any(self._has_other_owner(team, "queue", *queue) for queue in finding.queues):
            return False
        return can_be_declared(finding, has_upper_level=pattern.has_upper_level)

    def _has_other_owner(self, team: Team, kind: str, vhost: str, name: str) -> bool:
        owner = self._owners.get_object_ownership(self._broker, kind, vhost, name).team
        return owner is not None and owner.pk != team.pk
