"""Defines the rows of a scan's index, and the values that they refer to."""

from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Final

import msgspec
import numpy as np

from brokers.messages.identity import DIGEST_SIZE

DIGEST: Final = np.dtype(f"V{DIGEST_SIZE}")
# `group`, `route` and `token` are numbers in the index's lists. `failed_s` is 0 if the time is unknown.
COLUMNS: Final = [
    ("group", "<u2"),
    ("failed_s", "<i8"),
    ("size", "<u4"),
    ("route", "<u4"),
    ("token", "<u4"),
    ("replays", "<u2"),
    ("variant", "u1"),  # a number in the group's list of variants
    ("is_cut", "?"),  # only part of the message is searchable
    ("content", "<u8"),  # a hash of the message ID and body, which usually survives a replay
    ("digest", DIGEST),
    ("position", "<u4"),  # in the queue, at the last read
    ("added", "<u4"),  # the ID of the scan that first found the message
    ("removal", "<u4"),  # a number in the list of removals, counted from 1. 0 if the message is still there
    ("origin", "<i8"),  # an archived message's ID, or a queued message's delivery count. -1 if there is none
]
RECORD: Final = np.dtype(COLUMNS)


class RemovalKind(StrEnum):
    REPLAYED = "replayed"
    ARCHIVED = "archived"
    DELETED = "deleted"
    PUT_BACK = "put_back"
    GONE = "gone"  # not removed by Warren


class Removal(msgspec.Struct, frozen=True, array_like=True):
    """Why some of a scan's messages are no longer in their queue or in the archive."""

    kind: RemovalKind
    at_ms: int
    by_whom: str = ""
    job_id: int | None = None


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """Consecutive rows whose messages are stored together, in the chunks whose `first` is `number`."""

    number: int
    count: int
    is_analyzed: bool = False


def iter_spans(segments: Iterable[Segment]) -> Iterator[tuple[Segment, slice]]:
    """Yield each segment with its rows."""
    start = 0
    for segment in segments:
        yield segment, slice(start, start + segment.count)
        start += segment.count
