"""What the management API tells of the consumers and publishers of a stream that use the stream protocol.

`GET /api/stream/consumers` of the plugin rabbitmq_stream_management. Consumers of a stream that read by AMQP are not in
that list [measured on 3.10, 4.0 and 4.3]. Missing fields are None: unknown.
"""

from __future__ import annotations

from typing import Any

from brokers.rabbitmq.channels import ConnectionRef
from brokers.rabbitmq.structs import ApiStruct, MaybeDict, QueueRef


class StreamConsumer(ApiStruct, frozen=True, kw_only=True):
    """One subscription. `offset` is that of the last message sent to it, a word like "first" before there is one.

    `offset_lag` is how many messages lie between that and the end of the stream. Consumers of one group give the same
    name in `properties`; `active` is False for one of a group with a single active consumer that waits for its turn.
    """

    queue: QueueRef = QueueRef()
    subscription_id: int | None = None
    connection_details: ConnectionRef | list[Any] | None = None
    active: bool | None = None
    activity_status: str | None = None
    consumed: int | None = None
    offset: int | str | None = None
    offset_lag: int | None = None
    properties: MaybeDict = None

    @property
    def connection(self) -> str:
        """The connection's name, empty where unknown."""
        details = self.connection_details
        return (details.name or "") if isinstance(details, ConnectionRef) else ""

    @property
    def group(self) -> str:
        """The name that it gave itself, empty for none."""
        name = (self.properties or {}).get("name") if isinstance(self.properties, dict) else None
        return name if isinstance(name, str) else ""


class StreamPublisher(ApiStruct, frozen=True, kw_only=True):
    """One publisher, with its messages so far. `reference` is the name by which RabbitMQ drops its duplicates."""

    reference: str | None = None
    connection_details: MaybeDict = None
    published: int | None = None
    confirmed: int | None = None
    errored: int | None = None

    @property
    def user(self) -> str:
        """The user of its connection, empty where unknown."""
        return str(self.connection_details.get("user") or "") if isinstance(self.connection_details, dict) else ""
