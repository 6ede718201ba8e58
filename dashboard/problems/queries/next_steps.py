"""Chooses the buttons that a problem's page offers as the next step."""

from __future__ import annotations

from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url
from brokers.findings.health.outcomes import get_queue_outcomes
from brokers.findings.health.problem import Code
from brokers.messages.scans.selection import Selection
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.problems.incidents.queue_incidents import is_failing_work
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.scan_messages import get_allowed_actions
from dashboard.messages.queries.selected import get_scan_url
from dashboard.problems.queries.impact import find_source_slot
from dashboard.problems.queries.row import ProblemRow

# Each group lengthens the replay's URL.
_MAX_REPLAYED_GROUPS = 40


def list_next_steps(rights: Rights, row: ProblemRow) -> tuple[tuple[str, str], ...]:
    """Return pairs of a label and a URL, starting with the most useful."""
    links: dict[str, str] = {}
    for member in row.members or (row,):
        # An incident's exceptions link to their groups.
        if not (row.members and member.problem.fault.is_failure_group and row.exception):
            for label, url in member.links:
                links.setdefault(label, url)
    return tuple((links | _build_dead_letter_links(rights, row)).items())


def _build_dead_letter_links(rights: Rights, row: ProblemRow) -> dict[str, str]:
    fault = row.problem.fault
    if not rights.has_permission(Permission.PEEK, fault.broker_id, fault.vhost):
        return {}
    if row.ended_ms or not row.exception:
        queue = _find_dead_letter_queue(row)
        return {"Open dead letters": build_dead_letters_url(fault.broker_id, fault.vhost, queue)} if queue else {}
    scan = row.failures[0].scan
    failures = [one for one in row.failures if one.scan == scan][:_MAX_REPLAYED_GROUPS]
    actions = get_allowed_actions(rights, scan, Selection(groups=tuple(one.key for one in failures)))
    links = {}
    if actions.can_replay and not row.is_broker_down:
        count = formats.format_count(sum(one.count for one in failures))
        links[f"Replay {count}…"] = f"{reverse('pages:replay_selection', args=[scan.broker_id])}?{actions.query}"
    return links | {"Open dead letters": get_scan_url(scan)}


def _find_dead_letter_queue(row: ProblemRow) -> str:
    for problem in filter(is_failing_work, row.problems):
        if problem.failed_health_check is Code.DEAD_LETTERS_GROW:
            return problem.fault.name
        if (slot := find_source_slot(problem)) is not None:
            outcomes = get_queue_outcomes(get_latest_snapshot(problem.broker.pk), slot)
            return next(iter(outcomes.error_queues + outcomes.dead_letter_queues), "")
    return ""
