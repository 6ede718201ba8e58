"""Describes what a full queue does with messages."""

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.core.units.plurals import pluralize
from brokers.status.queue_capacity import LengthLimit


def describe_full_queue(limit: LengthLimit | None) -> str:
    """Describe what a queue does at the `limit` that it has reached. Return "" for None."""
    if limit is None:
        return ""
    if limit.refuses:
        does = "rejecting and dead-lettering new messages" if limit.dead_letters else "rejecting new messages"
    elif limit.dead_letters:
        does = "dead-lettering its oldest messages"
    else:
        does = "dropping its oldest messages"
    most = (
        formats.format_size(limit.size or 0) if limit.messages is None else format_quantity(limit.messages, "message")
    )
    return f"The queue is full ({most}) and is {does}."


def advise_on_full_queue(*, refuses: bool, is_stalled: bool) -> str:
    action = "Find out why the consumers aren’t acking" if is_stalled else "Start or add consumers"
    if refuses:
        return (
            f"{action}, or raise the length limit. A rejected message is lost unless its publisher uses "
            "confirms and publishes it again."
        )
    return f"{action}. To keep the messages meanwhile, raise the length limit or add a dead-letter exchange."


def format_loss_rate(rate: float) -> str:
    """Format a loss rate: `11 messages/s`, or `3 messages/min` if it is low."""
    if rate >= 0.95:
        number = formats.format_count(rate) if rate >= 9.95 else f"{rate:.1f}".removesuffix(".0")
        return f"{number} message{'' if number == '1' else 's'}/s"
    a_minute = max(1, round(rate * 60))
    return f"{a_minute} {pluralize('message', a_minute)}/min"
