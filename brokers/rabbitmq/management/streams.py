"""Structs for consumers and publishers that use the stream protocol. Missing fields are None.

The data comes from the rabbitmq_stream_management plugin, which doesn't list a stream's AMQP consumers.
"""

from typing import Any

from brokers.rabbitmq.management.channels import ConnectionRef
from brokers.rabbitmq.management.structs import ApiStruct, MaybeDict, QueueRef


class StreamConsumer(ApiStruct, frozen=True, kw_only=True):
    """A consumer that reads a stream with the stream protocol.

    - `offset`: the offset of the last delivered message. Before the first delivery, it can be a string such as "first".
    - `offset_lag`: how many messages the consumer is behind the end of the stream.
    - `active`: False if the consumer is on standby because another one is the single active consumer.
    """

    queue: QueueRef = QueueRef()
    subscription_id: int | None = None
    connection_details: ConnectionRef | list[Any] | None = None
    active: bool | None = None
    activity_status: str | None = None
    consumed: int | None = None
    credits: int | None = None
    offset: int | str | None = None
    offset_lag: int | None = None
    properties: MaybeDict = None

    @property
    def connection(self) -> str:
        """The connection's name, or an empty string if unknown."""
        details = self.connection_details
        return (details.name or "") if isinstance(details, ConnectionRef) else ""

    @property
    def has_filter(self) -> bool:
        return isinstance(self.properties, dict) and any(key.startswith("filter.") for key in self.properties)

    @property
    def group(self) -> str:
        name = (self.properties or {}).get("name") if isinstance(self.properties, dict) else None
        return name if isinstance(name, str) else ""


class StreamPublisher(ApiStruct, frozen=True, kw_only=True):
    """A stream publisher and its message counts. `reference` is the name that RabbitMQ uses for deduplication."""

    queue: QueueRef = QueueRef()
    reference: str | None = None
    connection_details: MaybeDict = None
    published: int | None = None
    confirmed: int | None = None
    errored: int | None = None

    @property
    def user(self) -> str:
        return str(self.connection_details.get("user") or "") if isinstance(self.connection_details, dict) else ""
