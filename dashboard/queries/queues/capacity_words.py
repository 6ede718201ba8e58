"""What becomes of messages where a queue holds as many as it may, in sentences. Pure."""

from __future__ import annotations

from brokers.health.queue_capacity import Limit
from dashboard import formats
from dashboard.queries.wording import number_of


def full_text(limit: Limit | None, lost: float = 0.0) -> str:
    """Say what a full queue does with messages, and how many a second it loses; empty where it is not full."""
    if limit is None:
        return ""
    letters = limit.dead_letters
    if limit.refuses:
        does = "refuses new messages" + (" and sends them to its dead-letter exchange" if letters else "")
    elif letters:
        does = "sends its oldest message to its dead-letter exchange for each new one"
    else:
        does = "drops its oldest message for each new one"
    loses = f" It is losing {lost_text(lost)}." if lost > 0 else ""
    most = formats.size(limit.size or 0) if limit.messages is None else number_of(limit.messages, "message")
    return f"The queue is full at {most} and {does}.{loses}"


def lost_text(rate: float) -> str:
    """Return messages a second as `11 messages/s`; of slow losses, messages a minute."""
    if rate >= 0.95:
        number = formats.count(rate) if rate >= 9.95 else f"{rate:.1f}".removesuffix(".0")
        return f"{number} message{'' if number == '1' else 's'}/s"
    a_minute = max(1, round(rate * 60))
    return f"{a_minute} message{'' if a_minute == 1 else 's'} a minute"
