"""Builds the status badges and the problem list at the top of the queue page."""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field, replace

import numpy as np

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.findings.codes import Code
from brokers.messages.reading.queues.unacked import HOW_TO_FREE
from brokers.problems.problem import Problem, ProblemStatus
from dashboard.accounts.rights import Rights
from dashboard.common.queues.badges import (
    BadgeInputs,
    ConsumerPresence,
    classify_consumer_presence,
    flag_queues_with_old_backlog,
    get_severity_weight,
    select_badges,
)
from dashboard.common.queues.state_names import Badge, State
from dashboard.common.queues.verdicts import FOUND_STATES
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.cells import Cell, Cells, hash_static_content
from dashboard.problems.queries.open_problems import list_problems_for_object
from dashboard.problems.queries.queue_rows import build_queue_rows, build_wider_loss_rows
from dashboard.problems.queries.row import ProblemRow
from dashboard.queues.queries.consumer_rows import ConsumerRow, list_stuck_consumers
from dashboard.queues.queries.read_consumers_and_bindings import get_cached_queue_details, redact_queue_details_for_user
from dashboard.queues.queries.state import QueueStateSummary

# The table of consumers lists the others.
_STUCK_SHOWN = 2


@dataclass(frozen=True, slots=True)
class StatusMessage:
    """An entry in a queue's status list. `handle` is the opaque ID of a connection that it offers to close."""

    icon: str
    tone: str
    title: str
    key: str
    since: str = ""
    handle: str = ""
    # A page's shape includes its lines, but must not include the row's live text.
    row: ProblemRow | None = field(default=None, repr=False)
    row_shape: Hashable = None


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """A queue's badges and status messages, both sorted worst first."""

    badges: tuple[Badge, ...]
    lines: tuple[StatusMessage, ...]
    cells: Cells

    @property
    def badge_shape(self) -> str:
        return hash_static_content([(badge.icon, badge.word) for badge in self.badges])


def build_queue_status(rights: Rights, queue: VisibleQueue, standing: QueueStateSummary, now_ms: int) -> QueueStatus:
    """Combine a queue's state with its problems and alerts, without contacting the broker."""
    plain = Badge(standing.icon, standing.word, standing.description)
    if queue.gone_ms is not None:
        return _build_deleted_queue_status(rights, queue, plain, now_ms)
    if queue.is_purged:
        return QueueStatus((plain,), (_build_status_message_from_badge(plain),), {})
    problems = list_problems_for_object(rights, queue.facts.id, "queue", queue.vhost, queue.name, now_ms)
    rows = build_queue_rows(rights, queue.facts.id, queue.vhost, queue.name, now_ms)
    subscribed = (
        None if queue.stale else redact_queue_details_for_user(get_cached_queue_details(queue), queue).consumers
    )
    consumers = subscribed or ()
    # A quorum queue still counts a canceled consumer that has unacked messages, but doesn't list it.
    is_stranded = subscribed == () and queue.get_metric("unacked") > 0 and queue.get_metric("tentative") != 1
    findings = queue.verdicts.findings.get(queue.slot, ())
    is_holding_expected = any(one.verdict and one.code in {Code.STALLED, Code.STUCK_CONSUMER} for one in findings)
    stuck = () if is_holding_expected else list_stuck_consumers(consumers)
    concerns = _collect_badge_inputs(queue, problems.all, len(stuck))
    badges = (*queue.verdict.badges, plain) if standing.state is None else select_badges(standing.state, concerns)
    is_stall_explained = standing.state is State.STALLED and (concerns.stuck > 0 or is_stranded)
    warren = [consumer for consumer in consumers if consumer.is_warren]
    lines, cells = _build_consumer_status_messages(() if is_stall_explained else stuck, warren)
    # The lines about stuck consumers replace the problems that describe the same thing.
    by_check = {row.problem.failed_health_check: row for row in rows if not row.problem.alert}
    stuck_row, stalled_row = by_check.get(Code.STUCK_CONSUMER), by_check.get(Code.STALLED)
    replaced = [stuck_row, stalled_row] if is_stall_explained else [stuck_row] if stuck else []
    if is_stall_explained:
        line, text = (
            _build_stranded_status(queue)
            if is_stranded
            else _build_stalled_queue_status(concerns.stuck, stuck, standing)
        )
        lines.insert(0, _link_status_to_problem(line, stalled_row or stuck_row))
        cells[line.key] = Cell(text=text)
    elif stuck:
        lines[0] = _link_status_to_problem(lines[0], stuck_row)
    listed = [row for row in rows if not any(row is other for other in replaced)]
    lines = [*(_build_problem_status_message(row) for row in listed), *lines]
    cells |= {row.detail_live_update_key: Cell(text=row.detail) for row in listed}
    cells |= {one.detail_live_update_key: Cell(text=one.detail) for row in rows for one in row.symptoms}
    # Stale data is reported above every page, and a health problem already describes the state.
    is_described = is_stall_explained or any(
        problem.failed_health_check not in {None, Code.STUCK_CONSUMER}
        for row in rows
        for problem in row.problems
        if problem.fault.name == queue.name
    )
    if lines and (standing.state in FOUND_STATES or standing.state in queue.verdict.expected):
        is_described = True
    if not queue.stale and not is_described:
        own = (
            plain if standing.state is None else select_badges(standing.state, _keep_only_backlog_warnings(concerns))[0]
        )
        if not lines:
            lines.append(_build_status_message_from_badge(badges[0]))
        elif own.tone not in {"ok", "idle"}:
            lines.append(_build_status_message_from_badge(own))
    return QueueStatus(badges, tuple(sorted(lines, key=lambda line: -get_severity_weight(line.tone))), cells)


