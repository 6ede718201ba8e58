"""Describes a queue's state with a label and the metrics that explain it.

If several descriptions apply, the first of these is used:
- The queue was deleted, or its data is out of date.
- RabbitMQ reports a state for the queue, such as "down".
- The last poll recorded a state for the queue's consumers, such as "stalled".
"""

import math
from dataclasses import dataclass

import numpy as np

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.metrics.consumer_states.evidence import ConsumerStateMetrics
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.read import Series
from brokers.rabbitmq.policies.policy import get_effective_value
from brokers.registry.details import DOWN, QueueDetail
from dashboard.common.queues.state_names import STATE_BADGES, State
from dashboard.common.queues.states import explain_consumer_state
from dashboard.common.queues.verdicts import FOUND_STATES

# The period and metrics from which the evidence is drawn.
EVIDENCE_MS = 300_000
EVIDENCE_METRICS = ("ready",)
_MOST_DESCRIPTIONS = 1_000
_descriptions: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class QueueStateSummary:
    """A queue's state, formatted for display.

    `word` is a short label, `description` is the full text, and `evidence` names the data behind the description.
    """

    icon: str
    word: str
    description: str
    evidence: str = ""
    # None if there are no metrics to derive a state from.
    state: State | None = None


@dataclass(frozen=True, slots=True)
class QueueContext:
    """Background information that is needed to describe a queue's state.

    Text fields are formatted for display, and are empty if they don't apply.
    - `stale_since` is the time at which the broker stopped sending data.
    - `gone_at` is the time at which a deleted queue was last seen.
    - `closed` is true if the monitoring user has no access to the vhost.
    - `full` says what a full queue is doing with its messages.
    - `failure` has the details of the queue's findings.
    - `lasts` says when the consumers entered their current state.
    - `no_figures` explains why the queue has no metrics.
    """

    broker: str
    stale: bool = False
    stale_since: str = ""
    figures_of: str = ""
    gone_at: str = ""
    closed: bool = False
    full: str = ""
    failure: str = ""
    lasts: str = ""
    no_figures: str = ""
    is_new: bool = False
    is_purged: bool = False
    collected: float = math.nan


@dataclass(frozen=True, slots=True)
class PollCounts:
    """How many polls in the last five minutes returned data for a queue, and how many didn't."""

    reported: int
    gaps: int
    since: str = ""


@dataclass(frozen=True, slots=True)
class StateWithMetrics:
    """A queue's state and the metrics behind it. `named` is the last poll's consumer state, or NaN if none yet."""

    state: State
    named: float
    signs: ConsumerStateMetrics


def count_recent_polls(series: Series, since: str = "") -> PollCounts:
    """Count how many polls returned data for the queue, and how many didn't.

    Counting starts at the first poll with data, because the queue may not have existed before then.
    """
    reported = ~np.isnan(series.values["ready"])
    reported = reported[int(np.argmax(reported)) :] if reported.any() else reported[:0]
    return PollCounts(int(reported.sum()), int((~reported).sum()), since)


def summarize_queue_state(
    detail: QueueDetail, around: QueueContext, judged: StateWithMetrics, counts: PollCounts
) -> QueueStateSummary:
    outside = _summarize_deleted_or_stale_queue(around)
    if outside is not None:
        return outside
    evidence = _describe_poll_counts(counts)
    broken = _describe_queue_outage(detail, around.broker)
    if broken is not None:
        return QueueStateSummary(*broken, evidence, State.MINORITY if detail.state == "minority" else State.DOWN)
    if math.isnan(judged.signs.ready):
        return QueueStateSummary("unknown", *_explain_why_metrics_are_missing(around), evidence)
    badge = STATE_BADGES[judged.state]
    description = _get_description(detail, around, judged)
    # The start time is known only for consumer states.
    lasts = f"{badge.word} {around.lasts}." if around.lasts and judged.state not in FOUND_STATES else ""
    return QueueStateSummary(badge.icon, badge.word, description, f"{lasts} {evidence}".strip(), judged.state)


def _summarize_deleted_or_stale_queue(around: QueueContext) -> QueueStateSummary | None:
    if around.gone_at:
        description = f"The queue was deleted or expired at about {around.gone_at}. Its history is still available."
        return QueueStateSummary("unknown", "Deleted", description)
    if around.stale:
        since = around.figures_of or around.stale_since
        description = f"No new data from {around.broker} since {since}." if since else f"No data from {around.broker}."
        return QueueStateSummary("stale", "Stale", description)
    return None


def _describe_queue_outage(detail: QueueDetail, broker: str) -> tuple[str, str, str] | None:
    effect = "Messages can’t be published or consumed."
    if detail.state in DOWN:
        return "critical", "Down", f"{broker} reports the state “{detail.state}”. {effect}"
    if detail.state == "minority":
        online = f"{len(detail.online)} of {len(detail.members)} replicas online. " if detail.members else ""
        return "critical", "No majority", f"{online}{effect}"
    return None


