"""Stores the messages of a job whose target is the archive, and notices when the archive is full."""

from collections.abc import Sequence
from typing import Final

from brokers.messages.content.reading import load_queue_reader
from brokers.messages.errors import ArchiveFullError, ReplayError
from brokers.messages.models import ArchivedMessage
from brokers.messages.sending.batch import Batch, SourceMessage
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.space import ROW_BYTES, require_archive_space
from brokers.messages.store.storage import insert_messages
from brokers.registry.models import Broker

# Other jobs use the same space, so it is measured again after this many bytes.
_MEASURED_EVERY_BYTES: Final = 4 << 20


class ArchiveTarget:
    """Once `full_reason` is set, stop reading. Delivered messages are still stored, as a requeue can destroy them."""

    def __init__(self, broker: Broker, vhost: str, queue: str, by_whom: str) -> None:
        self.full_reason = ""
        self._source = (broker, vhost, queue)
        self._by_whom = by_whom
        self._reader = load_queue_reader(broker.pk, vhost, queue)
        # The rows of unfinished batches, keyed by their message's `id()`.
        self._row_ids: dict[int, int] = {}
        self._allowed_bytes = 0
        self._measure_space()

    def require_space(self) -> None:
        if self.full_reason:
            raise ReplayError(self.full_reason)

    def store(self, messages: Sequence[SourceMessage]) -> None:
        deliveries = [message.raw for message in messages]
        digests = [message.digest for message in messages]
        ids = insert_messages(*self._source, deliveries, self._by_whom, digests=digests, reader=self._reader)
        self._row_ids.update(zip(map(id, messages), ids, strict=True))
        self._allowed_bytes -= sum(delivery.size + ROW_BYTES for delivery in deliveries)
        if self._allowed_bytes <= 0:
            self._measure_space()

    def finish_batch(self, batch: Batch) -> None:
        """If the job abandoned the batch, delete its rows, because the messages stay in the queue."""
        ids = [self._row_ids.pop(id(message.source), 0) for message in batch.messages]
        if not batch.published:
            erase_messages(ArchivedMessage.objects.filter(pk__in=ids), None)

    def _measure_space(self) -> None:
        try:
            self._allowed_bytes = min(require_archive_space(), _MEASURED_EVERY_BYTES)
        except ArchiveFullError as error:
            self.full_reason = f"{error.detail} {error.remedy}"
