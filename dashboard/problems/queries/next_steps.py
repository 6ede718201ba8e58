"""Chooses the buttons that a problem's page offers as the next step."""

from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlencode

from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url, build_place_query
from brokers.findings.codes import Code
from brokers.messages.follow.status import get_auto_scan_status
from brokers.messages.index.selection import Selection
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.problems.queue_incidents import is_failing_work
from brokers.status.outcomes import get_queue_outcomes
from dashboard.accounts.rights import ANY_QUEUE, Permission, Rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.messages.queries.scan_messages import get_allowed_actions
from dashboard.messages.queries.scan_status import ScanStatus, get_scan_status
from dashboard.messages.queries.selected import get_scan_url
from dashboard.problems.queries.failures import Failure
from dashboard.problems.queries.impact import find_source_slot
from dashboard.problems.queries.row import ProblemRow

# Each group lengthens the replay's URL.
_MAX_REPLAYED_GROUPS = 40


@dataclass(frozen=True, slots=True)
class PeekOffer:
    """The dead-letter queue to peek at for a problem's cause. `has_peeked` ignores peeks before the problem."""

    queue: str
    place: str
    status: ScanStatus
    has_peeked: bool
    may_need_policy: bool


def build_peek_offer(rights: Rights, row: ProblemRow, now_ms: int) -> PeekOffer | None:
    """Return None if the user can't peek, or if following already keeps the exceptions current."""
    broker = row.problem.broker
    vhost = row.problem.fault.vhost
    if row.ended_ms or not rights.has_permission(Permission.PEEK, broker.pk, vhost, ANY_QUEUE):
        return None
    name = row.failures[0].scan.queue if row.failures else _find_dead_letter_queue(row)
    queue = find_queue(rights, broker.pk, vhost, name, now_ms) if name else None
    if queue is None or not rights.has_permission(Permission.PEEK, broker.pk, vhost, name):
        return None
    following = get_auto_scan_status(broker, vhost, name)
    if following.is_collected or (following.state == "enabled" and row.failures):
        return None
    status = get_scan_status(rights, broker, vhost, name)
    return PeekOffer(
        queue=name,
        place=urlencode(build_place_query(vhost, name, is_archive=False)),
        status=status,
        has_peeked=status.scan is not None and (status.scan.scanned_ms or 0) >= (row.started_ms or 0),
        may_need_policy=queue.detail.type == "quorum",
    )


def build_replay_url(rights: Rights, row: ProblemRow, failures: Sequence[Failure]) -> str:
    """Return the URL of the dialog that replays groups of one scan, or "" if the user can't replay them now."""
    if row.ended_ms or row.is_broker_down or not row.exception:
        return ""
    scan = failures[0].scan
    actions = get_allowed_actions(rights, scan, Selection(groups=tuple(one.key for one in failures)))
    return f"{reverse('pages:replay_selection', args=[scan.broker_id])}?{actions.query}" if actions.can_replay else ""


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
    if not rights.has_permission(Permission.PEEK, fault.broker_id, fault.vhost, ANY_QUEUE):
        return {}
    if row.ended_ms or not row.exception:
        queue = _find_dead_letter_queue(row)
        return {"Open dead letters": build_dead_letters_url(fault.broker_id, fault.vhost, queue)} if queue else {}
    scan = row.failures[0].scan
    failures = [one for one in row.failures if one.scan == scan][:_MAX_REPLAYED_GROUPS]
    links = {}
    if len(failures) > 1 and (url := build_replay_url(rights, row, failures)):
        count = formats.format_count(sum(one.count for one in failures))
        links[f"Replay all {count}…"] = url
    return links | {"Open dead letters": get_scan_url(scan)}


def _find_dead_letter_queue(row: ProblemRow) -> str:
    for problem in filter(is_failing_work, row.problems):
        if problem.failed_health_check is Code.DEAD_LETTERS_GROW:
            return problem.fault.name
        if (slot := find_source_slot(problem)) is not None:
            outcomes = get_queue_outcomes(get_latest_snapshot(problem.broker.pk), slot)
            return next(iter(outcomes.error_queues + outcomes.dead_letter_queues), "")
    return ""