def _explain_why_metrics_are_missing(around: QueueContext) -> tuple[str, str]:
    if around.closed:
        return "No access", "The monitoring user has no permissions in this vhost, so the metrics are unknown."
    if around.is_purged:
        return "Waiting for data", "The queue was purged. Its message count will appear after the next poll."
    if around.is_new:
        return "Waiting for data", "This queue is new. Its metrics will appear in a few seconds."
    return "Unknown", around.no_figures or f"{around.broker} is not reporting metrics for this queue."


def _get_description(detail: QueueDetail, around: QueueContext, judged: StateWithMetrics) -> str:
    """The text is built again only if its inputs have changed. As text, NaN equals NaN."""
    key = repr((detail, judged, around.full, around.failure, around.collected))
    if (description := _descriptions.get(key)) is None:
        if len(_descriptions) >= _MOST_DESCRIPTIONS:
            _descriptions.clear()
        description = _descriptions[key] = _describe_running_queue(detail, around, judged)
    return description


def _describe_running_queue(detail: QueueDetail, around: QueueContext, judged: StateWithMetrics) -> str:
    signs, badge = judged.signs, STATE_BADGES[judged.state]
    if detail.is_dead_letter_queue and judged.state in {State.HOLDING, State.OK, State.NEW, State.IDLE}:
        return f"{_describe_dead_letter_queue(detail, signs, around)} {around.full}".strip()
    if judged.state in FOUND_STATES:
        return around.failure or badge.says
    if judged.state is State.PAUSED:
        return f"{format_quantity(signs.ready, 'message')} ready. {badge.says}"
    if judged.state is State.WAITING:
        return f"{_describe_delayed_messages(detail, signs)} {around.full}".strip()
    named = judged.named
    if math.isnan(named) and judged.state is State.STOPPED:
        named = float(ConsumerState.STOPPED)
    if math.isnan(named) and judged.state is State.IDLE:
        named = float(ConsumerState.IDLE)
    description = explain_consumer_state(named, signs, detail, around.full)
    if judged.state is State.FLOW:
        description = f"{badge.says} {description}"
    return description


def _describe_delayed_messages(detail: QueueDetail, signs: ConsumerStateMetrics) -> str:
    """Explain why messages are held back from consumers."""
    if detail.delays_in_worker:
        tasks = format_quantity(signs.ready + signs.unacked, "delayed task")
        return f"{tasks}. Dramatiq workers hold each task unacked until the task is due."
    if signs.unacked > 0 and not detail.waits:
        held = format_quantity(signs.unacked, "unacked message")
        behind = f" {format_quantity(signs.ready, 'message')} waiting behind them." if signs.ready > 0 else ""
        return f"Consumers are holding {held}, such as scheduled tasks.{behind}"
    number = signs.ready or signs.held_back
    waiting = f"{format_quantity(number, 'message')} {'is' if number == 1 else 'are'} waiting"
    if signs.ready > 0:
        return f"{waiting} to expire and be dead-lettered. A delay queue needs no consumers."
    retries, strategy = (
        get_effective_value(name, detail.arguments, detail.effective_policy, detail.type)
        for name in ("delayed-retry-type", "dead-letter-strategy")
    )
    if strategy != "at-least-once":
        return f"{waiting} to be retried. RabbitMQ delays requeued messages in this queue."
    if retries in {None, "disabled"}:
        return f"{waiting} to be dead-lettered. RabbitMQ keeps them here until the target queue confirms them."
    return f"{waiting} to be retried or dead-lettered."


def _describe_dead_letter_queue(detail: QueueDetail, signs: ConsumerStateMetrics, around: QueueContext) -> str:
    count = f"{format_quantity(signs.ready, 'message')} waiting." if signs.ready > 0 else "No messages waiting."
    if around.collected >= 0:
        rest = f", {formats.format_count(signs.ready)} still in RabbitMQ" if signs.ready > 0 else ""
        count = f"{format_quantity(around.collected, 'message')} in the archive{rest}."
    if not detail.dead_letter_sources and detail.dead_letter_override:
        return f"{count} A member marked this queue as a dead-letter queue."
    if not detail.dead_letter_sources:
        return f"{count} The queue is named like a dead-letter queue, but no queue dead-letters to it."
    return f"{count} This queue receives dead letters from {formats.format_queue_count(detail.dead_letter_sources)}."


def _describe_poll_counts(counts: PollCounts) -> str:
    if not counts.reported:
        return ""
    missing = "" if not counts.gaps else ", with a gap" if counts.gaps == 1 else f", with {counts.gaps} gaps"
    begun = f" since {counts.since}" if counts.since else ""
    return f"Based on {format_quantity(counts.reported, 'poll')}{begun}{missing}."
