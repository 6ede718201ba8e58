"""The API's schemas for super streams, and for the lag of stream consumers."""

from ninja import Schema
from pydantic import Field

from brokers.status.streams import ReaderStatus
from brokers.status.super_streams import SuperStream


class StreamConsumerLag(Schema):
    """The consumers of a stream or super stream that share a name."""

    name: str = Field(description="The consumer's name, or an AMQP client's connection name. Empty if it has none.")
    status: ReaderStatus
    behind: int | None = Field(description="The unread messages in all partitions. Null if unknown.")
    at_least: bool = Field(description="True if `behind` is a lower bound.")
    offset: int | None = Field(description="The approximate last offset. Null for AMQP, or for several partitions.")


class SuperStreamItem(Schema):
    """A super stream, with the combined metrics of its partitions. Unknown values are null."""

    vhost: str
    name: str
    partitions: list[str]
    messages: float | None
    publish_rate: float | None
    time_lag: float | None = Field(description="The age in seconds of the oldest unread message in any partition.")
    time_lag_at_least: bool = Field(description="True if `time_lag` is a lower bound.")
    stream_lag: int | None = Field(description="The slowest consumer's unread messages in all partitions.")
    consumers: list[StreamConsumerLag]


def serialize_super_stream(vhost: str, name: str, stream: SuperStream) -> SuperStreamItem:
    return SuperStreamItem(
        vhost=vhost,
        name=name,
        partitions=stream.partitions,
        messages=stream.messages,
        publish_rate=stream.publish_rate,
        time_lag=stream.time_lag,
        time_lag_at_least=stream.time_lag_at_least,
        stream_lag=stream.slowest_consumer.behind if stream.slowest_consumer else None,
        consumers=[StreamConsumerLag.from_orm(one) for one in stream.consumers],
    )
