"""One look at a queue at a time, and the policy that protects its letters meanwhile.

Whoever reads a queue has a row of `QueueHold` under a lease. What is set on the broker stands in that row before it is
set, so that `end_abandoned` can remove it after a process died. Letters that RabbitMQ has sent to the safety queue by
then go to the inbox.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from django.db import IntegrityError, transaction

from brokers import leases
from brokers.jobs.models import Job, JobState
from brokers.leases import Lease
from brokers.messages import inbox_storage, safety_net
from brokers.messages.errors import MessagesError
from brokers.messages.identity import digest_of
from brokers.messages.look_plan import Guard
from brokers.messages.models import InboxLetter, Place, QueueHold
from brokers.messages.replay import safety_queue_letters
from brokers.messages.replay.replay_job import source_of
from brokers.messages.vhost_policies import GUARD_NAME
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.errors import AnswerError, BrokerError
from brokers.rabbitmq.structs import Policy
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# A look holds letters for up to a minute; what is longer ago was abandoned.
LEASE_MS = 90_000
_RENEW_S = 15.0
# How often it is written how many letters were read.
_TELL_S = 1.0
_PATIENCE_S = 5.0
_RESCUED = (
    "RabbitMQ removed this message from the queue while Warren was reading, and would have dropped or dead-lettered it."
)


class QueueBusyError(MessagesError):
    """Somebody else reads the queue now. `sentence` says who, and what to do."""


class QueueLock:
    """The right to read a queue. `protect` sets the policy of a look plan's guard until the hold ends.

    `in_doubt`: letters of the inbox that may be in the queue too, since the process that took them died.
    """

    def __init__(self, broker: Broker, row: QueueHold, lease: Lease) -> None:
        self.broker = broker
        self.in_doubt: Sequence[InboxLetter] = ()
        # How many letters RabbitMQ would have destroyed on their return, and are in the inbox now.
        self.rescued = 0
        self._row = row
        self._lease = lease
        self._renewed_at = time.monotonic()

    @property
    def returned(self) -> int:
        """How many letters at the head of a quorum queue were returned by looks: see `QueueHold`."""
        return self._row.returned

    def has_returned(self, count: int, head_count: int | None = None, ready: int | None = None) -> None:
        """Note how many letters at the head were returned; those of before are among them, or are gone.

        `head_count`: the delivery count that the first one has since; `ready`: how many letters the queue has.
        """
        self._row.returned, self._row.head_count, self._row.there = count, head_count, ready
        self._row.looked_ms = leases.now_ms()

    def note(self, letter: Delivery, why: str) -> str:
        """Return the note of a letter that has to be stored: why, and whether the inbox may have it already."""
        letter_digest = digest_of(letter)
        is_double = letter.redelivered and any(bytes(row.digest) == letter_digest for row in self.in_doubt)
        return f"{why} {inbox_storage.MAY_BE_DOUBLE}" if is_double else why

    def still_held(self, **changes: object) -> bool:
        """Renew the lease, and write `changes`; return False where another process took the queue over."""
        self._renewed_at = time.monotonic()
        return self._lease.renew(**changes)

    def renew(self, **changes: object) -> None:
        """Let the lease last, and write `changes`. Raises QueueBusyError where another process took the queue over."""
        if not self.still_held(**changes):
            raise QueueBusyError(f"This process stalled, and another process took over {self._row.queue}.")

    def beat(self) -> None:
        """Renew the lease in time. To be called often. Raises QueueBusyError as `renew` does."""
        if time.monotonic() - self._renewed_at > _RENEW_S:
            self.renew()

    def has_read(self, count: int) -> None:
        """Let others know how many letters were read by now. To be called often."""
        if time.monotonic() - self._renewed_at > _TELL_S:
            self.renew(read=count)

    def protect(self, guard: Guard, in_force: Policy | None) -> bool:
        """Set the policy of a guard where it is one; `in_force` is the policy that the queue has now.

        False where the broker refuses it, or where an old one could not be removed. Raises QueueBusyError where another
        process took the queue over, and BrokerError.
        """
        if guard not in {Guard.RAISED_LIMIT, Guard.SAFETY_QUEUE}:
            return True
        row = self._row
        if row.policy or row.safety_queue:
            return False
        token = secrets.token_hex(4)
        row.policy = f"{GUARD_NAME}{token}"
        row.safety_queue = f"warren.safety.{token}" if guard is Guard.SAFETY_QUEUE else ""
        self.renew(policy=row.policy, safety_queue=row.safety_queue)
        try:
            safety_net.set_up(self.broker, row, guard, in_force)
        except AnswerError as error:
            logger.info(
                "No policy protects the messages in %s while they are being read: %s", row.queue, error.sentence
            )
            self.remove_guard()
            return False
        return True

    def remove_guard(self) -> None:
        """Remove policy and safety queue. What can't be removed now stays in the row, and `end_abandoned` tries again.

        Letters of the safety queue go to the inbox.
        """
        row = self._row
        if not row.policy and not row.safety_queue:
            return
        stored: list[int] = []
        try:
            safety_net.remove(self.broker, row, lambda letters: stored.extend(self._rescue(letters)))
        except BrokerError as error:
            row.guard_problem = error.sentence
            logger.warning("Could not remove %s from the broker yet: %s", row.guard_words, error.sentence)
        else:
            row.policy = row.safety_queue = row.guard_problem = ""
            # The connection was closed in order: the broker has heard every acknowledgement.
            InboxLetter.objects.filter(pk__in=stored).update(acknowledged=True)
        self._lease.renew(policy=row.policy, safety_queue=row.safety_queue, guard_problem=row.guard_problem)

    def _rescue(self, letters: Sequence[Delivery]) -> list[int]:
        """Store letters of the safety queue in the inbox; return their ids there."""
        row, notes = self._row, [self.note(letter, _RESCUED) for letter in letters]
        stored = inbox_storage.store(self.broker, row.vhost, row.queue, letters, "", notes)
        safety_queue_letters.judge(self.broker.pk, row.vhost, row.queue, stored)
        self.rescued += sum(letter.place == Place.HERE for letter in stored)
        if time.monotonic() - self._renewed_at > _RENEW_S:
            self.still_held()
        return [letter.pk for letter in stored]

    def end(self) -> None:
        """Remove what was set, and let others read. What can't be removed now is left to `end_abandoned`.

        Where another process took the queue over, its letters and its row are left alone.
        """
        if self.still_held():
            inbox_storage.restore_unconfirmed(self.broker, self._row.vhost, self._row.queue)
        self.remove_guard()
        if self._row.returned or self._row.policy or self._row.safety_queue:
            self._lease.release(**self._kept())
        else:
            self._lease.row.filter(claim=self._lease.token).delete()

    def _kept(self) -> dict[str, object]:
        row = self._row
        return {
            "returned": row.returned,
            "head_count": row.head_count,
            "there": row.there,
            "looked_ms": row.looked_ms,
        }


@contextmanager
def lock(broker: Broker, vhost: str, queue: str, *, job_id: int | None = None) -> Iterator[QueueLock]:
    """Hold a queue for one look, or for the job that works on it.

    Raises QueueBusyError where somebody else still reads it after some seconds.
    """
    job = Job.objects.filter(source=source_of(broker.pk, vhost, queue), state=JobState.RUNNING).first()
    if job is not None and job.pk != job_id:
        raise QueueBusyError(f"Job {job.pk} is using {queue}. Pause the job, or wait for it to end.")
    row, lease = _take(broker, vhost, queue, job_id)
    hold = QueueLock(broker, row, lease)
    try:
        hold.in_doubt = inbox_storage.in_doubt(broker, vhost, queue)
        # What a process left behind that died.
        hold.remove_guard()
        yield hold
        # Whoever ends in order has closed the connection, so that the broker has heard every acknowledgement. Letters
        # in doubt stay so: of them only `inbox.take` can tell whether they came again.
        if hold.still_held():
            inbox_storage.unacknowledged(broker, vhost, queue).filter(read_since=None).update(acknowledged=True)
    finally:
        hold.end()


def letters_read(broker: Broker, vhost: str, queue: str) -> int | None:
    """Return how many letters of a queue were read by now, None where nobody reads it."""
    rows = QueueHold.objects.filter(broker=broker, vhost=vhost, queue=queue, claimed_until_ms__gt=leases.now_ms())
    return rows.values_list("read", flat=True).first()


def left_by_looks(broker: Broker, vhost: str, queue: str) -> QueueHold:
    """Return what looks left behind in a quorum queue, as the row tells it."""
    row = QueueHold.objects.filter(broker=broker, vhost=vhost, queue=queue).first()
    return row or QueueHold(broker=broker, vhost=vhost, queue=queue)


@dataclass(frozen=True, slots=True)
class LeftGuard:
    """What Warren could not remove from a broker. `reason` is the broker's, and can name its address."""

    sentence: str
    reason: str


