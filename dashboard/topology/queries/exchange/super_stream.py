"""The tiles of a super stream's page."""

from brokers.core.text import formats
from brokers.core.text.wording import format_quantity
from brokers.status.super_streams import SuperStream
from dashboard.core.tiles import Tile


def build_super_stream_tiles(stream: SuperStream) -> tuple[Tile, ...]:
    slowest = stream.slowest_consumer
    age = formats.UNKNOWN
    if stream.time_lag is not None:
        age = f"{'≥ ' if stream.time_lag_at_least else ''}{formats.format_lag(stream.time_lag)}"
    behind = formats.UNKNOWN
    if slowest is not None:
        behind = f"{'≥ ' if slowest.at_least else ''}{formats.format_count(slowest.behind or 0)}"
    rate = formats.UNKNOWN if stream.publish_rate is None else formats.format_rate(stream.publish_rate)
    messages = formats.UNKNOWN if stream.messages is None else formats.format_count(stream.messages)
    return (
        Tile("Consumer lag", age, detail="Slowest partition"),
        Tile("Offset lag", behind, detail="Sum of all partitions" if stream.consumers else "No known consumers"),
        Tile("Publish rate", rate, "" if stream.publish_rate is None else "/s", "Sum of all partitions"),
        Tile("Messages", messages, detail=f"In {format_quantity(len(stream.partitions), 'partition')}"),
    )
