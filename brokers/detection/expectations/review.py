"""Reopens expected faults that got worse, and ends the expectations of faults that are over."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.detection.expectations.declared import sync_declared_expectations
from brokers.detection.expectations.standing import ask_about_standing_conditions, is_new_broker
from brokers.detection.expectations.storage import Changes, delete_expectations, update_expectations
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.finding import Finding
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.levels import suggest_upper_level
from brokers.findings.silences.matching import explain_excess, is_another_event, is_more_severe
from brokers.findings.silences.models import Origin, Silence
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.state import get_broker_state
from brokers.registry.models import Broker

EXPECTATIONS_PART = "Expected problems"
# A fault must be worse than expected for this long to reopen, unless it exceeds the upper level by this factor.
_REOPEN_MS = MINUTE_MS
_UNMISTAKABLE = 3
# A reopened fault is expected again after this long, at no more than this share of the upper level.
_CALM_MS = 5 * MINUTE_MS
_CALM_SHARE = 0.75
# A fault that has been missing for this long is over.
_GONE_MS = MINUTE_MS
# How long a question or a team's match outlasts its fault.
_KEPT_MS = HOUR_MS
# A team's match that has learned its upper level stays longer. This many are kept per broker without a fault.
_MOST_BASELINES = 500
# A new work pattern has reached the detectors after this long.
_PATTERN_DELAY_MS = 2 * MINUTE_MS
_ENDED_BY_POLL = frozenset({Code.UNREACHABLE, Code.NEVER_REACHED, Code.LATE, Code.NOT_STORED})


def admit_findings(
    broker: Broker, snapshot: LatestSnapshot, findings: Sequence[Finding], previous: Sequence[Finding], now_ms: int
) -> None:
    """Create the expectations for a detector's findings. Call it before they are stored, so that none notifies."""
    known = {finding.target for finding in previous}
    if new := {finding.target: finding for finding in findings if finding.target not in known}:
        sync_declared_expectations(broker, new, now_ms)
    if is_new_broker(snapshot, now_ms):
        ask_about_standing_conditions(broker, findings, now_ms)


def review_expectations(broker: Broker, snapshot: LatestSnapshot, now_ms: int) -> None:
    """Update a broker's expectations from its stored findings, after a successful poll."""
    current = get_current_findings(broker.pk).reported_by_target
    sync_declared_expectations(broker, current, now_ms)
    rows = load_expectations(broker.pk).rows
    unconsumed = _list_unconsumed(snapshot, [row for row in rows.values() if row.target not in current])
    baselines = _list_baselines(rows.values())
    ended = []
    changed: dict[tuple[tuple[str, object], ...], list[Silence]] = defaultdict(list)
    for target, row in rows.items():
        finding = current.get(target)
        if row.pk not in baselines and _has_ended(row, finding, now_ms):
            ended.append(row)
            continue
        if finding is not None:
            values = {"missing_ms": None, **_compare(row, finding, now_ms)}
        elif row.pk in unconsumed or _lasts_without_finding(row, broker, now_ms):
            values = {"missing_ms": None}
        else:
            values = dict(_record_absence(row, now_ms))
        if changes := tuple((name, value) for name, value in values.items() if getattr(row, name) != value):
            changed[changes].append(row)
    delete_expectations(ended)
    for changes, same in changed.items():
        update_expectations(same, dict(changes))


def _list_baselines(rows: Iterable[Silence]) -> set[int]:
    """Return the IDs of the teams' matches to keep. Otherwise, the next occurrence would set its own upper level."""
    absent = (row for row in rows if row.origin == Origin.TEAM and row.missing_ms is not None)
    learned = [row for row in absent if row.up_to is not None and row.up_to == suggest_upper_level(row.level, row.unit)]
    learned.sort(key=lambda row: row.missing_ms or 0, reverse=True)
    return {row.pk for row in learned[:_MOST_BASELINES]}


