"""Explains why the problem list may be incomplete: some checks are pending, late, failed or truncated."""

from collections.abc import Iterator

from brokers.core import clock
from brokers.core.text import formats
from brokers.core.text.wording import format_quantity, format_truncated_list
from brokers.detection.after_poll import DETECTION_PART
from brokers.detection.detector import Detector, Schedule
from brokers.detection.registry import get_detectors
from brokers.findings.models import DetectorRecord, Source
from dashboard.access.queries.visible_permissions import can_view_permissions
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.problems.queries.open_problems import OpenProblems

_LATE_MS = {Schedule.ROUTINE: 600_000, Schedule.URGENT: 120_000}
_MOST_NAMED = 3


def explain_why_list_may_be_incomplete(rights: Rights, problems: OpenProblems) -> Iterator[str]:
    """Yield a sentence per reason. Only users who see the whole broker get errors and counts of omitted results."""
    failed = {broker_id: set(labels) for broker_id, labels in problems.failed_checks.items()}
    if unchecked := [problems.brokers[broker_id].name for broker_id, own in failed.items() if DETECTION_PART in own]:
        yield f"The latest data from {_format_broker_names(unchecked)} hasn’t been checked for problems."
    if failing := [problems.brokers[broker_id].name for broker_id, own in failed.items() if own - {DETECTION_PART}]:
        labels = sorted({label for own in failed.values() for label in own} - {DETECTION_PART})
        yield f"Failing on {_format_broker_names(failing)}: {format_truncated_list(labels[:_MOST_NAMED], len(labels))}."
    detectors = {name: one for name, one in get_detectors().items() if one.schedule in _LATE_MS}
    rows = DetectorRecord.objects.filter(broker_id__in=problems.brokers, detector__in=detectors)
    records = {(record.broker_id, record.detector): record for record in rows.defer("state", "findings")}
    for name, detector in detectors.items():
        visible = [
            (facts, records.get((facts.id, name)))
            for facts in problems.facts
            if facts.has_fresh_data
            and (detector.source != Source.PERMISSIONS or can_view_permissions(rights, facts.id))
        ]
        yield from _describe_checks(detector, visible)


def _describe_checks(
    detector: Detector, checks: list[tuple[VisibleBrokerState, DetectorRecord | None]]
) -> Iterator[str]:
    name = detector.label[0].lower() + detector.label[1:]
    waiting = []
    late = {}
    failed = []
    reason = ""
    for facts, check in checks:
        if check and check.error:
            failed.append(facts.name)
            reason = check.error if facts.sees_all_vhosts else ""
        elif check is None or check.checked_ms is None:
            # An urgent check starts within seconds.
            if detector.schedule is Schedule.ROUTINE or (check and check.began_ms):
                waiting.append(facts.name)
        elif clock.now_ms() - check.checked_ms > _LATE_MS[detector.schedule]:
            late[facts.name] = check.checked_ms
        elif check.omitted and facts.sees_all_vhosts:
            omitted = format_quantity(check.omitted, "less severe result")
            yield f"The list omits {omitted} of the {name} on {facts.name}."
    if waiting:
        yield f"The first {name} has not finished on {_format_broker_names(waiting)}."
    if late:
        since = formats.format_time_of_day(min(late.values()))
        yield f"The {name} is late on {_format_broker_names(list(late))}. Its results are from {since}."
    if failed:
        yield f"The last {name} failed on {_format_broker_names(failed)}. {reason if len(failed) == 1 else ''}".strip()


def _format_broker_names(names: list[str]) -> str:
    return format_truncated_list([f"“{name}”" for name in names[:_MOST_NAMED]], len(names))
