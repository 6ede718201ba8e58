"""Shortens a notification's text for a service with a length limit.

The list of objects is shortened first, then the details below it, and then long texts. The links go last.
"""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from brokers.notifications.message import Message

_MORE = re.compile(r"and ([\d,]+) more")
_URL = re.compile(r"https?://\S+")
_SHORTEST_LINE = 60


def iter_shorter_texts(message: Message) -> Iterator[str]:
    """Yield shorter and shorter versions of the message's text."""
    for shorten in (_shorten_list, _drop_details, _shorten_texts, _drop_footer):
        for shorter in shorten(message):
            message = shorter
            yield message.text


def _find_list(message: Message) -> tuple[int, int, int]:
    """Return the start and end of the list in `lines`, and the number in a following "and 5 more"."""
    listed = {one.line for one in message.objects}
    start = int(message.escalated)
    end = start + 1
    while end < len(message.lines) and message.lines[end] in listed:
        end += 1
    more = _MORE.fullmatch(message.lines[end]) if end < len(message.lines) else None
    return start, end, int(more[1].replace(",", "")) if more else 0


def _shorten_list(message: Message) -> Iterator[Message]:
    start, end, more = _find_list(message)
    details = message.lines[end + bool(more) :]
    for cut in range(end - 1, start, -1):
        yield replace(message, lines=(*message.lines[:cut], f"and {more + end - cut:,} more", *details))


def _drop_details(message: Message) -> Iterator[Message]:
    _, end, more = _find_list(message)
    for cut in range(len(message.lines) - 1, end + bool(more) - 1, -1):
        last = message.lines[cut - 1]
        if last and not last.endswith(":"):
            yield replace(message, lines=message.lines[:cut])
    yield replace(message, expect_link="", lines=message.lines[: end + bool(more)])


def _shorten_texts(message: Message) -> Iterator[Message]:
    """Cut the longest texts first. A note can be much longer than the advice."""
    limit = max(map(len, (*message.lines, message.note, message.advice)))
    while (limit := limit * 9 // 10) >= _SHORTEST_LINE:
        lines = tuple(_truncate(line, limit) for line in message.lines)
        yield replace(
            message, lines=lines, note=_truncate(message.note, limit), advice=_truncate(message.advice, limit)
        )


def _truncate(text: str, limit: int) -> str:
    """Cut a text, but keep its first URL whole. In a rule's note, that is often the runbook."""
    url = _URL.search(text)
    if url is None or url.end() < limit:
        return text if len(text) <= limit else f"{text[:limit].rstrip()} …"
    start = text[: url.start()]
    return f"{_truncate(start, limit)} {url[0]}" if len(start) > limit else text[: url.end()]


def _drop_footer(message: Message) -> Iterator[Message]:
    """Make room for the link if the other URLs are too long."""
    yield replace(message, note="")
    yield replace(message, note="", runbook="")
    yield replace(message, note="", runbook="", advice="", team="", lines=())
