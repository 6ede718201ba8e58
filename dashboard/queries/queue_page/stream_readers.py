"""Who reads a stream by the stream protocol, and how far behind its end: of the last reading of the definitions."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

import msgspec

from brokers.collect.answers.streams import Readers, StreamReader, decode
from brokers.collect.models import PollState
from dashboard import formats

READERS_SHOWN = 200


@dataclass(frozen=True, slots=True)
class ReaderRow:
    """One consumer, figures formatted. `waits`: it waits for its turn in its group."""

    connection: str
    subscription: str
    waits: bool
    offset: str
    behind: str
    age: str


@dataclass(frozen=True, slots=True)
class GroupRow:
    """Consumers of one name ("" for none). `behind` and `age` are those of the one furthest behind."""

    name: str
    behind: str
    age: str
    readers: tuple[ReaderRow, ...]


@dataclass(frozen=True, slots=True)
class ReaderTable:
    """The consumers of a stream by group; `why` says why they are not known, where they are not."""

    groups: tuple[GroupRow, ...] = ()
    many: int = 0
    more: int = 0
    read_at: dt.datetime | None = None
    why: str = ""


def readers_of(broker_id: int, vhost: str, stream: str) -> tuple[Readers, tuple[StreamReader, ...]]:
    """Return what the last reading told of all streams, and of one."""
    stored = PollState.objects.filter(broker_id=broker_id).values_list("stream_readers", flat=True).first()
    stream_readers = decode(stored or b"")
    return stream_readers, stream_readers.of(vhost, stream)


def reading(broker_id: int, vhost: str, stream: str, zone: dt.tzinfo, *, sees_all_vhosts: bool) -> ReaderTable:
    """Return the consumers of a stream as a page shows them; with `sees_all_vhosts`, their addresses too."""
    of_all, readers = readers_of(broker_id, vhost, stream)
    if of_all.at_ms is None:
        return ReaderTable(why=of_all.why or "Waiting for data from the broker.")
    listed = [reader if sees_all_vhosts else without_address(reader) for reader in readers[:READERS_SHOWN]]
    return ReaderTable(
        groups=tuple(_group(name, list(members)) for name, members in groupby(listed, key=lambda reader: reader.group)),
        many=len(readers),
        more=len(readers) - len(listed),
        read_at=formats.moment(of_all.at_ms, zone),
    )


def without_address(reader: StreamReader) -> StreamReader:
    """Return a consumer without the name of its connection, which tells the client's address."""
    return msgspec.structs.replace(reader, connection="")


def furthest(readers: Sequence[StreamReader]) -> StreamReader:
    """Return the one furthest behind of those that are not waiting for their turn, or of all."""
    reading_now = [reader for reader in readers if reader.active is not False] or list(readers)
    return max(reading_now, key=lambda reader: -1 if reader.behind is None else reader.behind)


def _group(name: str, members: Sequence[StreamReader]) -> GroupRow:
    last = furthest(members)
    return GroupRow(name, _behind(last), _age(last), tuple(map(_row, members)))


def _row(reader: StreamReader) -> ReaderRow:
    return ReaderRow(
        reader.connection,
        "" if reader.subscription is None else str(reader.subscription),
        reader.active is False,
        formats.UNKNOWN if reader.offset is None else f"{reader.offset:,}",
        _behind(reader),
        _age(reader),
    )


def _behind(reader: StreamReader) -> str:
    return formats.UNKNOWN if reader.behind is None else formats.count(reader.behind)


def _age(reader: StreamReader) -> str:
    if reader.behind_s is None:
        return formats.UNKNOWN
    return f"{'> ' if reader.at_least else ''}{formats.lag(reader.behind_s)}"
