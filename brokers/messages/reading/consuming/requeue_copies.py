"""Stores the messages of a quorum queue that a requeue could destroy.

No check of a policy closes every race: the limit can return right after the check, and RabbitMQ can report a policy
that the queue ignores. A copy stays until a later read finds the message, or `requeue_verdicts` decides.
"""

import logging
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from operator import itemgetter
from typing import Final

from django.db.models import QuerySet

from brokers.core import clock
from brokers.core.large_tables import match_ids
from brokers.messages.batching import BATCH_BYTES
from brokers.messages.identity import hash_message
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.messages.reading.queues.facts import QueueInfo, fetch_as_either_user
from brokers.messages.reading.queues.planning import RequeueMethod, can_requeue_safely, compute_delivery_limit
from brokers.messages.store import storage
from brokers.messages.store.contents import erase_messages, read_content
from brokers.messages.store.safety_copies import REQUEUED, store_safety_copies
from brokers.messages.store.space import is_disk_low
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp10.switching import ConsumingChannel
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# A followed queue is read again within this time.
PROOF_WITHIN_MS: Final = 15 * clock.MINUTE_MS
_BATCH: Final = 500


def get_requeue_copies(broker_id: int, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's copies, including those that have become safety copies."""
    return ArchivedMessage.objects.filter(broker=broker_id, vhost=vhost, queue=queue, place=Place.COPY, note=REQUEUED)


def delete_requeue_copies(ids: Sequence[int]) -> None:
    for start in range(0, len(ids), _BATCH):
        rows = ArchivedMessage.objects.filter(match_ids(ids[start : start + _BATCH]))
        erase_messages(rows, None, only_from=[Place.COPY])


def delete_copies_of_rescued_messages(
    broker_id: int, vhost: str, queue: str, rescued: Iterable[ArchivedMessage]
) -> None:
    """Delete the copies of messages that a safety queue has caught."""
    ids = get_requeue_copies(broker_id, vhost, queue).values_list("pk", flat=True)
    copies = defaultdict(list)
    for row in storage.iter_loaded_messages(ids):
        copies[storage.compute_rescue_digest(read_content(row), queue)].append(row.pk)
    digests = [bytes(row.rescue_digest or b"") for row in rescued]
    delete_requeue_copies([copies[digest].pop() for digest in digests if digest and copies[digest]])


def find_lowest_limit(info: QueueInfo, policies: VhostPolicies) -> int | None:
    """Return the lowest delivery limit that a queue would have under any one of the policies, or under none."""
    queue = info.record
    definitions = [
        policy.keys
        for policy in (*policies.policies, *policies.operator_policies)
        if find_matching_policy([policy], queue.vhost, queue.name, queue.type)
    ]
    limits = [compute_delivery_limit(info.facts.version, queue.declared_arguments, one) for one in ({}, *definitions)]
    return min((limit for limit in (*limits, info.facts.delivery_limit) if limit is not None), default=None)


class RequeueCopies:
    """Follows the deliveries of one read.

    A message that survives only while a policy lifts the limit is stored before its requeue. The other requeued
    messages wait in a buffer until the read has ended, in case a new policy has brought a lower limit.
    """

    def __init__(self, broker: Broker, info: QueueInfo) -> None:
        # If this becomes true, the read must stop requesting messages.
        self.is_disk_low = False
        self._broker = broker
        self._info = info
        self._vhost = info.record.vhost
        self._queue = info.record.name
        self._limit = find_lowest_limit(info, info.policies)
        self._began_ms = clock.now_ms()
        self._unsettled: defaultdict[ConsumingChannel, dict[int, Delivery]] = defaultdict(dict)
        self._within_limit = DeliveryBuffer()
        self._at_risk: list[Delivery] = []
        self._at_risk_size = 0
        self._has_stored = False
        self._survivors: list[int] = []

    def receive(self, channel: ConsumingChannel, messages: Sequence[Delivery]) -> None:
        self._unsettled[channel].update({message.tag: message for message in messages})
        if not self._earlier_copies:
            return
        for message in messages:
            if message.redelivered and (copies := self._earlier_copies.get(hash_message(message))):
                self._match_copy(copies, storage.read_delivery_count(message) or 0)
        if len(self._survivors) >= _BATCH:
            self._delete_copies_of_survivors()

    def acknowledge(self, channel: ConsumingChannel, tags: Iterable[int]) -> None:
        unsettled = self._unsettled[channel]
        for tag in tags:
            unsettled.pop(tag, None)

    def hold(self, channel: ConsumingChannel, tag: int) -> None:
        """Note that a message will be requeued."""
        if (message := self._unsettled[channel].pop(tag, None)) is not None:
            self._add(message)

    def store_before_requeue(self) -> None:
        """Store what is at risk, assuming that all messages without an ack are requeued."""
        for unsettled in self._unsettled.values():
            while unsettled:
                self._add(unsettled.pop(next(iter(unsettled))))
        self._store()

    def apply_policies(self, policies: VhostPolicies) -> None:
        """Store the buffered messages that are over the limit of a new policy."""
        limit = find_lowest_limit(self._info, policies)
        if limit is None or (self._limit is not None and limit >= self._limit):
            return
        self._limit = limit
        buffered = self._within_limit
        self._within_limit = DeliveryBuffer()
        while batch := buffered.pop_batch():
            for message in batch:
                self._add(message)
        self._store()

    def finish(self, *, is_requeued: bool) -> None:
        """Call this when the read has ended. `is_requeued` is false if RabbitMQ may still hold its messages."""
        self.store_before_requeue()
        if self._within_limit:
            self._check_policies()
        self._delete_copies_of_survivors()
        if self._has_stored:
            # The drop counter is compared from the first of these times to the second.
            times = {"archived_ms": self._began_ms, "left_ms": clock.now_ms() if is_requeued else None}
            copies = get_requeue_copies(self._broker.pk, self._vhost, self._queue)
            copies.filter(archived_ms__gte=self._began_ms).update(**times, expires_ms=clock.now_ms() + PROOF_WITHIN_MS)

    @cached_property
    def _earlier_copies(self) -> dict[bytes, list[tuple[int, int]]]:
        """The delivery count and ID of each copy, in ascending order, by digest."""
        found = defaultdict(list)
        copies = get_requeue_copies(self._broker.pk, self._vhost, self._queue)
        for pk, digest, count in copies.values_list("pk", "digest", "delivery_count").iterator():
            found[bytes(digest)].append((count or 0, pk))
        return {digest: sorted(identical) for digest, identical in found.items()}

    def _match_copy(self, copies: list[tuple[int, int]], delivery_count: int) -> None:
        """A delivery count never falls, so an identical message with a lower one is another message."""
        if end := bisect_right(copies, delivery_count, key=itemgetter(0)):
            self._survivors.append(copies.pop(end - 1)[1])

    def _add(self, message: Delivery) -> None:
        version = self._info.facts.version
        count = storage.read_delivery_count(message)
        if not can_requeue_safely(version, "quorum", self._limit, count, RequeueMethod.CLOSE):
            self._at_risk.append(message)
            self._at_risk_size += message.size
        elif not can_requeue_safely(version, "quorum", 0, count):
            self._within_limit.append(message)
        if len(self._at_risk) >= _BATCH or self._at_risk_size >= BATCH_BYTES:
            self._store()
            self.is_disk_low = is_disk_low()

    def _store(self) -> None:
        copies = [(message, REQUEUED) for message in self._at_risk]
        store_safety_copies(self._broker, self._vhost, self._queue, copies, "", hidden_ms=PROOF_WITHIN_MS)
        self._has_stored |= bool(copies)
        self._at_risk = []
        self._at_risk_size = 0

    def _check_policies(self) -> None:
        version = self._info.policies.version
        try:
            _, policies = fetch_as_either_user(self._broker, lambda api: VhostPolicies.fetch(api, self._vhost, version))
        except BrokerError as error:
            logger.warning("Could not check the delivery limit of %s after a read: %s", self._queue, error.detail)
        else:
            self.apply_policies(policies)

    def _delete_copies_of_survivors(self) -> None:
        delete_requeue_copies(self._survivors)
        self._survivors = []
