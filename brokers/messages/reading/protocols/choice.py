"""Decides how one read gets each of a queue's messages, and remembers what the read finds out."""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final

from django.db.models import Q

from brokers.core import clock
from brokers.jobs.models import LIVE
from brokers.messages.ledger.replay_job import get_exclusive_jobs
from brokers.messages.models import LedgerBatch, ProtocolQuestion, load_queue_protocol
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.protocols.comparison import Comparison
from brokers.messages.reading.protocols.handlers import Handlers
from brokers.messages.reading.protocols.traffic import has_had_amqp10
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import ClosedError
from brokers.rabbitmq.amqp.properties import get_original
from brokers.rabbitmq.amqp10.connection import has_amqp10
from brokers.rabbitmq.amqp10.conversion import is_conversion_error, is_unconvertible, was_published_over_amqp10
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.models import Broker

_MQTT_QUEUE: Final = "mqtt-subscription-"
_HAS_MQTT_5: Final = (3, 13)
_REQUEUED_WITHIN_S: Final = 0.5
_BLOCKED: Final = "RabbitMQ is blocking publishers, so Warren can’t compare this message’s two forms. Try again later."


class ConversionError(ClosedError):
    """RabbitMQ has closed the connection at a message that it can't convert. The next read avoids that."""

    def __init__(self, cause: BrokerError) -> None:
        super().__init__(cause.kind, cause.detail, "Try again.")


def retry_after_conversion_error[T](read: Callable[[], T]) -> T:
    """Each protocol can fail once."""
    for _ in Protocol:
        try:
            return read()
        except ConversionError:
            clock.sleep(_REQUEUED_WITHIN_S)
    return read()


class UnreadableQueueError(ResponseError):
    def __init__(self, queue: str) -> None:
        super().__init__(
            ErrorKind.REFUSED_REQUEST,
            f"RabbitMQ closes the connection when it delivers some messages of {queue}, and trying again could take "
            "messages over their delivery limit.",
            "Archive or replay the messages. If that is refused too, remove the queue’s delivery limit.",
        )


@dataclass(frozen=True, slots=True)
class Survey:
    """Extra reads of the messages that a read will get. Both functions requeue them in order, and raise BrokerError.

    `read` yields batches. `isolate` returns a protocol that can carry each message.
    """

    read: Callable[[ReadProtocols], Iterator[list[Delivery]]]
    isolate: Callable[[], list[Protocol]]


