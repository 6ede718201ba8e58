"""Describes queue problems: down, full, not consumed fast enough, or collecting dead letters."""

from __future__ import annotations

import math
from dataclasses import dataclass
from urllib.parse import urlencode

from django.urls import reverse

from brokers.health.dead_letters import DeadLetters
from brokers.health.problem import Code, Problem
from brokers.health.queues import TROUBLES, QueueGroup
from dashboard import formats
from dashboard.queries.attention.problem_notice import ProblemNotice, QueuesInState, notice_of
from dashboard.queries.figures.cell_keys import queue_key, vhost_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import letters_url, queue_url, queues_url
from dashboard.queries.queues.capacity_words import full_text, lost_text
from dashboard.queries.queues.evidence import evidence
from dashboard.queries.wording import and_more, number_of


@dataclass(frozen=True, slots=True)
class _Wording:
    """`state` is the queue list's filter for such queues. `pick` introduces the queue that `detail` describes."""

    key: str
    title: str
    detail: str
    state: str = ""
    pick: str = ""


# The key, which is also the filter of the queue list, and the title.
_CONSUMER_STATES = {
    Code.STALLED: ("stalled", "Stalled"),
    Code.FALLING_BEHIND: ("behind", "Falling behind"),
    Code.STARVED: ("starved", "Limited by prefetch"),
}


def queue_notice(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    """Describe a problem of one queue, or of several queues in a vhost."""
    words = _wording(problem.code, group)
    # Members who are limited to some vhosts can read keys, so slots are disguised.
    key = f"{words.key}.{vhost_key(facts.id, group.vhost_slot) if group.vhost_slot >= 0 else 'v'}"
    lasts = None
    if problem.code in {Code.FILLING, Code.STUCK_CONSUMER}:
        key += f".{queue_key(facts.id, min(group.members))}"
    elif problem.code is Code.NO_CONSUMER or problem.code in _CONSUMER_STATES:
        lasts = QueuesInState(_state(group), group.queues, group.slots)
    subject, detail, url = group.largest, words.detail, queue_url(facts.id, group.vhost, group.largest)
    if group.queues > 1:
        subject = formats.queues(group.queues)
        url = queues_url(facts.id, vhost=group.vhost, **({"state": words.state} if words.state else {}))
        if words.pick:
            detail = f"{words.pick}: {formats.isolated(group.largest)}. {detail}"
    return notice_of(facts, key, problem, words.title, detail, url=url, subject=subject, lasts=lasts, vhost=group.vhost)


def _wording(code: Code, group: QueueGroup) -> _Wording:
    match code:
        case Code.QUEUE_DOWN:
            return _Wording("down", "Queue down", "Messages can’t be published or consumed.")
        case Code.LOSING_MESSAGES:
            return _losing(group)
        case Code.FILLING:
            return _filling(group)
        case Code.STUCK_CONSUMER:
            names = and_more([formats.isolated(name) for name in group.stuck[:3]], len(group.stuck))
            verb = (
                "has reached its prefetch limit and is" if len(group.stuck) == 1 else "are at their prefetch limit and"
            )
            title = f"{number_of(len(group.stuck), 'consumer')} stuck" if group.queues == 1 else "Consumers stuck"
            return _Wording("stuck", title, f"{names} {verb} not acking.", pick="Largest")
        case Code.NO_CONSUMER:
            return _unconsumed(group)
        case _:
            key, title = _CONSUMER_STATES[code]
            return _Wording(key, title, evidence(_state(group), group.seen, stream=group.stream), key, "Largest")


def _losing(group: QueueGroup) -> _Wording:
    detail = f"Message loss: {lost_text(group.lost_rate)}{' in total' if group.queues > 1 else ''}."
    if group.queues > 1:
        detail += f" {formats.isolated(group.largest)} is losing the most."
    detail += f" {full_text(group.full)}"
    if group.seen.consumers == 0:
        detail += " No consumers."
    elif group.state in TROUBLES:
        detail += f" {evidence(_state(group), group.seen)}"
    return _Wording("losing", "Full and losing messages", detail, "losing")


def _filling(group: QueueGroup) -> _Wording:
    title = f"Full in {max(1, round((group.full_in_s or 0) / 60))} min"
    if group.seen.consumers == 0:
        title = f"No consumers, {title.lower()}"
    limit, ready = group.limit, formats.count(group.seen.ready)
    of = f" of {formats.count(limit.messages)}" if limit and limit.messages is not None else ""
    overflow = "rejects new messages" if limit and limit.refuses else "drops its oldest messages"
    detail = (
        f"{ready}{of} messages, growing by {formats.count(group.seen.growth)}/min. When full, the queue {overflow}."
    )
    if group.seen.consumers != 0 and group.state in TROUBLES:
        detail += f" {evidence(_state(group), group.seen)}"
    return _Wording("filling", title, detail, pick="First to fill up")


def _unconsumed(group: QueueGroup) -> _Wording:
    detail = f"{number_of(group.messages, 'message')} waiting"
    if group.hour_ago is not None and group.hour_ago != group.messages:
        ago = formats.duration(60 * round(group.hour_span_s / 60))
        detail += f" ({formats.change(group.messages - group.hour_ago)} in the last {ago})"
    if group.queues == 1:
        detail = f"{detail}. {full_text(group.full)}".strip()
    else:
        detail += f". Largest: {formats.isolated(group.largest)}, with {formats.count(group.largest_messages)}."
    return _Wording("unconsumed", "No consumers", detail, "stopped")


def letters_notice(facts: BrokerFacts, problem: Problem, group: DeadLetters) -> ProblemNotice:
    """Describe how fast the dead-letter queues of a vhost are growing."""
    span = formats.duration(60 * max(1, round(group.span_s / 60)))
    detail = f"{number_of(group.grown, 'new message')} in the last {span}"
    if group.growing == 1:
        title, subject = "Dead-letter queue growing", group.fastest
        url = letters_url(facts.id, group.vhost, group.fastest)
    else:
        title, subject = "Dead-letter queues growing", formats.queues(group.growing)
        query = urlencode({"vhost": group.vhost, "sort": "-growth"})
        url = f"{reverse('pages:broker_dead_letters', args=[facts.id])}?{query}"
        detail += f", mostly in {formats.isolated(group.fastest)}"
        if not math.isnan(group.letters):
            detail += f". {formats.count(group.letters)} in total"
    key = f"letters.{group.vhost}"
    return notice_of(facts, key, problem, title, f"{detail}.", url=url, subject=subject, vhost=group.vhost)


def _state(group: QueueGroup) -> float:
    return math.nan if group.state is None else float(group.state)
