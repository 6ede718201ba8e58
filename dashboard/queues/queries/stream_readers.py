"""Lists a stream's consumers and their offset lag, for consumers that use the stream protocol.

The data is refreshed whenever Warren fetches the broker's definitions.
"""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import groupby

import msgspec

from brokers.core.text import formats
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.streams import StreamReader, StreamReaderSummary
from brokers.status.streams import ReaderLag, ReaderStatus, list_reader_lags, load_stream_summary

READERS_SHOWN = 200


@dataclass(frozen=True, slots=True)
class ReaderRow:
    """A stream consumer, formatted for display. `waits` is true if it is a standby (inactive) consumer."""

    connection: str
    subscription: str
    waits: bool
    offset: str
    behind: str
    age: str


@dataclass(frozen=True, slots=True)
class ConsumerGroupRow:
    """A group of stream consumers that share a name. Unnamed consumers have an empty name.

    `behind` and `age` show how far the slowest consumer lags, in messages and in time.
    """

    name: str
    behind: str
    age: str
    readers: tuple[ReaderRow, ...]


@dataclass(frozen=True, slots=True)
class ReaderTable:
    """A stream's consumers, grouped by name. If they could not be listed, `why` gives the reason."""

    groups: tuple[ConsumerGroupRow, ...] = ()
    many: int = 0
    more: int = 0
    read_at: dt.datetime | None = None
    why: str = ""


def list_stopped_readers(snapshot: LatestSnapshot | None, summary: StreamReaderSummary, slot: int) -> list[ReaderLag]:
    row = snapshot.table(Kind.QUEUE).find_row(slot) if snapshot else None
    lags = list_reader_lags(snapshot, summary, [row]) if snapshot and row is not None else []
    return [lag for lag in lags if lag.status is not ReaderStatus.CONNECTED]


def build_reader_table(
    broker_id: int, vhost: str, stream: str, zone: dt.tzinfo, *, sees_all_vhosts: bool
) -> ReaderTable:
    """Return the table of a stream's consumers. Client addresses are included only if `sees_all_vhosts` is true."""
    of_all = load_stream_summary(broker_id)
    if of_all.at_ms is None:
        return ReaderTable(why=of_all.why or "Waiting for data from the broker.")
    readers = of_all.filter_by_stream(vhost, stream)
    listed = [reader if sees_all_vhosts else redact_client_address(reader) for reader in readers[:READERS_SHOWN]]
    return ReaderTable(
        groups=tuple(
            _build_consumer_group_row(name, list(members))
            for name, members in groupby(listed, key=lambda reader: reader.group)
        ),
        many=len(readers),
        more=len(readers) - len(listed),
        read_at=formats.to_datetime(of_all.at_ms, zone),
    )


def redact_client_address(reader: StreamReader) -> StreamReader:
    """Return the consumer without its connection name, which contains the client's address."""
    return msgspec.structs.replace(reader, connection="")


def find_slowest_reader(readers: Sequence[StreamReader]) -> StreamReader:
    """Return the active consumer that is furthest behind. If none is active, consider all consumers."""
    reading_now = [reader for reader in readers if reader.active is not False] or list(readers)
    return max(reading_now, key=lambda reader: -1 if reader.behind is None else reader.behind)


def _build_consumer_group_row(name: str, members: Sequence[StreamReader]) -> ConsumerGroupRow:
    last = find_slowest_reader(members)
    return ConsumerGroupRow(
        name, _format_offset_lag(last), _format_time_lag(last), tuple(map(_build_reader_row, members))
    )


def _build_reader_row(reader: StreamReader) -> ReaderRow:
    return ReaderRow(
        reader.connection,
        "" if reader.subscription is None else str(reader.subscription),
        reader.active is False,
        formats.UNKNOWN if reader.offset is None else f"{reader.offset:,}",
        _format_offset_lag(reader),
        _format_time_lag(reader),
    )


def _format_offset_lag(reader: StreamReader) -> str:
    return formats.UNKNOWN if reader.behind is None else formats.format_count(reader.behind)


def _format_time_lag(reader: StreamReader) -> str:
    if reader.behind_s is None:
        return formats.UNKNOWN
    return f"{'> ' if reader.at_least else ''}{formats.format_lag(reader.behind_s)}"