class ProtocolChoice:
    """Call `choose` before a read, and `finish` after it.

    An automatic read passes `asks_broker=False`. A job passes its ID, and the ID of a job whose doubts it resolves.
    """

    def __init__(
        self, broker: Broker, vhost: str, queue: str, *, asks_broker: bool = True, job_ids: tuple[int | None, ...] = ()
    ) -> None:
        self.row = load_queue_protocol(broker.pk, vhost, queue)
        # Whether the read got a message that its survey hadn't.
        self.has_missed_messages = False
        self._broker = broker
        self._asks_broker = asks_broker
        self._job_ids = job_ids
        self._chosen = Protocol(self.row.chosen) if self.row.chosen else None
        self._handlers = Handlers(broker.pk, vhost, queue, self._chosen)
        self._common: Protocol | None = Protocol.AMQP091
        self._comparison: Comparison | None = None
        self._is_per_message = False
        self._has_amqp10 = False
        self._checks_mqtt = False
        self._unfinished_job = ""
        self._question = ""
        self._read_count = 0
        # The protocols that may fail for one of the messages that were read.
        self._unproven: set[Protocol] = set()
        self._connection: Connection | None = None

    def choose(self, connection: Connection, survey: Survey | None, handler: Protocol | None = None) -> ReadProtocols:
        """`survey` is None if reading the messages twice isn't safe. Raises BrokerError.

        A caller that consumes the messages itself passes its protocol as `handler`.
        """
        version = connection.server_version
        self._has_amqp10 = has_amqp10(version)
        has_mqtt_5 = parse_major_minor_version(version) >= _HAS_MQTT_5
        self._checks_mqtt = has_mqtt_5 and not handler and not self.row.accepts_differences
        if self._has_amqp10:
            self._common = handler or self._keep_protocol_of_unfinished_job(self._find_common_protocol())
        if not self._has_amqp10 or (self._common and self._common not in self.row.failed_over):
            may_fail = self._has_amqp10 and has_had_amqp10(self._broker, asks_broker=False)
            protocols = ReadProtocols(self._common or Protocol.AMQP091, may_fail=may_fail)
        else:
            self._is_per_message = True
            protocols = self._plan_each_message(connection, survey) if survey else self._choose_one_protocol()
        self._connection = connection
        return replace(protocols, adapt=self.adapt)

    def choose_for_stream(self, version: str) -> Protocol:
        """A stream stores every message in its 1.0 form, so that form is exact for all handlers."""
        self._has_amqp10 = has_amqp10(version)
        if not self._has_amqp10:
            return Protocol.AMQP091
        is_amqp091 = self._find_common_protocol() is Protocol.AMQP091 and not self.row.failed_over
        return Protocol.AMQP091 if is_amqp091 else Protocol.AMQP10

    def adapt(self, message: Delivery) -> Delivery:
        """Return a delivery's exact form, or the delivery with an obstacle."""
        self._read_count += 1
        if self._is_per_message:
            message = self._find_exact_form(message)
        if self._checks_mqtt and self._is_for_mqtt(message):
            return self._hold(message, ProtocolQuestion.MQTT)
        return replace(message, obstacle=self._unfinished_job) if self._unfinished_job else message

    def record_failure(self, error: BrokerError, protocol: Protocol | None = None) -> bool:
        """Return whether RabbitMQ has failed to convert a message, and another read can avoid that."""
        if not self._has_amqp10 or not is_conversion_error(error):
            return False
        row = self.row
        if protocol is None:
            companion = self._connection and self._connection.companion
            protocol = Protocol.AMQP10 if companion and companion.error is error else Protocol.AMQP091
        if protocol in row.failed_over:
            row.save_changes(lost_deliveries=row.lost_deliveries + 1)
            return False
        row.save_changes(failed_over=[*row.failed_over, protocol.value])
        return True

    @contextmanager
    def watch(self) -> Iterator[None]:
        """Read in this block. It raises ConversionError if another read can avoid the error."""
        try:
            yield
        except BrokerError as error:
            if self.record_failure(error):
                raise ConversionError(error) from error
            raise

    def finish(self, ready: int | None) -> None:
        """`ready` is the queue's length before the read, if the read has ended without an error."""
        is_whole = ready is not None and self._read_count >= ready
        if self._question or is_whole:
            self.row.save_changes(question=self._question)
        if is_whole and self._is_per_message:
            failed_over = [one for one in self.row.failed_over if one in self._unproven]
            if failed_over != self.row.failed_over:
                self.row.save_changes(failed_over=failed_over, lost_deliveries=0)

    @property
    def _has_unknown_failure(self) -> bool:
        """Whether a planned read has failed too, so that Warren doesn't know what AMQP 0-9-1 can't carry."""
        return self.row.lost_deliveries > 0 and self.row.failed_over == [Protocol.AMQP091]

    def _is_for_mqtt(self, message: Delivery) -> bool:
        if _MQTT_QUEUE.encode() in message.properties:
            return self._handlers.find_source(message).startswith(_MQTT_QUEUE)
        return self.row.queue.startswith(_MQTT_QUEUE)

    def _find_common_protocol(self) -> Protocol | None:
        common = self._handlers.find_common_protocol()
        if common is Protocol.AMQP091 or self._chosen or has_had_amqp10(self._broker, asks_broker=self._asks_broker):
            return common
        # A 0-9-1 consumer without statistics can look like a 1.0 consumer.
        return Protocol.AMQP091

    def _keep_protocol_of_unfinished_job(self, wanted: Protocol | None) -> Protocol | None:
        """A ledger recognizes its messages only in the form in which it has read them."""
        row = self.row
        last = Protocol(row.last_used) if row.last_used else None
        if last is wanted:
            return wanted
        is_unfinished = Q(state__in=LIVE, pk__in=LedgerBatch.objects.values("job_id")) | Q(counts__in_doubt__gt=0)
        jobs = get_exclusive_jobs(self._broker.pk, row.vhost, row.queue).filter(is_unfinished)
        ids = set(jobs.values_list("pk", flat=True))
        if not ids:
            row.save_changes(last_used=wanted or "")
            return wanted
        if last and ids.isdisjoint(self._job_ids):
            self._unfinished_job = f"The consumers’ protocol has changed. First finish or resolve job {min(ids)}."
        return last

    def _choose_one_protocol(self) -> ReadProtocols:
        preferred = self._common or self._chosen or Protocol.AMQP10
        for protocol in (preferred, preferred.other):
            if protocol not in self.row.failed_over:
                return ReadProtocols(protocol, may_fail=True)
        raise UnreadableQueueError(self.row.queue)

    def _plan_each_message(self, connection: Connection, survey: Survey) -> ReadProtocols:
        readable = self._find_readable_protocols(survey)
        if self._common is Protocol.AMQP10:
            return _build_read_protocols(readable)
        try:
            batches = survey.read(_build_read_protocols(readable) if readable else ReadProtocols(Protocol.AMQP10))
            return _build_read_protocols([one for batch in batches for one in self._plan_batch(connection, batch)])
        except BrokerError as error:
            if not self.record_failure(error, Protocol.AMQP10):
                raise
        return self._plan_each_message(connection, survey)

    def _find_readable_protocols(self, survey: Survey) -> list[Protocol]:
        """Return 1.0 for each message that it can carry, or an empty list if it has never failed."""
        if Protocol.AMQP10 not in self.row.failed_over:
            return []
        if Protocol.AMQP091 in self.row.failed_over:
            return survey.isolate()
        try:
            messages = (message for batch in survey.read(ReadProtocols()) for message in batch)
            return [Protocol.AMQP091 if is_unconvertible(one.properties) else Protocol.AMQP10 for one in messages]
        except BrokerError as error:
            if not self.record_failure(error, Protocol.AMQP091):
                raise
        return survey.isolate()

    def _plan_batch(self, connection: Connection, messages: list[Delivery]) -> list[Protocol]:
        """Return the protocol over which to read each of these messages again. Raises BrokerError."""
        self._comparison = self._comparison or Comparison(connection)
        if self._has_unknown_failure:
            return [Protocol.AMQP10] * len(messages)
        planned = []
        undecided = []
        for message in messages:
            protocol: Protocol | None = Protocol.AMQP091
            if get_original(message.properties):
                is_native = was_published_over_amqp10(message.properties)
                protocol = Protocol.AMQP10 if is_native else self._find_handler(message)
            if protocol is None:
                undecided.append(message)
            planned.append(protocol or Protocol.AMQP091)
        self._comparison.add(undecided)
        return planned

    def _find_handler(self, message: Delivery) -> Protocol | None:
        return self._common or self._handlers.find_protocol(message)

    def _find_exact_form(self, message: Delivery) -> Delivery:
        protocol = Protocol.AMQP10 if get_original(message.properties) else Protocol.AMQP091
        is_native = protocol is Protocol.AMQP10 and was_published_over_amqp10(message.properties)
        is_only_form = is_native or is_unconvertible(message.properties)
        if is_only_form:
            self._unproven.add(protocol.other)
        if self._has_unknown_failure:
            self._unproven.add(Protocol.AMQP091)
        # This comes first, because a null application property `x-…` looks like a null annotation over 0-9-1.
        if protocol is Protocol.AMQP091 and self._comparison and (form := self._comparison.choose_form(message)):
            return form
        if is_only_form:
            return message
        handler = self._find_handler(message)
        if handler is protocol:
            return message
        if handler is None and self._comparison and self._comparison.is_blocked:
            return replace(message, obstacle=_BLOCKED)
        self.has_missed_messages |= self._comparison is not None and handler is not None
        return self._hold(message, ProtocolQuestion.OTHER_PROTOCOL if handler else ProtocolQuestion.PROTOCOL)

    def _hold(self, message: Delivery, question: ProtocolQuestion) -> Delivery:
        self._question = question.value
        return replace(message, obstacle=str(question.label))


def _build_read_protocols(planned: list[Protocol]) -> ReadProtocols:
    if len(set(planned)) == 1:
        return ReadProtocols(planned[0], max_count=len(planned))
    return ReadProtocols(Protocol.AMQP10, deque(planned), max_count=len(planned))
