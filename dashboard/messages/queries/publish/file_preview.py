"""Summarizes a file of messages and predicts which queues will receive them."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from brokers.core.text.formats import format_size
from brokers.messages.files.formats import FileFormat
from brokers.messages.files.read import FileMessage
from brokers.rabbitmq.amqp.properties import decode_properties
from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import Loss
from dashboard.operations.queries.publish_losses import Arrivals
from dashboard.operations.queries.queue_counter import QueueCounter

_MAX_LISTED_QUEUES: Final = 10


@dataclass(slots=True)
class FilePreview:
    """Message counts for a file. `losses` has what full queues would drop to make room for its messages."""

    count: int = 0
    body_bytes: int = 0
    expiring: int = 0
    formats: set[FileFormat] = field(default_factory=set)
    queues: Counter[str] = field(default_factory=Counter)
    unroutable: int = 0
    first_unroutable: str = ""
    losses: tuple[Loss, ...] = ()

    @property
    def body_size(self) -> str:
        return format_size(self.body_bytes)

    @property
    def format_names(self) -> str:
        return ", ".join(sorted(self.formats))

    @property
    def has_header_types(self) -> bool:
        return self.formats == {FileFormat.WARREN}

    @property
    def listed_queues(self) -> list[tuple[str, int]]:
        return self.queues.most_common(_MAX_LISTED_QUEUES)

    @property
    def unlisted_queue_count(self) -> int:
        return max(0, len(self.queues) - _MAX_LISTED_QUEUES)


def build_file_preview(broker: Broker, vhost: str, exchange: str, entries: Iterable[FileMessage]) -> FilePreview:
    """Raises BrokerError."""
    preview = FilePreview()
    with QueueCounter(broker, patient=True) as counter:
        arrivals = Arrivals(counter, vhost, exchange)
        for entry in entries:
            preview.count += 1
            preview.body_bytes += len(entry.message.body)
            preview.expiring += decode_properties(entry.message.properties).expiration is not None
            preview.formats.add(entry.format)
            queues = arrivals.add(entry.message)
            preview.queues.update(sorted(queues))
            if not queues:
                key = entry.message.routing_key.decode(errors="replace")
                preview.unroutable += 1
                preview.first_unroutable = preview.first_unroutable or f"{entry.location}, routing key {key!r}"
        preview.losses = arrivals.find_losses()
    return preview
