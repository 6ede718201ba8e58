"""Defines the rows of a scan's index, and the values that they refer to."""

from collections.abc import Iterable, Iterator
from enum import IntEnum, StrEnum
from typing import Final, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.messages.identity import DIGEST_SIZE
from brokers.messages.store.segments import Position
from brokers.rabbitmq.amqp.raw_message import RawMessage

DIGEST: Final = np.dtype(f"V{DIGEST_SIZE}")
# A row is one stay of a message in a queue or in the store. `group`, `route` and `token` are numbers in lists.
RECORD: Final = np.dtype(
    [
        ("group", "<u2"),
        ("failed_s", "<i8"),  # 0 if unknown
        ("size", "<u4"),
        ("route", "<u4"),
        ("token", "<u4"),
        ("replays", "<u2"),
        ("variant", "u1"),  # a number in the group's list of variants
        ("is_cut", "?"),  # only part of the message is searchable
        ("content", "<u8"),  # a hash of the message ID and body, which usually survives a replay
        ("digest", DIGEST),
        ("position", "<u4"),  # in the queue, at the last read
        ("added", "<i8"),  # the revision that first had the message
        ("removal", "<u4"),  # a number in the list of removals, counted from 1. 0 if the message is still there
        ("origin", "<i8"),  # an archived message's ID. For the others, see `to_origin`
        ("text", "u1"),  # a `TextState`
        ("stored_ms", "<i8"),  # when the stay began
        ("job", "<u4"),  # the job that stored the message, or 0
        ("delivery_count", "<i4"),  # -1 if there is none
    ]
)
# The time of a removal whose rows are no longer shown, and are dropped by the next update.
FORGOTTEN_MS: Final = 1
# The origin of an erased peeked message. After a restore, its segment's ID can belong to another segment.
NO_ORIGIN: Final = -1
_SLOTS: Final = 256


class TextState(IntEnum):
    SEARCHABLE = 0
    TO_ERASE = 1
    ERASED = 2
    PENDING = 3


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


FORGOTTEN: Final = Removal(RemovalKind.GONE, FORGOTTEN_MS)


class LoadedMessage(NamedTuple):
    """A stored message on its way into the index. `size` is the full size of a body that may be truncated."""

    origin: int
    raw: RawMessage
    size: int
    digest: bytes
    stored_ms: int
    delivery_count: int | None
    job_id: int | None
    position: int = 0


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """Consecutive rows whose text is stored together, in the chunks whose `first` is `number`."""

    number: int
    count: int


def iter_spans(segments: Iterable[Segment]) -> Iterator[tuple[Segment, slice]]:
    """Yield each segment with its rows."""
    start = 0
    for segment in segments:
        yield segment, slice(start, start + segment.count)
        start += segment.count


def to_count_column(delivery_count: int | None) -> int:
    """A publisher can set the header to any number."""
    return -1 if delivery_count is None else max(0, min(delivery_count, 2**31 - 1))


def to_origin(position: Position) -> int:
    """Return a number for a message without a row in the archive. Later messages have higher numbers."""
    return position[0] * _SLOTS + position[1]


def to_position(origin: int) -> Position:
    return divmod(origin, _SLOTS)


def to_segment_ids(origins: NDArray[np.int64]) -> NDArray[np.int64]:
    return origins // _SLOTS


def group_by_segment(origins: NDArray[np.int64]) -> dict[int, NDArray[np.int64]]:
    """Return the origins in ascending order, by the ID of their segment in the store."""
    ordered = np.sort(origins)
    ids, starts = np.unique(to_segment_ids(ordered), return_index=True)
    return dict(zip(ids.tolist(), np.split(ordered, starts[1:]), strict=False))


def renumber(column: NDArray[np.uint32]) -> list[int]:
    """Replace a column's numbers with consecutive ones, and return the old numbers in order. 0 is always kept."""
    used = np.union1d(column, np.array([0], column.dtype))
    column[:] = used.searchsorted(column)
    numbers: list[int] = used.tolist()
    return numbers
