"""Decides what a replay does with each message that it reads, and prepares those that it takes."""

from collections import deque
from dataclasses import dataclass

from brokers.messages.identity import hash_original_body
from brokers.messages.ledger import ledger
from brokers.messages.ledger.ledger import Entry, MessageOutcome, Repeat
from brokers.messages.ledger.redeliveries import RedeliveryCheckResult, RedeliveryTracker
from brokers.messages.sending.batch import NOT_CHOSEN, MessageSource, Preparer, ReplayMessage, SourceMessage
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.risks import RiskCheck
from brokers.messages.sending.preparing.selection_filter import PreviousReplayKeys, ReplayFilter
from brokers.messages.sending.routing.destination import Destination, explain_key_obstacle
from brokers.messages.sending.routing.exchanges import ExchangeLimitError, TargetExchanges
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp10.publishing import Publisher

# A body this large is sent alone, because the broker closes the channel if it is too big.
LARGE = 1 << 20


@dataclass(frozen=True, slots=True)
class ReplayLimits:
    """The limits at which a replay stops reading and requeues the messages that it has not sent."""

    # The most messages to replay.
    wanted: int
    # The most delivery failures.
    may_fail: int | None = None
    # Reaching `wanted` stops only the sending. Reading continues, to find redelivered messages.
    reads_all: bool = False


@dataclass(eq=False, repr=False)
class MessageIntake:
    """Sorts one pass's messages into `ready`, `arrived` and `redelivered`. The others stay in the source."""

    job_id: int
    source: MessageSource
    preparer: Preparer
    message_filter: ReplayFilter
    keys: PreviousReplayKeys
    departures: RedeliveryTracker
    limits: ReplayLimits
    exchanges: TargetExchanges
    channel: Publisher
    risks: RiskCheck

    def __post_init__(self) -> None:
        # The numbers of new messages selected, and of all new messages read.
        self.taken = 0
        self.examined = 0
        # The number of redelivered messages that got a second ledger line.
        self.came_again = 0
        self.ready: deque[ReplayMessage] = deque()
        # In-doubt messages that were found at their target. They are recorded as sent, then removed from the source.
        self.arrived: dict[tuple[int, int], SourceMessage] = {}
        # Messages that seem to have been sent already. They get a safety copy, then are removed from the source.
        self.redelivered: list[SourceMessage] = []
        # The number of this pass's first batch, which makes its publish IDs unique.
        self._first = ledger.get_next_batch_number(self.job_id)
        self._keys_made = 0

    @property
    def has_read_enough(self) -> bool:
        return self.taken >= self.limits.wanted and not self.limits.reads_all

    def add(self, incoming: SourceMessage, *, is_stopping: bool) -> None:
        """Process a message read from the source, adding it to the send buffer if it should be replayed."""
        if self.preparer.has_sent(incoming.raw):
            # It failed again. A quorum queue can put the requeued originals behind it.
            self.source.keep_messages((incoming,), NOT_CHOSEN)
            if not is_stopping and not self.has_read_enough:
                self.source.read_one_more()
            return
        if not self.message_filter.is_selected(incoming.raw):
            self.examined += 1
            self.source.keep_messages((incoming,), NOT_CHOSEN)
            return
        verdict = self.departures.classify(incoming.raw, incoming.digest)
        outcome = verdict.outcome
        if verdict.line is not None:
            # The ledger already lists it as in doubt, undelivered or held back.
            if outcome is MessageOutcome.FOUND:
                self.arrived[verdict.line] = incoming
            else:
                self.source.keep_messages(
                    (incoming,), verdict.note or f"Replay {self.job_id}: {MessageOutcome(outcome or 0).description}"
                )
            return
        if outcome is MessageOutcome.SENT:
            # Probably only the ack was lost, but so may be the dead letter of a repeated failure.
            self.redelivered.append(incoming)
            return
        if verdict.repeat is Repeat.REDELIVERED:
            self.came_again += 1
        elif not self._accept_message_if_selected(incoming):
            return
        if outcome is None and incoming.doubt:
            verdict = RedeliveryCheckResult(MessageOutcome.DOUBT, str(incoming.doubt.label), Repeat.HANDLED_EARLIER)
        self.ready.append(self._prepare_message_for_batch(incoming, verdict))

    def _accept_message_if_selected(self, incoming: SourceMessage) -> bool:
        """Count a message, and return whether to replay it. If it isn't selected or needed, it stays in the source."""
        self.examined += 1
        if self.taken >= self.limits.wanted or not self.message_filter.try_claim_digest(incoming.digest):
            self.source.keep_messages((incoming,), NOT_CHOSEN)
            return False
        self.taken += 1
        if self.taken == self.limits.wanted and not self.limits.reads_all:
            # Otherwise, each ack would trigger another delivery.
            self.source.stop()
        return True

    def _prepare_message_for_batch(self, incoming: SourceMessage, verdict: RedeliveryCheckResult) -> ReplayMessage:
        outcome = verdict.outcome
        note = verdict.note
        self._keys_made += 1
        key = self.keys.pop_key(incoming.digest)
        outgoing = self.preparer.prepare(incoming.raw, f"{self._first}-{self._keys_made}", key)
        if outcome is None:
            outcome, note = self._get_initial_outcome(incoming.raw, outgoing)
            self.risks.add(outgoing, is_sent=not note)
        entry = Entry(
            incoming.digest,
            outgoing.exchange,
            outgoing.routing_key,
            len(incoming.raw.body),
            incoming.raw.redelivered,
            outgoing.delivery_count,
            outgoing.replays,
            note=note,
            key=outgoing.key,
            message_id=outgoing.message_id,
            lasting=self.source.get_stable_digest(incoming),
            publish_id=outgoing.publish_id,
            repeat=verdict.repeat,
            body_id=outgoing.body_id,
            is_unchanged=outgoing.is_unchanged,
            ttl_ms=incoming.ttl_ms,
            doubt=incoming.doubt,
        )
        if outgoing.edited_body is not None:
            entry.sent_body = hash_original_body(outgoing.properties, outgoing.edited_body)
        body = incoming.raw.body if outgoing.edited_body is None else outgoing.edited_body
        return ReplayMessage(incoming, entry, outgoing, outcome, body, len(body) >= LARGE)

    def _get_initial_outcome(self, message: Delivery, outgoing: Outgoing) -> tuple[MessageOutcome, str]:
        if obstacle := self.risks.find_obstacle(message, outgoing):
            return MessageOutcome.HELD, obstacle
        if self.preparer.deletes:
            return MessageOutcome.DELETED, ""
        if not self.channel.can_publish(outgoing.properties):
            return MessageOutcome.HELD, "The headers would exceed RabbitMQ's limit once the replay headers are added."
        if outgoing.destination.is_own_route:
            return self._set_up_route(outgoing.destination)
        if not self.exchanges.exists(outgoing.exchange):
            return MessageOutcome.UNROUTABLE, "The exchange does not exist."
        return MessageOutcome.INTENT, ""

    def _set_up_route(self, destination: Destination) -> tuple[MessageOutcome, str]:
        try:
            if self.exchanges.set_up_route(destination):
                return MessageOutcome.INTENT, ""
        except ExchangeLimitError as error:
            return MessageOutcome.HELD, explain_key_obstacle(error.detail, must_keep_key=destination.must_keep_key)
        return MessageOutcome.UNROUTABLE, "The target queue does not exist, or is exclusive."