def _build_deleted_queue_status(rights: Rights, queue: VisibleQueue, badge: Badge, now_ms: int) -> QueueStatus:
    rows = build_wider_loss_rows(rights, queue.facts.id, queue.vhost, queue.name, now_ms)
    rows += build_queue_rows(rights, queue.facts.id, queue.vhost, queue.name, now_ms)
    lines = (*map(_build_problem_status_message, rows), _build_status_message_from_badge(badge))
    cells = {one.detail_live_update_key: Cell(text=one.detail) for row in rows for one in (row, *row.symptoms)}
    return QueueStatus((badge,), lines, cells)


def _collect_badge_inputs(queue: VisibleQueue, problems: Iterable[Problem], stuck_now: int) -> BadgeInputs:
    attended = ConsumerPresence.SUBSCRIBED
    if queue.get_metric("consumers") == 0:
        [attended] = classify_consumer_presence(
            lambda name: np.array([queue.get_metric(name)]), np.array([queue.detail.type == "stream"])
        )
    firing = [alert for problem in problems for alert in problem.alerts if not alert.is_pending]
    ready = np.array([queue.get_metric("ready")])
    lag = np.array([queue.get_metric("time_lag")])
    return BadgeInputs(
        is_behind=bool(flag_queues_with_old_backlog(ready, lag)[0]),
        growth=queue.get_metric("growth"),
        verdict=queue.verdict,
        stuck=stuck_now or queue.verdict.stuck,
        alert=max((max(1, get_severity_weight(alert.severity)) for alert in firing), default=0),
        is_unchecked=queue.verdicts.is_unchecked,
        attendance=ConsumerPresence(int(attended)),
    )


def _keep_only_backlog_warnings(concerns: BadgeInputs) -> BadgeInputs:
    return BadgeInputs(is_behind=concerns.is_behind, growth=concerns.growth, attendance=concerns.attendance)


def _build_status_message_from_badge(badge: Badge) -> StatusMessage:
    return StatusMessage(badge.icon, badge.tone, badge.word, "page.says")


def _build_stalled_queue_status(
    count: int, stuck: tuple[ConsumerRow, ...], standing: QueueStateSummary
) -> tuple[StatusMessage, str]:
    """Return the status entry and detail text for a queue that is stalled because consumers are stuck.

    `count` is the number of stuck consumers. `stuck` holds their details, or is empty until they are fetched.
    """
    [badge] = select_badges(State.STALLED, BadgeInputs(stuck=count))
    line = StatusMessage(badge.icon, badge.tone, badge.word, "page.stuck.0")
    if len(stuck) != 1:
        return line, standing.description
    text = f"{formats.isolate_bidi_text(stuck[0].name)} {stuck[0].stuck_consumer_description}"
    return replace(line, handle=stuck[0].handle), text


def _build_stranded_status(queue: VisibleQueue) -> tuple[StatusMessage, str]:
    unacked = format_quantity(queue.get_metric("unacked"), "unacked message")
    text = f"RabbitMQ is keeping {unacked} for a consumer that is no longer subscribed. {HOW_TO_FREE}"
    return StatusMessage("stalled", "critical", "Messages are stuck", "page.stuck.0"), text


def _build_problem_status_message(row: ProblemRow) -> StatusMessage:
    icons = {ProblemStatus.SILENCED: "silenced", ProblemStatus.PENDING: "queued"}
    icon = icons.get(row.problem.status, row.severity.value)
    return _link_status_to_problem(StatusMessage(icon, row.tone, row.title, row.detail_live_update_key), row)


def _link_status_to_problem(line: StatusMessage, row: ProblemRow | None) -> StatusMessage:
    return replace(line, since=row.start_time_text, row=row, row_shape=row.static_content_key) if row else line


def _build_consumer_status_messages(
    stuck: tuple[ConsumerRow, ...], own: list[ConsumerRow]
) -> tuple[list[StatusMessage], Cells]:
    lines: list[StatusMessage] = []
    cells: Cells = {}
    for number, consumer in enumerate(stuck[:_STUCK_SHOWN]):
        key, title = f"page.stuck.{number}", f"{formats.isolate_bidi_text(consumer.name)} is stuck"
        lines.append(StatusMessage("warning", "warning", title, key, handle=consumer.handle))
        cells[key] = Cell(text=f"The consumer {consumer.stuck_consumer_description}")
    if own:
        lines.append(StatusMessage("notice", "notice", "Warren is reading this queue", "page.warren"))
        text = f"The metrics include Warren’s own {format_quantity(len(own), 'consumer')} and unacked messages."
        cells["page.warren"] = Cell(text=text.replace("own 1 ", "own "))
    return lines, cells
