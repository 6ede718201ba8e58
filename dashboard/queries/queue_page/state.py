"""Describes a queue's state with a label and the evidence for it.

In order of precedence: whether there is current data (deleted, stale), the state that RabbitMQ reports (down, no
majority), and the consumer state from the last poll, which has the same label as in the queue list.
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
    # None if there are no metrics to derive a state from.
    state: State | None = None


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
    is_new: bool = False
    is_purged: bool = False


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
        return QueueStanding(*broken, evidence, State.MINORITY if detail.state == "minority" else State.DOWN)
    if math.isnan(judged.signs.ready):
        return QueueStanding("unknown", *_without_metrics(around), evidence)
    icon, word, sentence = _moving(detail, around, judged)
    # Since when is known of the state of its consumers.
    lasts = f"{word} {around.lasts}." if around.lasts and judged.state is not State.LOSING else ""
    return QueueStanding(icon, word, sentence, f"{lasts} {evidence}".strip(), judged.state)


def _outside(around: QueueContext) -> QueueStanding | None:
    if around.gone_at:
        sentence = f"The queue was deleted or expired at about {around.gone_at}. Its history is still available."
        return QueueStanding("unknown", "Deleted", sentence)
    if around.stale:
        since = around.figures_of or around.stale_since
        sentence = f"No new data from {around.broker} since {since}." if since else f"No data from {around.broker}."
        return QueueStanding("stale", "Stale", sentence)
    return None


def _broken(detail: QueueDetail, broker: str) -> tuple[str, str, str] | None:
    effect = "Messages can’t be published or consumed."
    if detail.state in DOWN:
        return "critical", "Down", f"{broker} reports the state “{detail.state}”. {effect}"
    if detail.state == "minority":
        online = f"{len(detail.online)} of {len(detail.members)} replicas online. " if detail.members else ""
        return "critical", "No majority", f"{online}{effect}"
    return None


def _without_metrics(around: QueueContext) -> tuple[str, str]:
    if around.closed:
        return "No access", "The monitoring user has no permissions in this vhost, so the metrics are unknown."
    if around.is_purged:
        return "Waiting for data", "The queue was purged. Its message count will appear after the next poll."
    if around.is_new:
        return "Waiting for data", "This queue is new. Its metrics will appear in a few seconds."
    return "Unknown", around.no_figures or f"{around.broker} is not reporting metrics for this queue."


def _moving(detail: QueueDetail, around: QueueContext, judged: StateEvidence) -> tuple[str, str, str]:
    signs, badge = judged.signs, STATE_BADGES[judged.state]
    if detail.holds_letters and judged.state in {State.HOLDING, State.OK, State.NEW, State.IDLE}:
        return badge.icon, badge.word, f"{_dead(detail, signs)} {around.full}".strip()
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
        sentence = f"{badge.says} {sentence}"
    return badge.icon, badge.word, sentence


def _waiting(detail: QueueDetail, signs: QueueSigns) -> str:
    """Explain why messages are held back from consumers."""
    number = signs.ready or signs.held_back
    waiting = f"{number_of(number, 'message')} {'is' if number == 1 else 'are'} waiting"
    if signs.ready > 0:
        return f"{waiting} to expire and be dead-lettered. A delay queue needs no consumers."
    retries, strategy = (
        in_effect(name, detail.arguments, detail.effective_policy, detail.type)
        for name in ("delayed-retry-type", "dead-letter-strategy")
    )
    if strategy != "at-least-once":
        return f"{waiting} to be retried. RabbitMQ delays requeued messages in this queue."
    if retries in {None, "disabled"}:
        return f"{waiting} to be dead-lettered. RabbitMQ keeps them here until the target queue confirms them."
    return f"{waiting} to be retried or dead-lettered."


def _dead(detail: QueueDetail, signs: QueueSigns) -> str:
    count = f"{number_of(signs.ready, 'message')} waiting." if signs.ready > 0 else "No messages waiting."
    if not detail.dead_letter_sources:
        return f"{count} The queue is named like a dead-letter queue, but no queue dead-letters to it."
    return f"{count} This queue receives dead letters from {formats.queues(detail.dead_letter_sources)}."


def _evidence(counts: Polls) -> str:
    if not counts.reported:
        return ""
    missing = "" if not counts.gaps else ", with a gap" if counts.gaps == 1 else f", with {counts.gaps} gaps"
    begun = f" since {counts.since}" if counts.since else ""
    return f"Based on {number_of(counts.reported, 'poll')}{begun}{missing}."