def _has_ended(row: Silence, finding: Finding | None, now_ms: int) -> bool:
    if row.origin == Origin.WORK_PATTERN:
        return now_ms - row.created_ms >= _PATTERN_DELAY_MS
    if row.fault in _ENDED_BY_POLL or (finding is not None and is_another_event(row, finding)):
        return True
    missing_for_ms = 0 if row.missing_ms is None else now_ms - row.missing_ms
    # A queue that was consumed is no longer unused, so losing its consumer is a new outage.
    if not row.recurring or row.fault == Code.NO_CONSUMER:
        return missing_for_ms >= _GONE_MS
    return row.origin != Origin.USER and missing_for_ms >= _KEPT_MS


def _lasts_without_finding(row: Silence, broker: Broker, now_ms: int) -> bool:
    """Return whether a fault continues that is judged when problems are listed, and is never stored."""
    if row.fault == Code.QUEUES_UNREADABLE:
        return get_broker_state(broker, now_ms).lacks_queues
    return row.fault == Code.ADDED_TWICE


def _list_unconsumed(snapshot: LatestSnapshot, missing: Iterable[Silence]) -> set[int]:
    """Return the IDs of the rows whose queue still has no consumer. A restart hides that finding for minutes."""
    rows = {(row.vhost, row.name): row for row in missing if row.fault == Code.NO_CONSUMER}
    if not rows:
        return set()
    table = snapshot.table(Kind.QUEUE)
    is_consumed = (table.get_metric_values("consumers") > 0) | (table.get_metric_values("deliver_rate") > 0)
    is_empty = table.get_metric_values("ready") == 0
    found = set()
    for index, queue in enumerate(table.objects):
        if (row := rows.get((queue.vhost, queue.name))) and not is_consumed[index]:
            is_unused = row.recurring and row.origin in {Origin.USER, Origin.QUESTION} and row.exceeded_ms is None
            if is_unused or not is_empty[index]:
                found.add(row.pk)
    return found


def _record_absence(row: Silence, now_ms: int) -> Changes:
    if row.missing_ms is None:
        return {"missing_ms": now_ms, "crossed_ms": None}
    return {"exceeded_ms": None, "exceeded_reason": ""} if now_ms - row.missing_ms >= _GONE_MS else {}


def _compare(row: Silence, finding: Finding, now_ms: int) -> Changes:
    if row.origin == Origin.REJECTED:
        return {}
    if row.awaits_level and finding.level is not None:
        return {"level": finding.level, "unit": finding.unit, "up_to": suggest_upper_level(finding.level, finding.unit)}
    reason = explain_excess(row, finding)
    crossed_ms = now_ms if row.crossed_ms is None else row.crossed_ms
    if row.exceeded_ms is None and reason:
        if now_ms - crossed_ms >= _REOPEN_MS or _is_unmistakable(row, finding):
            return {"exceeded_ms": crossed_ms, "exceeded_reason": reason, "crossed_ms": None}
        return {"crossed_ms": crossed_ms}
    if row.exceeded_ms is not None and not reason and _is_calm(row, finding):
        if now_ms - crossed_ms >= _CALM_MS:
            return {"exceeded_ms": None, "exceeded_reason": "", "crossed_ms": None}
        return {"crossed_ms": crossed_ms}
    return {"crossed_ms": None}


def _is_unmistakable(row: Silence, finding: Finding) -> bool:
    if is_more_severe(row, finding) or finding.is_event:
        return True
    return row.up_to is not None and finding.level is not None and finding.level > _UNMISTAKABLE * row.up_to


def _is_calm(row: Silence, finding: Finding) -> bool:
    if row.up_to is None or finding.level is None:
        return True
    recorded = row.level if row.level is not None and row.level <= row.up_to else 0.0
    return finding.level <= max(_CALM_SHARE * row.up_to, (recorded + row.up_to) / 2)
