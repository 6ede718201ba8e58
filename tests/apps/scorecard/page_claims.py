"""Compares what pages say about lost messages and stuck consumers with Problems, using the pages' own queries."""

import datetime as dt
import re
from collections.abc import Iterator, Sequence

from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.batch import share_results_within_request
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.queues.queries.page import QueuePage, build_queue_page
from dashboard.queues.queries.read_consumers_and_bindings import fetch_queue_details, redact_queue_details_for_user
from dashboard.topology.lists import exchanges
from tests.apps.scorecard.observer import Agreement, Claim

_LOST = re.compile(r"\b(lost|losing|destroyed)\b|^(dropped|refused)", re.IGNORECASE)
_STUCK = re.compile(r"\bstuck\b", re.IGNORECASE)
# A problem counts only if it is about the same thing.
_STUCK_CODES = re.compile("stuck|stalled|acks|unacked|timeout")


@share_results_within_request()
def list_claims(rights: Rights, broker_id: int, now_ms: int, at_s: float) -> list[Claim]:
    if (snapshot := get_latest_snapshot(broker_id)) is None:
        return []
    problems = [one for one in list_open_problems(rights, broker_id, None, now_ms).all if one.finding]
    claims = []
    for known in snapshot.table(Kind.QUEUE).objects:
        queue = find_queue(rights, broker_id, known.vhost, known.name, now_ms)
        if queue is None or queue.stale or queue.gone_ms:
            continue
        details = redact_queue_details_for_user(fetch_queue_details(queue), queue)
        page = build_queue_page(rights, queue, dt.UTC, now_ms)
        said = dict(_read_queue_page(page))
        if any(row.stuck for row in details.consumers or ()):
            said["consumers table", "stuck"] = "A consumer is marked as stuck"
        is_green = page.status.badges[0].tone in {"ok", "idle"}
        for (place, topic), text in said.items():
            agreement = _judge(_select(problems, "queue", known.vhost, known.name, topic), is_green=is_green)
            claims.append(Claim(at_s, f"{known.vhost}/{known.name}", place, text, agreement))
    column = next(one for one in exchanges.COLUMNS if one.key == "drop_rate")
    for row in exchanges.EXCHANGES.load_rows(rights, list_broker_states(rights, now_ms, [broker_id])):
        known = row.exchange
        if (cell := column.cell(row)).state == "warning":
            agreement = _judge(_select(problems, "exchange", known.vhost, known.name, "lost"), is_green=False)
            claims.append(Claim(at_s, f"{known.vhost}/{known.name}", "exchange", f"Dropped {cell.text}/s", agreement))
    return claims


def _read_queue_page(page: QueuePage) -> Iterator[tuple[tuple[str, str], str]]:
    """Yield the place and topic of each claim, and its text."""
    for name, label in page.outcome_labels.items():
        if _LOST.search(text := page.cells[f"page.outcomes.{name}.detail"].text):
            yield ("outcomes card", "lost"), f"{label} {page.cells[f'page.outcomes.{name}'].text} {text}"
    for text in (*(badge.word for badge in page.status.badges), *(line.title for line in page.status.lines)):
        for topic, pattern in (("lost", _LOST), ("stuck", _STUCK)):
            if pattern.search(text):
                yield ("header", topic), text


def _select(problems: Sequence[Problem], kind: str, vhost: str, name: str, topic: str) -> list[Problem]:
    def is_on_object(problem: Problem) -> bool:
        fault = problem.fault
        is_listed = kind == "queue" and (vhost, name) in problem.queues
        return is_listed or (fault.kind, fault.vhost, fault.name or "amq.default") == (
            kind,
            vhost,
            name or "amq.default",
        )

    def is_on_topic(problem: Problem) -> bool:
        if topic == "stuck":
            return bool(_STUCK_CODES.search(problem.finding.code))
        return "unroutable" in problem.finding.code if kind == "exchange" else problem.finding.is_loss

    return [problem for problem in problems if is_on_object(problem) and is_on_topic(problem)]


def _judge(problems: Sequence[Problem], *, is_green: bool) -> Agreement:
    verdicts = [problem.finding.verdict for problem in problems if problem.finding.verdict]
    if any(not problem.finding.verdict and not problem.is_recommendation for problem in problems):
        return Agreement.GREEN if is_green else Agreement.PROBLEM
    if verdicts:
        return Agreement.QUESTION if all(verdict.is_question for verdict in verdicts) else Agreement.EXPECTED
    return Agreement.MISSING
