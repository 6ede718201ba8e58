"""The rows of a queue's consumer table."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY
from brokers.rabbitmq.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.structs import Consumer
from brokers.rabbitmq.stuck_consumers import HeldMessages, stuck
from dashboard import formats
from dashboard.queries.queue_page.definition import arguments_text


@dataclass(frozen=True, slots=True)
class ConsumerRow:
    """One consumer. `icon` and `word` are its state; `client` is the name that the client gave its connection.

    `prefetch`, `unacked` and `pace` (the ack rate, or the delivery rate with automatic acks) are empty if unknown, and
    `unknown` explains why. `shared` is the number of consumers on the channel if there are several; `unacked` and
    `pace` then cover all of them. `handle` identifies the connection in URLs without revealing its address.
    """

    tag: str
    who: str
    channel: str
    icon: str
    word: str
    prefetch: str
    acks: str
    arguments: tuple[tuple[str, str], ...]
    connection: str = ""
    handle: str = ""
    host: str = ""
    client: str = ""
    unacked: str = ""
    pace: str = ""
    shared: int = 0
    stuck: bool = False
    # The consumer is Warren's own: a peek, an archive job or a replay.
    is_warren: bool = False
    # The fraction of the prefetch limit that is in use, if there is a limit.
    prefetch_used: float | None = None
    unknown: str = "Not reported by RabbitMQ."

    @property
    def name(self) -> str:
        """What people know it by: the client's name for its connection, else its tag."""
        return self.client or self.tag or "(no tag)"

    @property
    def short_handle(self) -> str:
        """What stands for its connection in the address of that connection's page."""
        return self.handle[:20]

    @property
    def tip(self) -> str:
        """The details that don't fit into the consumer's line."""
        parts = (("Consumer tag", self.tag), ("Channel", self.channel), *self.arguments)
        return " · ".join(f"{label}: {text}" for label, text in parts if text)

    @property
    def says(self) -> str:
        """The description of a stuck consumer, to follow its name."""
        where = f"on {self.host} " if self.host else ""
        return f"{where}has {self.unacked} unacked message{'' if self.unacked == '1' else 's'} and is not acking."


def at_fault(consumers: Sequence[ConsumerRow] | None) -> tuple[ConsumerRow, ...]:
    """Return the stuck consumers."""
    return tuple(consumer for consumer in consumers or () if consumer.stuck)


def consumer_row(consumer: Consumer) -> ConsumerRow:
    """Return a consumer as the table shows it."""
    channel = consumer.channel
    icon, word = _activity(consumer)
    limit = consumer.prefetch_count
    prefetch = "" if limit is None else "unlimited" if limit == 0 else f"{limit:,}"
    arguments = consumer.arguments if isinstance(consumer.arguments, dict) else {}
    return ConsumerRow(
        tag=consumer.consumer_tag,
        who=channel.user or "",
        channel=channel.name or channel.connection_name or "",
        icon=icon,
        word=word,
        prefetch=prefetch,
        acks={True: "manual", False: "automatic", None: ""}[consumer.ack_required],
        arguments=arguments_text(arguments),
        connection=channel.connection_name or "",
        host=channel.peer_host or "",
    )


def with_connection(row: ConsumerRow, connection: ConnectionInfo) -> ConsumerRow:
    """Add the name of the consumer's connection, and label Warren's own consumers."""
    properties = connection.client_properties
    if isinstance(properties, dict) and NONCE_PROPERTY in properties:
        return replace(row, client=connection.given_name, is_warren=True, icon="notice", word="Warren’s own")
    return replace(row, client=connection.given_name)


def with_channel(row: ConsumerRow, consumer: Consumer, channel: ChannelInfo, *, stalled: bool) -> ConsumerRow:
    """Return a consumer with what its channel tells; `stalled`: its queue is."""
    unacked, stats = channel.messages_unacknowledged, channel.stats
    manual = row.acks != "automatic"
    pace = stats.ack_rate if manual else stats.deliver_rate
    many = channel.consumer_count or 0
    kept = HeldMessages(unacked, consumer.prefetch_count, stats.ack_rate, stats.ack_rate_lately)
    filled = replace(
        row,
        unacked="" if unacked is None else formats.count(unacked),
        pace="" if pace is None else formats.rate(pace),
        shared=many if many > 1 else 0,
        prefetch_used=min(1.0, unacked / kept.limit) if unacked is not None and kept.limit else None,
    )
    if not manual or row.is_warren or not stuck(kept, stalled=stalled):
        return filled
    return replace(filled, stuck=True, icon="warning", word="Stuck")


def without_hosts(row: ConsumerRow) -> ConsumerRow:
    """Return a consumer for people who see some vhosts only: hosts and ports are not for them."""
    return replace(row, channel="", connection="", host="")


def _activity(consumer: Consumer) -> tuple[str, str]:
    """Return a consumer's state: of a single active consumer's queue the others wait."""
    status = consumer.activity_status
    if status == "suspected_down":
        return "warning", "Suspected down"
    # Before 4.3 consumers of streams are `up` and yet not `active` [measured on 3.10 and 4.0].
    if status in {"waiting", "single_active_waiting"} or (status is None and consumer.active is False):
        return "idle", "Standby"
    if status in {"up", "single_active"} or consumer.active:
        return "ok", "Active" if status != "single_active" else "Single active"
    return "unknown", "Unknown"
