"""Compares findings with what is expected, and lowers the expected ones to notices."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from brokers.core.severity import RANKS, Severity
from brokers.findings.codes import Code
from brokers.findings.finding import Finding, Verdict
from brokers.findings.silences.cache import Expectations
from brokers.findings.silences.levels import format_level, suggest_upper_level
from brokers.findings.silences.models import Origin, Silence, Target, Until

# A fault has already proved to be lasting or serious when it reopens.
_REOPENED_DELAY_MS = 30_000
_QUESTION = "Is this by design? It began before or just after the broker was added."


def apply_expectations(expectations: Expectations, findings: Iterable[Finding]) -> list[Finding]:
    """Lower expected findings and open questions to notices, and explain the ones that have reopened."""
    rows = expectations.rows
    if not rows:
        return list(findings)
    return [_apply(row, finding) if (row := rows.get(finding.target)) else finding for finding in findings]


def _apply(row: Silence, finding: Finding) -> Finding:
    if row.origin == Origin.REJECTED or is_another_event(row, finding):
        return finding
    if row.exceeded_ms is not None or is_more_severe(row, finding):
        reason = row.exceeded_reason or explain_excess(row, finding)
        since_ms = finding.since_ms if finding.is_event else row.exceeded_ms
        detail = f"{reason} {finding.detail}".strip()
        delay_ms = _REOPENED_DELAY_MS if finding.delay_ms is None else finding.delay_ms
        return replace(finding, detail=detail, since_ms=since_ms, delay_ms=delay_ms, is_reopened=True)
    is_question = row.origin == Origin.QUESTION
    note = _QUESTION if is_question else f"Silenced by {describe_author(row)} until it gets worse."
    verdict = Verdict(expectation_id=row.pk, is_question=is_question, severity=finding.severity, note=note)
    return replace(
        finding,
        severity=Severity.NOTICE,
        detail=f"{note} {finding.detail}".strip(),
        since_ms=finding.since_ms or finding.first_evidence_ms,
        verdict=verdict,
    )


def find_redundant_questions(findings: Sequence[Finding]) -> set[Target]:
    """Return the questions that a queue's drops already cover: a TTL cache expires messages because it has no consumer.

    They aren't listed, but still become problems if they get worse.
    """
    unconsumed = {one.target for one in findings if one.is_question and one.code == Code.NO_CONSUMER}
    if not unconsumed:
        return set()
    drops = (one for one in findings if one.code in {Code.EXPIRING, Code.LOSING_MESSAGES})
    return unconsumed & {(one.kind, one.vhost, one.name, Code.NO_CONSUMER) for one in drops}


def describe_author(row: Silence) -> str:
    # Not everyone who can see a problem can see every team.
    return "a team file" if row.origin == Origin.TEAM else row.created_by


def is_another_event(row: Silence, finding: Finding) -> bool:
    """Return whether the finding is a later event than the expected one. Only a team can expect every event."""
    return finding.is_event and row.origin != Origin.TEAM and finding.since_ms != row.event_ms


def is_more_severe(row: Silence, finding: Finding) -> bool:
    return RANKS[finding.severity] < RANKS[row.severity]


def explain_excess(row: Silence, finding: Finding) -> str:
    """Return how a finding is worse than expected, or "" if it isn't."""
    start = (
        "Worse than when the broker was added" if row.origin == Origin.QUESTION else "Worse than when it was silenced"
    )
    if is_more_severe(row, finding):
        return f"{start}: the severity rose from {row.severity} to {finding.severity}."
    is_comparable = row.up_to is None or finding.level is None or finding.unit == row.unit
    if not is_comparable or (row.may_be_intended and not recurs_by_default(finding)):
        return f"{start}: the fault has changed."
    if row.up_to is not None and finding.level is not None and finding.level > row.up_to:
        return f"{start}: it rose above {format_level(row.up_to, row.unit)}."
    return ""


def can_recur(finding: Finding) -> bool:
    """Return whether a user may expect future occurrences too. An outage or an event never covers the next one."""
    if finding.is_event:
        return False
    return recurs_by_default(finding) or finding.code == Code.NO_CONSUMER or _is_gradual(finding)


def _is_gradual(finding: Finding) -> bool:
    if finding.level is None:
        return False
    is_gradual = finding.code == Code.FALLING_BEHIND or finding.unit.startswith("%") or " per " in finding.unit
    return is_gradual and (finding.is_loss or finding.detected_severity is not Severity.CRITICAL)


def recurs_by_default(finding: Finding) -> bool:
    return not finding.is_event and (finding.may_be_intended or finding.detected_severity is Severity.NOTICE)


def can_be_declared(finding: Finding, *, has_upper_level: bool) -> bool:
    """Return whether a team file may cover a finding, which nobody has seen.

    Unless the fault could be by design, that requires an upper level that growing harm would exceed.
    """
    if recurs_by_default(finding):
        return True
    is_leak = finding.code.endswith("_leak") and finding.detected_severity is not Severity.CRITICAL
    measures_harm = is_leak or finding.unit.startswith("messages") or _is_gradual(finding)
    return has_upper_level and finding.level is not None and measures_harm


def build_expectation(broker_id: int, finding: Finding, origin: Origin, now_ms: int) -> Silence:
    """Return an unsaved expectation that records a finding as it is now."""
    return Silence(
        broker_id=broker_id,
        kind=finding.kind,
        vhost=finding.vhost,
        name=finding.name,
        origin=origin,
        created_ms=now_ms,
        until=Until.WORSE,
        recurring=recurs_by_default(finding),
        up_to=0.0 if finding.level is None else suggest_upper_level(finding.level, finding.unit),
        fault=str(finding.code),
        title=finding.title,
        severity=finding.detected_severity.value,
        level=finding.level,
        unit=finding.unit,
        may_be_intended=finding.may_be_intended,
        event_ms=finding.since_ms if finding.is_event else None,
    )
