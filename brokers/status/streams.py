"""The lag of each consumer of a stream, or of all partitions of a super stream."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from brokers.metrics.consumer_states.streams.positions import StreamPositions
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.responses.streams import StreamReaderSummary, decode_stream_consumers
from brokers.status.details import get_queue_traits


class ReaderStatus(StrEnum):
    """From best to worst."""

    CONNECTED = "connected"
    MISSING = "missing"
    STUCK = "stuck"


@dataclass(frozen=True, slots=True)
class ReaderLag:
    """The consumers that share a name. `behind` is summed over the partitions, and None if it is unknown."""

    name: str
    status: ReaderStatus
    behind: int | None
    # RabbitMQ reports no offset for AMQP consumers, so only the messages since they stopped are counted.
    at_least: bool = False
    # None for several partitions.
    offset: int | None = None
    since_ms: int | None = None


def load_stream_summary(broker_id: int) -> StreamReaderSummary:
    stored = PollState.objects.filter(broker_id=broker_id).values_list("stream_readers", flat=True).first()
    return decode_stream_consumers(stored or b"")


def find_partition_rows(snapshot: LatestSnapshot, vhost: str, super_stream: str) -> list[int]:
    return [
        row
        for row, queue in enumerate(snapshot.table(Kind.QUEUE).objects)
        if b'"super_stream"' in queue.detail
        and (queue.vhost, get_queue_traits(queue).super_stream) == (vhost, super_stream)
    ]


def list_reader_lags(snapshot: LatestSnapshot, summary: StreamReaderSummary, rows: Sequence[int]) -> list[ReaderLag]:
    """Return the consumers of the streams in `rows`, worst first."""
    slots = snapshot.table(Kind.QUEUE).slots
    published = snapshot.get_last_counter_values(Kind.QUEUE, "published")
    by_name: dict[str, list[ReaderLag]] = defaultdict(list)
    for row in rows:
        stream = summary.positions.get(int(slots[row]), StreamPositions())
        lags = sorted(_iter_lags(stream, max(stream.published, published[row])), key=_rank)
        for name, worst in {lag.name: lag for lag in lags}.items():
            by_name[name].append(worst)
    return sorted(map(_combine_partitions, by_name.values()), key=_rank, reverse=True)


def _iter_lags(stream: StreamPositions, published: float) -> Iterator[ReaderLag]:
    for one in stream.connected:
        is_estimated = one.behind is None and bool(one.lag)
        behind = one.lag if is_estimated else one.behind
        yield ReaderLag(one.name, ReaderStatus.CONNECTED, behind, is_estimated, one.offset)
    for one in (*stream.missing, *stream.stuck):
        status = ReaderStatus.MISSING if one.left_ms else ReaderStatus.STUCK
        unread = int(one.count_unread(published))
        yield ReaderLag(one.name, status, unread, one.behind is None, one.offset, one.waiting_ms or one.left_ms)


def _rank(lag: ReaderLag) -> tuple[int, int]:
    return list(ReaderStatus).index(lag.status), -1 if lag.behind is None else lag.behind


def _combine_partitions(lags: Sequence[ReaderLag]) -> ReaderLag:
    worst = max(lags, key=_rank)
    if len(lags) == 1:
        return worst
    known = [lag.behind for lag in lags if lag.behind is not None]
    at_least = len(known) < len(lags) or any(lag.at_least for lag in lags)
    since_ms = min((lag.since_ms for lag in lags if lag.since_ms), default=None)
    return ReaderLag(worst.name, worst.status, sum(known) if known else None, at_least, since_ms=since_ms)
