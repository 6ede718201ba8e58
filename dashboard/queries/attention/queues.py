"""Queues that need a person, in sentences: they are down, full, not consumed in time, or fill with dead letters."""

from __future__ import annotations

import math

from brokers.health.dead_letters import DeadLetters
from brokers.health.problem import Code, Problem
from brokers.health.queues import TROUBLES, QueueGroup
from brokers.lag.state import ConsumerState
from dashboard import formats
from dashboard.queries.attention.problem_notice import ProblemNotice, QueuesInState, notice_of
from dashboard.queries.figures.cell_keys import vhost_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.capacity_words import full_text, lost_text
from dashboard.queries.queues.evidence import evidence
from dashboard.queries.wording import number_of


def queue_notice(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    """Say what is the matter with the queues of a vhost that are in the same trouble."""
    if problem.code is Code.QUEUE_DOWN:
        return _down(facts, problem, group)
    if problem.code is Code.LOSING_MESSAGES:
        return _losing(facts, problem, group)
    if problem.code is Code.NO_CONSUMER:
        return _unconsumed(facts, problem, group)
    return _troubled(facts, problem, group)


def _notice(
    facts: BrokerFacts, key: str, problem: Problem, group: QueueGroup, verbs: tuple[str, str], **more: object
) -> ProblemNotice:
    """Word a problem of one queue or of several in a vhost. `verbs` has the singular and the plural."""
    # People who are limited to some vhosts can read keys, so the slot is disguised.
    key = f"{key}.{vhost_key(facts.id, group.vhost_slot) if group.vhost_slot >= 0 else 'v'}"
    if group.queues == 1:
        sentence = f"in {group.vhost} on {facts.name} {verbs[0]}"
        return notice_of(facts, key, problem, group.largest, sentence, vhost=group.vhost, queue=group.largest, **more)
    subject = f"{formats.count(group.queues)} queues in {group.vhost}"
    return notice_of(facts, key, problem, subject, f"on {facts.name} {verbs[1]}", vhost=group.vhost, **more)


def _down(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    short = "Queue down" if group.queues == 1 else f"{formats.count(group.queues)} queues down"
    why = "Nothing goes in and nothing comes out."
    return _notice(facts, "down", problem, group, ("is down", "are down"), short=short, why=why, state="")


def _losing(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    lost = lost_text(group.lost_rate)
    why = full_text(group.full)
    if group.state is ConsumerState.STOPPED:
        why += " No consumer is subscribed."
    elif group.state in TROUBLES:
        why += f" {evidence(_state(group), group.seen)}"
    if group.queues != 1:
        why = f"{formats.isolated(group.largest)} loses the most. {why}"
    verbs = f"is full and is losing {lost}", f"are full and are losing {lost}"
    return _notice(facts, "losing", problem, group, verbs, short=f"Losing {lost}", why=why, state="losing")


def _unconsumed(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    waits = f"{formats.count(group.messages)} {'message is' if group.messages == 1 else 'messages are'} waiting"
    if group.hour_ago is not None and group.hour_ago != group.messages:
        ago = formats.duration(60 * round(group.hour_span_s / 60))
        waits += f"; {ago} ago there {'was' if group.hour_ago == 1 else 'were'} {formats.count(group.hour_ago)}"
    if group.queues == 1:
        why = f"{waits}. {full_text(group.full)}".strip()
    else:
        largest = f"{formats.isolated(group.largest)}, with {formats.count(group.largest_messages)}"
        why = f"{waits}. The largest is {largest}."
    verbs = "has a backlog and no consumer", "have a backlog and no consumer"
    short = f"{formats.count(group.queues)} without consumer"
    return _notice(facts, "unconsumed", problem, group, verbs, short=short, why=why, lasts=_lasting(group))


# For each problem: the verbs for one queue and for several, its word in a cell, its state in the address, its icon.
_TROUBLES = {
    Code.STALLED: (("is stalled", "are stalled"), "Stalled", "stalled", "stalled"),
    Code.FALLING_BEHIND: (("falls behind", "fall behind"), "Falling behind", "behind", "behind"),
    Code.STARVED: (("is starved by its prefetch", "are starved by prefetch"), "Starved", "starved", "behind"),
}


def _troubled(facts: BrokerFacts, problem: Problem, group: QueueGroup) -> ProblemNotice:
    verbs, short, state, icon = _TROUBLES[problem.code]
    why = evidence(_state(group), group.seen, stream=group.stream)
    if group.queues != 1:
        why = f"The largest is {formats.isolated(group.largest)}: {why[:1].lower()}{why[1:]}"
        short = f"{formats.count(group.queues)} {short.lower()}"
    lasts = _lasting(group)
    return _notice(facts, state, problem, group, verbs, short=short, why=why, lasts=lasts, state=state, icon=icon)


def letters_notice(facts: BrokerFacts, problem: Problem, group: DeadLetters) -> ProblemNotice:
    """Say how fast the dead-letter queues of a vhost grow."""
    span = formats.duration(60 * max(1, round(group.span_s / 60)))
    new = f"{number_of(group.grown, 'new dead letter')} in the last {span}"
    in_all = "" if math.isnan(group.letters) else f"; {formats.count(group.letters)} in all"
    common = {"vhost": group.vhost, "short": "Dead letters growing", "icon": "dead", "letters": True}
    key = f"letters.{group.vhost}"
    if group.growing == 1:
        sentence = f"in {group.vhost} on {facts.name} receives dead letters"
        return notice_of(facts, key, problem, group.fastest, sentence, why=f"{new}.", queue=group.fastest, **common)
    subject = f"{formats.count(group.growing)} queues in {group.vhost}"
    why = f"{new}, most of them in {formats.isolated(group.fastest)}{in_all}."
    return notice_of(facts, key, problem, subject, f"on {facts.name} receive dead letters", why=why, **common)


def _lasting(group: QueueGroup) -> QueuesInState:
    return QueuesInState(_state(group), group.queues, group.slots)


def _state(group: QueueGroup) -> float:
    return math.nan if group.state is None else float(group.state)
