"""Summarizes stream protocol consumers and their lag, in messages and in seconds.

Consumers are fetched only when the broker's definitions are refreshed, not in every poll.
"""

import heapq
from collections.abc import Callable, Iterable, Sequence

import msgspec

from brokers.core.decoders import decode_stored_json
from brokers.metrics.consumer_states.streams.positions import StreamPositions
from brokers.rabbitmq.management.streams import StreamConsumer

# Maximum number of consumers kept across all streams. Those with the highest lag are kept.
KEPT = 1_000


class StreamReader(msgspec.Struct, frozen=True, omit_defaults=True):
    """A stream consumer and its lag. Unknown fields are None.

    - `behind`: the lag in messages.
    - `behind_s`: the age of the next message to be delivered, in seconds.
    - `at_least`: whether that age is only a lower bound.
    - `consumed`: the number of messages consumed.
    - `active`: False for a standby consumer in a single-active-consumer group.
    """

    vhost: str
    stream: str
    group: str = ""
    connection: str = ""
    subscription: int | None = None
    active: bool | None = None
    offset: int | None = None
    behind: int | None = None
    behind_s: float | None = None
    at_least: bool = False
    consumed: int | None = None


class TappedStream(msgspec.Struct, frozen=True):
    """The consumer counts of a stream that Warren's live taps are reading."""

    slot: int
    taps: int
    other_consumers: int


class StreamReaderSummary(msgspec.Struct, frozen=True):
    """A broker's stream consumers, highest lag first.

    - `at_ms`: when the consumers were fetched, or None if the request failed.
    - `why`: the reason why the request failed.
    - `many`: the total number of consumers, which can be more than the summary lists.
    - `streams`: whether the broker has any streams, or None if unknown.
    """

    at_ms: int | None = None
    many: int = 0
    readers: tuple[StreamReader, ...] = ()
    why: str = ""
    streams: bool | None = None
    # By stream ID. These include AMQP consumers, and consumers that have left.
    positions: dict[int, StreamPositions] = {}
    tapped: tuple[TappedStream, ...] = ()

    def filter_by_stream(self, vhost: str, stream: str) -> tuple[StreamReader, ...]:
        """Return the consumers of one stream, sorted by consumer group and then by descending lag."""
        matching = [reader for reader in self.readers if (reader.vhost, reader.stream) == (vhost, stream)]
        return tuple(sorted(matching, key=lambda reader: (reader.group, -_get_lag_sort_key(reader), reader.connection)))


# Maps each (vhost, stream, lag in messages) to the age in seconds of the message at that position and whether the age
# is a lower bound, or to None if unknown.
Ages = Callable[[Sequence[tuple[str, str, int]]], Sequence[tuple[float, bool] | None]]


def summarize_stream_consumers(
    consumers: Iterable[StreamConsumer] | None, at_ms: int, ages: Ages, why: str = "", *, streams: bool | None = None
) -> StreamReaderSummary:
    """If the consumers could not be fetched (`consumers` is None), the summary has only `why` and `streams`."""
    if consumers is None:
        return StreamReaderSummary(why=why, streams=streams)
    listed = list(consumers)
    kept = heapq.nlargest(KEPT, map(_build_stream_reader, listed), key=_get_lag_sort_key)
    places = [place for place, reader in enumerate(kept) if reader.behind is not None]
    next_ages = ages([(kept[place].vhost, kept[place].stream, kept[place].behind or 0) for place in places])
    for place, age in zip(places, next_ages, strict=True):
        if age is not None:
            kept[place] = msgspec.structs.replace(kept[place], behind_s=round(age[0], 1), at_least=age[1])
    return StreamReaderSummary(at_ms=at_ms, many=len(listed), readers=tuple(kept), streams=streams)


def decode_stream_consumers(stored: bytes | memoryview) -> StreamReaderSummary:
    return decode_stored_json(stored, StreamReaderSummary) or StreamReaderSummary()


def _build_stream_reader(consumer: StreamConsumer) -> StreamReader:
    begun = isinstance(consumer.offset, int)
    return StreamReader(
        vhost=consumer.queue.vhost,
        stream=consumer.queue.name,
        group=consumer.group,
        connection=consumer.connection,
        subscription=consumer.subscription_id,
        active=consumer.active,
        offset=consumer.offset if isinstance(consumer.offset, int) else None,
        # Until the first delivery, RabbitMQ reports a lag of zero (measured on 4.3).
        behind=max(0, consumer.offset_lag) if begun and consumer.offset_lag is not None else None,
        consumed=consumer.consumed,
    )


def _get_lag_sort_key(reader: StreamReader) -> int:
    return -1 if reader.behind is None else reader.behind
