"""Formats regular English plurals."""


def pluralize(noun: str, count: float | None) -> str:
    """Return `queue` if the count is 1, and otherwise `queues`."""
    return noun if count == 1 else f"{noun}s"


def format_count_with_noun(count: float, noun: str) -> str:
    """Return `1 queue` or `1,200 queues`. The count is never rounded or abbreviated."""
    return f"{count:,} {pluralize(noun, count)}"


def format_message_count(count: int | None) -> str:
    """Return `1 message`, `1,200 messages` or `an unknown number of messages`."""
    return "an unknown number of messages" if count is None else format_count_with_noun(count, "message")
