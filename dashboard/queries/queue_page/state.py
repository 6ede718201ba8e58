"""How a queue stands, in a word and in the sentences that say what was seen. Pure.

What a person must know to read the figures at all comes first (stale, gone, closed), then the broker's own word (down,
no majority), then how the consumers keep up, as the last poll named it (brokers.lag.state), with the figures that speak
for it: the same word as in the list of queues (dashboard.queries.queues.states). No message is read.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from brokers.lag.consumer_evidence import QueueSigns
from brokers.lag.state import ConsumerState
from brokers.rabbitmq.policy import in_effect
from brokers.registry.details import DOWN, QueueDetail
from brokers.series.read import Series
from dashboard import formats
from dashboard.queries.queues.states import STATE_BADGES, State, seen_from
from dashboard.queries.wording import number_of

# What the evidence is taken from.
EVIDENCE_MS = 300_000
EVIDENCE_METRICS = ("ready",)


@dataclass(frozen=True, slots=True)
class QueueStanding:
    """`icon` by name, `word`, what was seen (`sentence`), and from what (`evidence`)."""

    icon: str
    word: str
    sentence: str
    evidence: str = ""


@dataclass(frozen=True, slots=True)
class QueueContext:
    """What is known of the queue's surroundings. Times as the viewer reads them, empty where they do not apply.

    `stale_since`: its broker gives no new figures since then; `gone_at`: it was last seen then; `closed`: the watching
    user may not look into the vhost; `full`: a sentence on what becomes of messages where no more fit in; `lasts`:
    since when its consumers are in the state that they are in; `no_figures`: why its figures are unknown.
    """

    broker: str
    stale: bool = False
    stale_since: str = ""
    figures_of: str = ""
    gone_at: str = ""
    closed: bool = False
    full: str = ""
    lasts: str = ""
    no_figures: str = ""


@dataclass(frozen=True, slots=True)
class Polls:
    """Five minutes of polls: how many told of the queue, how many did not, and `since` when, as the viewer reads it."""

    reported: int
    gaps: int
    since: str = ""


@dataclass(frozen=True, slots=True)
class StateEvidence:
    """A queue's figures now, its state in the list of queues, and the ConsumerState named at the last poll (NaN: none
    yet)."""

    state: State
    named: float
    signs: QueueSigns


def polls(series: Series, since: str = "") -> Polls:
    """Count the polls of the last five minutes (a series of EVIDENCE_METRICS), from the first that told of the queue.

    It may not have been there before: what nobody could tell is no gap.
    """
    reported = ~np.isnan(series.values["ready"])
    reported = reported[int(np.argmax(reported)) :] if reported.any() else reported[:0]
    return Polls(int(reported.sum()), int((~reported).sum()), since)


def standing(detail: QueueDetail, around: QueueContext, judged: StateEvidence, counts: Polls) -> QueueStanding:
    """Say how the queue stands."""
    outside = _outside(around)
    if outside is not None:
        return outside
    evidence = _evidence(counts)
    broken = _broken(detail, around.broker)
    if broken is not None:
        return QueueStanding(*broken, evidence)
    icon, word, sentence = _moving(detail, around, judged)
    # Since when is known of the state of its consumers.
    lasts = f"{word} {around.lasts}." if around.lasts and judged.state is not State.LOSING else ""
    return QueueStanding(icon, word, sentence, f"{lasts} {evidence}".strip())


def _outside(around: QueueContext) -> QueueStanding | None:
    if around.gone_at:
        sentence = f"Deleted or expired, last seen at {around.gone_at}. Its history is kept below."
        return QueueStanding("unknown", "Gone", sentence)
    if around.stale:
        of = f" The last figures are of {around.figures_of}." if around.figures_of else ""
        since = f" since {around.stale_since}" if around.stale_since else ""
        gives = "has given" if since else "gives"
        return QueueStanding("stale", "Stale", f"{around.broker} {gives} no new figures{since}.{of}")
    return None


def _broken(detail: QueueDetail, broker: str) -> tuple[str, str, str] | None:
    if detail.state in DOWN:
        return "critical", "Down", f"{broker} says that it is {detail.state}. It can't receive or deliver messages."
    if detail.state == "minority":
        members = len(detail.members)
        online = f"{len(detail.online)} of {members} members are online. " if members else ""
        return "critical", "No majority", f"{online}Until most of them are, it can't receive or deliver messages."
    return None


def _moving(detail: QueueDetail, around: QueueContext, judged: StateEvidence) -> tuple[str, str, str]:
    signs = judged.signs
    if math.isnan(signs.ready):
        if around.closed:
            sentence = "Warren's user has no access to its vhost, so its figures are unknown."
            return "unknown", "Closed to Warren", sentence
        return "unknown", "Unknown", around.no_figures or f"{around.broker} has not told its figures in the last 5 min."
    if detail.holds_letters and judged.state in {State.HOLDING, State.OK, State.NEW, State.IDLE}:
        icon, word, sentence = _dead(detail, signs)
        return icon, word, f"{sentence} {around.full}".strip()
    badge = STATE_BADGES[judged.state]
    if judged.state is State.PAUSED:
        return badge.icon, badge.word, f"{number_of(signs.ready, 'message')} ready. {badge.says}"
    if judged.state is State.WAITING:
        return badge.icon, badge.word, f"{_waiting(detail, signs)} {around.full}".strip()
    named = judged.named
    if math.isnan(named) and judged.state is State.STOPPED:
        named = float(ConsumerState.STOPPED)
    if math.isnan(named) and judged.state is State.IDLE:
        named = float(ConsumerState.IDLE)
    if judged.state is State.LOSING:
        return badge.icon, badge.word, f"{around.full} {seen_from(named, signs, detail, '')}"
    sentence = seen_from(named, signs, detail, around.full)
    if judged.state is State.FLOW:
        sentence = f"The broker slows its publishers down. {sentence}"
    return badge.icon, badge.word, sentence


def _waiting(detail: QueueDetail, signs: QueueSigns) -> str:
    """Say what messages wait for that nobody can consume now, or is to."""
    number = signs.ready or signs.held_back
    waits = f"{number_of(number, 'message')} {'waits' if number == 1 else 'wait'}"
    if signs.ready > 0:
        return f"{waits} here until the time is up, to go on by the dead-letter exchange. This queue needs no consumer."
    retries, letters = (
        in_effect(name, detail.arguments, detail.effective_policy, detail.type)
        for name in ("delayed-retry-type", "dead-letter-strategy")
    )
    if letters != "at-least-once":
        return f"{waits} for the next try. RabbitMQ delays messages that were returned to this queue."
    if retries in {None, "disabled"}:
        return f"{waits} for the dead-letter exchange: RabbitMQ keeps dead letters here until their new queue has them."
    return f"{waits} for the next try, or for the dead-letter exchange."


def _dead(detail: QueueDetail, signs: QueueSigns) -> tuple[str, str, str]:
    number = detail.dead_letter_sources
    whose = f" of {formats.queues(number)}" if number else " by name only: no queue sends its dead letters here"
    if signs.ready > 0:
        sentence = f"{formats.count(signs.ready)} letters wait here. It is a dead-letter queue{whose}."
        return "dead", "Has dead letters", sentence
    return "ok", "Empty", f"No letter waits. It is a dead-letter queue{whose}."


def _evidence(counts: Polls) -> str:
    if not counts.reported:
        return ""
    missing = "" if not counts.gaps else ", with a gap" if counts.gaps == 1 else f", with {counts.gaps} gaps"
    begun = f" since {counts.since}" if counts.since else ""
    return f"Based on {number_of(counts.reported, 'poll')}{begun}{missing}."
