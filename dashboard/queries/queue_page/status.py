"""The top of a queue's page: its badges, and the list of what is wrong with it."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from brokers.health.analysis import analyse
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.queries.problems.open_problems import queue_problems
from dashboard.queries.problems.rows import OpenProblem
from dashboard.queries.queue_page.consumer_rows import ConsumerRow, at_fault
from dashboard.queries.queue_page.read_consumers_and_bindings import cached_details, for_person
from dashboard.queries.queue_page.state import QueueStanding
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.badges import (
    Attendance,
    Concerns,
    alert_weights,
    attendance,
    badges_of,
    is_behind,
    weight_of,
)
from dashboard.queries.queues.states import Badge, State
from dashboard.queries.wording import number_of

# The table of consumers lists the others.
_STUCK_SHOWN = 2


@dataclass(frozen=True, slots=True)
class StatusLine:
    """One line of the list. `key` is the live cell with its description, and `handle` a connection to close."""

    icon: str
    tone: str
    title: str
    key: str
    since: str = ""
    note: str = ""
    is_alert: bool = False
    is_loss: bool = False
    handle: str = ""


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """Badges and lines are sorted worst first."""

    badges: tuple[Badge, ...]
    lines: tuple[StatusLine, ...]
    cells: Cells


def queue_status(
    rights: Rights, queue: VisibleQueue, standing: QueueStanding, zone: dt.tzinfo, now_ms: int
) -> QueueStatus:
    """Combine a queue's state with its problems and alerts. This sends no request to the broker."""
    plain = Badge(standing.icon, standing.word, standing.sentence)
    if queue.gone_ms is not None or queue.is_purged:
        return QueueStatus((plain,), (_summary(plain),), {})
    problems = queue_problems(rights, queue.facts.id, queue.vhost, queue.name, now_ms)
    consumers = () if queue.stale else for_person(cached_details(queue), queue).consumers or ()
    stuck = at_fault(consumers)
    concerns = _concerns(queue, len(stuck))
    badges = (plain,) if standing.state is None else badges_of(standing.state, concerns)
    is_stall_explained = standing.state is State.STALLED and concerns.stuck > 0
    warren = [consumer for consumer in consumers if consumer.is_warren]
    lines, cells = _consumer_lines(() if is_stall_explained else stuck, warren)
    # The lines about stuck consumers replace the problems that describe the same thing.
    replaced = (".stuck.", ".stalled.") if is_stall_explained else (".stuck.",) if stuck else ()
    listed = [problem for problem in problems if not any(part in problem.key for part in replaced)]
    if is_stall_explained:
        line, text = _stall_line(concerns.stuck, stuck, problems, standing, zone)
        lines.insert(0, line)
        cells[line.key] = Cell(text=text)
    lines = [*(_problem_line(problem, zone) for problem in listed), *lines]
    cells |= {problem.detail_key: Cell(text=problem.detail) for problem in listed}
    if concerns.alert and not any(problem.alert and not problem.pending for problem in problems):
        lines.append(StatusLine("notice", "notice", "Alert suppressed", "page.suppressed", is_alert=True))
        text = "An alert is firing for this queue. Another alert explains it, so no notification is sent."
        cells["page.suppressed"] = Cell(text=text)
    # Stale data is reported above every page, and a health problem already describes the state.
    is_described = is_stall_explained or not all(problem.alert or ".stuck." in problem.key for problem in problems)
    if not queue.stale and not is_described:
        own = plain if standing.state is None else badges_of(standing.state, _backlog_only(concerns))[0]
        if own.tone not in {"ok", "idle"} or not lines:
            lines.append(_summary(own))
    return QueueStatus(badges, tuple(sorted(lines, key=lambda line: -weight_of(line.tone))), cells)


def _concerns(queue: VisibleQueue, stuck_now: int) -> Concerns:
    analysis = analyse(queue.facts.snapshot) if queue.facts.snapshot else None
    [attended] = attendance(lambda name: np.array([queue.figure(name)]), np.array([queue.detail.type == "stream"]))
    return Concerns(
        is_behind=bool(is_behind(np.array([queue.figure("ready")]), np.array([queue.figure("time_lag")]))[0]),
        growth=queue.figure("growth"),
        full_in_s=analysis.filling.get(queue.slot, math.nan) if analysis else math.nan,
        stuck=stuck_now or (analysis.stuck.get(queue.slot, 0) if analysis else 0),
        alert=alert_weights([queue.facts.id], queue.name).get(queue.facts.id, {}).get(queue.slot, 0),
        attendance=Attendance(int(attended)),
    )


def _backlog_only(concerns: Concerns) -> Concerns:
    return Concerns(is_behind=concerns.is_behind, growth=concerns.growth, attendance=concerns.attendance)


def _summary(badge: Badge) -> StatusLine:
    return StatusLine(badge.icon, badge.tone, badge.word, "page.says")


def _stall_line(
    count: int,
    stuck: tuple[ConsumerRow, ...],
    problems: Sequence[OpenProblem],
    standing: QueueStanding,
    zone: dt.tzinfo,
) -> tuple[StatusLine, str]:
    """Return the line and text for a queue that is stalled by `count` consumers. `stuck` may not be read yet."""
    [badge] = badges_of(State.STALLED, Concerns(stuck=count))
    since = next((_since(problem, zone) for problem in problems if ".stalled." in problem.key), "")
    line = StatusLine(badge.icon, badge.tone, badge.word, "page.stuck.0", since)
    if len(stuck) != 1:
        return line, standing.sentence
    return replace(line, handle=stuck[0].handle), f"{formats.isolated(stuck[0].name)} {stuck[0].says}"


def _since(problem: OpenProblem, zone: dt.tzinfo) -> str:
    if not problem.since_ms:
        return ""
    return f"since {'before ' if problem.since_before else ''}{formats.time_of_day(problem.since_ms, zone)}"


def _problem_line(problem: OpenProblem, zone: dt.tzinfo) -> StatusLine:
    since = _since(problem, zone)
    tone = problem.severity.value if problem.active else "idle"
    icon = "silenced" if problem.silenced else "queued" if problem.pending else tone
    note = "Silenced" if problem.silenced else "Pending" if problem.pending else ""
    is_loss = ".losing." in problem.key
    return StatusLine(icon, tone, problem.title, problem.detail_key, since, note, problem.alert is not None, is_loss)


def _consumer_lines(stuck: tuple[ConsumerRow, ...], own: list[ConsumerRow]) -> tuple[list[StatusLine], Cells]:
    lines: list[StatusLine] = []
    cells: Cells = {}
    for number, consumer in enumerate(stuck[:_STUCK_SHOWN]):
        key, title = f"page.stuck.{number}", f"{formats.isolated(consumer.name)} is stuck"
        lines.append(StatusLine("warning", "warning", title, key, handle=consumer.handle))
        cells[key] = Cell(text=f"The consumer {consumer.says}")
    if own:
        lines.append(StatusLine("notice", "notice", "Warren is reading this queue", "page.warren"))
        text = f"The metrics include Warren’s own {number_of(len(own), 'consumer')} and unacked messages."
        cells["page.warren"] = Cell(text=text.replace("own 1 ", "own "))
    return lines, cells
