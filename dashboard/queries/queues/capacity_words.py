"""Describes what a full queue does with messages."""

from __future__ import annotations

from brokers.health.queue_capacity import Limit
from dashboard import formats
from dashboard.queries.wording import number_of


def full_text(limit: Limit | None, lost: float = 0.0) -> str:
    """Describe the overflow behavior and the loss rate. Return "" if the queue is not full."""
    if limit is None:
        return ""
    letters = limit.dead_letters
    if limit.refuses:
        does = "rejecting and dead-lettering new messages" if letters else "rejecting new messages"
    elif letters:
        does = "dead-lettering its oldest messages"
    else:
        does = "dropping its oldest messages"
    loses = f" The full queue is discarding {lost_text(lost)}." if lost > 0 else ""
    most = formats.size(limit.size or 0) if limit.messages is None else number_of(limit.messages, "message")
    return f"The queue is full ({most}) and is {does}.{loses}"


def lost_text(rate: float) -> str:
    """Format a loss rate: `11 messages/s`, or `3 messages/min` if it is low."""
    if rate >= 0.95:
        number = formats.count(rate) if rate >= 9.95 else f"{rate:.1f}".removesuffix(".0")
        return f"{number} message{'' if number == '1' else 's'}/s"
    a_minute = max(1, round(rate * 60))
    return f"{a_minute} message{'' if a_minute == 1 else 's'}/min"
