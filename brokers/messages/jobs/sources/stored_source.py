"""The part that is shared by the sources that read from Warren's database."""

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from itertools import compress

from brokers.jobs.models import Job
from brokers.messages.index.actions import store_put_back_messages
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.spec import Spec
from brokers.messages.models import Place
from brokers.messages.sending.batch import GONE, Batch, MessageSource, ReplayMessage, SourceMessage
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.raw_message import RawMessage

_SENT = GONE - {MessageOutcome.DELETED}


class StoredSource(MessageSource):
    """A `MessageSource` that removes each message in the transaction that records its outcome."""

    exhausted = False
    one_at_a_time = False
    has_deferred_acks = False

    def __init__(self, job: Job, spec: Spec) -> None:
        self.job = job
        self.spec = spec
        self._batches = self.iter_batches()

    @abstractmethod
    def iter_batches(self) -> Iterator[list[SourceMessage]]:
        """Yield the messages, oldest first. Raises ArchiveUnreadableError."""

    @abstractmethod
    def count_damaged(self) -> int:
        """Return how many messages were skipped because they are damaged."""

    @abstractmethod
    def claim(self, messages: Sequence[SourceMessage]) -> list[bool]:
        """Reserve the messages, and return whether each one was still available."""

    @abstractmethod
    def erase(self, messages: Sequence[SourceMessage], place: Place) -> None:
        """Remove reserved messages, which have left for `place`."""

    @abstractmethod
    def release(self, messages: Sequence[ReplayMessage]) -> None:
        """End the reservation of messages that stay."""

    def read(self) -> Sequence[SourceMessage]:
        messages = next(self._batches, None)
        self.exhausted = messages is None
        return messages or ()

    def claim_messages(self, messages: list[ReplayMessage]) -> list[ReplayMessage]:
        if not messages:
            return []
        claimed = list(compress(messages, self.claim([message.source for message in messages])))
        # The ledger records a deletion as final in this transaction.
        if deleted := [message.source for message in claimed if message.outcome is MessageOutcome.DELETED]:
            self.erase(deleted, Place.DISCARDED)
        return claimed

    def record_outcomes(self, batch: Batch) -> None:
        spec = self.spec
        if sent := [message for message in batch.messages if message.outcome in _SENT]:
            self.erase([message.source for message in sent], Place.PUT_BACK if spec.is_put_back else Place.REPLAYED)
            if spec.is_put_back:
                published = [_build_published(message) for message in sent if message.outcome is MessageOutcome.SENT]
                store_put_back_messages(self.job, spec.vhost, spec.queue, published)
        self.release([message for message in batch.messages if message.outcome not in GONE])

    def stop(self) -> None:
        self.exhausted = True

    def get_stable_digest(self, message: SourceMessage) -> bytes:
        del message
        return b""

    def renew_lock(self) -> None:
        """Do nothing, because no queue is read."""

    def remove_messages(self, messages: Sequence[SourceMessage]) -> None:
        """Do nothing, because the messages were removed when their outcomes were recorded."""

    def keep_messages(self, messages: Sequence[SourceMessage], why: str) -> None:
        """Do nothing, because reading doesn't remove a message."""

    def read_one_more(self) -> None:
        """Do nothing, because the source is read to its end."""

    def finish(self) -> None:
        """Do nothing, because no message needs to be requeued."""


def _build_published(message: ReplayMessage) -> RawMessage:
    outgoing = message.outgoing
    return RawMessage(outgoing.exchange, outgoing.routing_key, outgoing.properties, message.source.raw.body)


def build_delivery(message: RawMessage, *, redelivered: bool = False) -> Delivery:
    return Delivery(0, redelivered, message.exchange, message.routing_key, message.properties, message.body)
