"""The rows of a queue's consumer table."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from brokers.core.text import formats
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY
from brokers.rabbitmq.connections.stuck_consumers import HeldMessages, is_consumer_stuck
from brokers.rabbitmq.management.channels import ChannelInfo, ConnectionInfo
from brokers.rabbitmq.management.structs import Consumer
from dashboard.common.queues.definition import format_arguments


@dataclass(frozen=True, slots=True)
class ConsumerRow:
    """A row in a queue's consumer table.

    - `word` is the label for the consumer's state.
    - `client` is the name that the client gave its connection.
    - `handle` is an opaque connection ID for URLs, which hides the client's address.
    - `pace` is the ack rate, or the delivery rate if the consumer uses automatic acks.
    - `shared` is the number of consumers on the channel, if there are several. In that case, `unacked` and `pace` are
      totals for the channel.
    - `unknown` is the explanation to show if a value is missing.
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
    product: str = ""
    version: str = ""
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
        return self.client or self.tag or "(no tag)"

    @property
    def short_connection_id(self) -> str:
        """The short form of the connection's opaque ID, as used in the URL of its page."""
        return self.handle[:20]

    @property
    def tooltip(self) -> str:
        """The tooltip, with the details that don't fit into the row."""
        parts = (("Consumer tag", self.tag), ("Client", self.product), ("Channel", self.channel), *self.arguments)
        return " · ".join(f"{label}: {text}" for label, text in parts if text)

    @property
    def stuck_consumer_description(self) -> str:
        """The text after a stuck consumer's name, such as `has 5 unacked messages and is not acking.`"""
        where = f"on {self.host} " if self.host else ""
        return f"{where}has {self.unacked} unacked message{'' if self.unacked == '1' else 's'} and is not acking."


def list_stuck_consumers(consumers: Sequence[ConsumerRow] | None) -> tuple[ConsumerRow, ...]:
    return tuple(consumer for consumer in consumers or () if consumer.stuck)


def build_consumer_row(consumer: Consumer) -> ConsumerRow:
    channel = consumer.channel
    icon, word = _get_activity_status(consumer)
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
        arguments=format_arguments(arguments),
        connection=channel.connection_name or "",
        host=channel.peer_host or "",
    )


def add_connection_details(row: ConsumerRow, connection: ConnectionInfo) -> ConsumerRow:
    """Return the row with its connection name and client version. Warren's own consumer is labeled as such."""
    properties = connection.client_properties
    if isinstance(properties, dict) and NONCE_PROPERTY in properties:
        return replace(row, client=connection.client_provided_name, is_warren=True, icon="notice", word="Warren’s own")
    product, version = connection.client_product_and_version
    return replace(row, client=connection.client_provided_name, product=product, version=version)


def add_channel_stats(
    row: ConsumerRow, consumer: Consumer, channel: ChannelInfo, *, stalled: bool, is_slow: bool = False
) -> ConsumerRow:
    """Return a copy of a consumer's row with its channel's unacked count and message rate filled in.

    Also flag the consumer if it is stuck, which depends partly on whether its queue is `stalled` or has long jobs.
    """
    unacked, stats = channel.messages_unacknowledged, channel.stats
    manual = row.acks != "automatic"
    pace = stats.ack_rate if manual else stats.deliver_rate
    many = channel.consumer_count or 0
    kept = HeldMessages(unacked, consumer.prefetch_count, stats.ack_rate, stats.average_ack_rate)
    filled = replace(
        row,
        unacked="" if unacked is None else formats.format_count(unacked),
        pace="" if pace is None else formats.format_rate(pace),
        shared=many if many > 1 else 0,
        prefetch_used=min(1.0, unacked / kept.limit) if unacked is not None and kept.limit else None,
    )
    if not manual or row.is_warren or (is_slow and not stalled) or not is_consumer_stuck(kept, stalled=stalled):
        return filled
    return replace(filled, stuck=True, icon="warning", word="Stuck")


def clear_stuck_flag(row: ConsumerRow) -> ConsumerRow:
    """Return the row of a consumer that isn't acking, but may be slow, or be rejecting or requeuing its messages."""
    return replace(row, stuck=False, word="Not acking") if row.stuck else row


def redact_hosts(row: ConsumerRow) -> ConsumerRow:
    """Remove hosts and ports, for users who can see only some vhosts."""
    return replace(row, channel="", connection="", host="")


def _get_activity_status(consumer: Consumer) -> tuple[str, str]:
    """Return the icon and label of a consumer's status, such as Active or Standby."""
    status = consumer.activity_status
    if status == "suspected_down":
        return "warning", "Suspected down"
    # Before 4.3, stream consumers are reported as `up` but not `active` (observed on 3.10 and 4.0).
    if status in {"waiting", "single_active_waiting"} or (status is None and consumer.active is False):
        return "idle", "Standby"
    if status in {"up", "single_active"} or consumer.active:
        return "ok", "Active" if status != "single_active" else "Single active"
    return "unknown", "Unknown"