def left_on_broker(broker: Broker, vhost: str, queue: str) -> LeftGuard | None:
    """Return what still protects the letters of a queue that nobody reads; None where nothing does."""
    row = left_by_looks(broker, vhost, queue)
    if not row.guard_problem:
        return None
    return LeftGuard(
        f"Warren could not remove {row.guard_words}, and retries every minute. To clean up manually, delete any "
        "policy first, and delete a queue only once it is empty.",
        row.guard_problem,
    )


def end_abandoned() -> int:
    """Remove the policies and safety queues of looks whose processes died; return how many are left.

    Called every minute by `brokers.messages.tasks`, and for its own queue by each look.
    """
    left = 0
    rows = QueueHold.objects.filter(leases.free(leases.now_ms(), LEASE_MS)).exclude(
        claim="", policy="", safety_queue=""
    )
    for row in rows.select_related("broker"):
        lease = leases.take(QueueHold.objects.filter(pk=row.pk), LEASE_MS)
        if lease is not None:
            hold = QueueLock(row.broker, row, lease)
            letters = inbox_storage.unacknowledged(row.broker, row.vhost, row.queue)
            hold.in_doubt = list(letters.defer("properties", "body"))
            hold.end()
            left += QueueHold.objects.filter(pk=row.pk).exclude(policy="", safety_queue="").exists()
    return left


def _take(broker: Broker, vhost: str, queue: str, job_id: int | None) -> tuple[QueueHold, Lease]:
    end = time.monotonic() + _PATIENCE_S
    while True:
        try:
            with transaction.atomic():
                row, _ = QueueHold.objects.get_or_create(broker=broker, vhost=vhost, queue=queue)
        except IntegrityError:
            continue  # another process made it in between
        if job_id is not None:
            # Only one worker runs a job, so what the job still holds is left from a worker that died.
            QueueHold.objects.filter(pk=row.pk, job_id=job_id).update(claimed_until_ms=0)
        lease = leases.take(QueueHold.objects.filter(pk=row.pk), LEASE_MS, job_id=job_id, read=0)
        if lease is not None:
            row.refresh_from_db()
            return row, lease
        if time.monotonic() > end:
            raise QueueBusyError(f"Another peek is reading {queue}. Try again in a moment.")
        time.sleep(0.05)
