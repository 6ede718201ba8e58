"""Explains why a queue is falling behind, by comparing its activity with that before the onset.

While messages are ready, every consumer is busy and every prefetch limit is full. So the current handling time is
known, and a full prefetch alone is only a symptom. Consumers that kept up were partly idle, so their handling time has
only an upper bound. Unacked counts can't lower it, because RabbitMQ may sample them in step with a periodic publisher.
"""

import math
from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from brokers.core.text.formats import format_count, format_elapsed_time, format_per_second, format_percent
from brokers.metrics.consumer_states.activity import FEWEST_MESSAGES, Activity

# Values within this factor of each other count as unchanged.
_SAME: Final = 1.2
_HEADROOM: Final = 1.1


class Cause(StrEnum):
    """Each value is the advice."""

    INPUT = "Check whether the extra input is expected, and how long it will last."
    CONSUMERS = "Check why the consumers left, and start them again."
    HANDLING = "Check the consumers’ dependencies and last deploy. If they share a bottleneck, more of them won’t help."
    PREFETCH = "Raise the prefetch count."
    REDELIVERIES = "Check the consumers’ logs for the error that makes them requeue messages."
    UNKNOWN = "Check the consumers’ logs, and compare the queue’s charts with a normal day."


def explain_slowdown(before: Activity | None, now: Activity | None) -> tuple[list[Cause], str]:
    """Return the causes and their description, given the activity before and since the onset, or None if unknown."""
    if now is None:
        return [Cause.UNKNOWN], "The cause is unknown, because there is too little data on the queue’s traffic."
    causes = dict(_iter_causes(before, now)) or {Cause.UNKNOWN: "The cause is unknown."}
    sentences = [*causes.values()]
    if before and Cause.INPUT not in causes:
        sentences.insert(0, _describe_input(before, now))
    if now.handling_s > 0 and not causes.keys() & {Cause.HANDLING, Cause.PREFETCH}:
        sentences.append(f"Each consumer takes {format_elapsed_time(now.handling_s)} per message.")
    return [*causes], " ".join(filter(None, [*sentences, _suggest_consumers(now)]))


def _iter_causes(before: Activity | None, now: Activity) -> Iterator[tuple[Cause, str]]:
    is_limited = _is_limited_by_prefetch(before, now)
    if before and _exceeds(now.arrived, now.seconds, before.arrived, before.seconds):
        yield Cause.INPUT, _describe_input(before, now)
    if before and now.consumers < before.consumers:
        yield Cause.CONSUMERS, f"Consumers dropped from {before.consumers:,} to {now.consumers:,}."
    is_slower = before and _exceeds(before.attempts, before.consumer_s, now.attempts, now.consumer_s)
    # A new prefetch limit also makes each consumer complete less.
    if before and is_slower and now.handling_s > 0 and not (is_limited and now.prefetch != before.prefetch):
        current, earlier = format_elapsed_time(now.handling_s), format_elapsed_time(before.handling_s)
        yield Cause.HANDLING, f"Each consumer now takes {current} per message instead of at most {earlier}."
    if is_limited:
        held = f"{format_count(now.prefetch)} messages for {format_elapsed_time(now.held * now.handling_s)}"
        yield Cause.PREFETCH, f"The prefetch limit is full: each consumer holds {held} before it acks."
    usual_share = before.requeued / max(before.attempts, 1) if before else 0
    # A restart requeues each unacked message once.
    is_repeated = now.requeued >= max(FEWEST_MESSAGES, 3 * now.held * now.consumers)
    if is_repeated and (share := now.requeued / now.attempts) >= usual_share + 0.1:
        yield Cause.REDELIVERIES, f"{format_percent(share)} of deliveries are redeliveries."


def _describe_input(before: Activity, now: Activity) -> str:
    earlier, current = before.arrived / before.seconds, now.arrived / now.seconds
    change = f"from {format_per_second(earlier)} to {format_per_second(current)}"
    if _exceeds(now.arrived, now.seconds, before.arrived, before.seconds):
        return f"Input rose {change}."
    if _exceeds(before.arrived, before.seconds, now.arrived, now.seconds):
        return f"Input fell {change}."
    return "Input is unchanged." if max(earlier, current) <= _SAME * min(earlier, current) else ""


def _is_limited_by_prefetch(before: Activity | None, now: Activity) -> bool:
    is_full = now.held >= 0.75 * now.prefetch
    if now.acks_whole_prefetch or before is None or before.has_backlog or before.held < 2:
        return is_full and now.acks_whole_prefetch
    # If a consumer handled one message at a time, each would now stay unacked for much longer.
    return is_full and 1 / _SAME <= now.held * now.handling_s / (before.held * before.handling_s) <= _SAME


def _suggest_consumers(now: Activity) -> str:
    if now.has_single_active:
        return "Only one consumer can be active, so adding more won’t help."
    completed = now.attempts - now.requeued
    needed = _HEADROOM * now.arrived / now.seconds * now.consumer_s / max(completed, 1)
    is_short = completed >= FEWEST_MESSAGES and needed > now.consumers
    return f"At this pace, {math.ceil(needed):,} consumers would keep up." if is_short else ""


def _exceeds(count: float, seconds: float, other_count: float, other_seconds: float) -> bool:
    """Return whether the first rate is higher, by more than three standard deviations of random arrivals."""
    rate, other_rate = count / seconds, other_count / other_seconds
    deviation = math.sqrt(rate / seconds + other_rate / other_seconds)
    return rate > _SAME * other_rate and rate - other_rate > 3 * deviation
