"""Stops collecting a queue that another client reads, until an administrator confirms it again."""

from dataclasses import dataclass
from typing import Any, Final

import msgspec
from django.db.models import F

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.messages.follow.collecting import checks
from brokers.messages.follow.collecting.read_counters import CERTAIN_POLLS, Polling, ReadCounters, compare_counters
from brokers.messages.follow.collecting.session import Session
from brokers.messages.follow.safety import Obstacle, ReasonCode
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.reading.queues.facts import QueueInfo

REMEDY: Final = "Following stays stopped until an administrator confirms it again."
CONSUMER: Final = "A consumer subscribed to the queue."
# After a confirmation, RabbitMQ's statistics may still be adding what happened before it.
_SETTLES_MS: Final = 12_000


@dataclass(frozen=True, slots=True)
class Readers:
    """The result of one check. `names` identifies the shovels and collecting connections, including accepted ones."""

    reason: str
    names: list[str]
    counters: ReadCounters
    checked_ms: int

    def build_row_values(self, *, is_accepted: bool = False) -> dict[str, Any]:
        """Return the fields of `CollectedQueue` that record this check."""
        counters = self.counters
        values: dict[str, Any] = {"checked_ms": self.checked_ms, "database_id": read_database_id()}
        if self.reason and is_accepted:
            counters = msgspec.structs.replace(counters, polling=Polling())
            values |= {"other_reader": "", "accepted_readers": self.names, "accepted_ms": self.checked_ms}
        elif self.reason:
            values |= {"other_reader": self.reason, **Obstacle(self.reason, REMEDY)._asdict()}
        return values | {"read_counters": msgspec.to_builtins(counters)}


def find_readers(session: Session, row: CollectedQueue, info: QueueInfo, *, is_idle: bool = False) -> Readers:
    """Load `row` before fetching `info`. `is_idle` skips the connection list, which can be long. Raises BrokerError."""
    now_ms = clock.now_ms()
    named = {}
    for shovel in session.clients.list_shovels(row):
        # The queue's viewers may not see other vhosts.
        who = f"The shovel {shovel.name}" if shovel.vhost == row.vhost else "A shovel in another vhost"
        named[f"{shovel.vhost}/{shovel.name}"] = f"{who} is configured to read the queue."
    if not is_idle:
        for collector in filter(None, session.clients.list_collectors(row)):
            named[collector] = "Another Warren installation was moving the queue’s messages to its archive."
    reasons = [reason for name, reason in named.items() if name not in (row.accepted_readers or ())]
    if row.database_id not in {"", read_database_id()}:
        reasons.append("Warren’s database was copied or moved, and the original may still be following the queue.")
    settled_ms = row.accepted_ms + _SETTLES_MS
    consumers = info.record.consumer_details or ()
    if row.pk and now_ms > settled_ms and not all(consumer.is_warrens for consumer in consumers):
        reasons.append(CONSUMER)
    counters, has_removed = compare_counters(row, info.record.stats)
    if row.accepted_ms and row.checked_ms < settled_ms:
        counters = msgspec.structs.replace(counters, polling=Polling())
    elif has_removed:
        reasons.append("Another client removed messages from the queue: a basic.get job, a consumer or another Warren.")
    elif counters.polling.count >= CERTAIN_POLLS:
        reasons.append("Another client was polling the queue with basic.get.")
    if row.other_reader:
        reasons = [row.other_reader, *(reason for reason in reasons if reason not in row.other_reader)]
    return Readers(" ".join(dict.fromkeys(reasons)), list(named), counters, now_ms)


def check_readers(session: Session, row: CollectedQueue, info: QueueInfo, *, is_idle: bool = False) -> Obstacle | None:
    """Save the result of `find_readers`, and return why collecting must stop or wait. Raises BrokerError."""
    readers = find_readers(session, row, info, is_idle=is_idle)
    # A concurrent check or confirmation may have saved newer counters.
    CollectedQueue.objects.filter(pk=row.pk, checked_ms=row.checked_ms).update(**readers.build_row_values())
    if readers.reason:
        return Obstacle(readers.reason, REMEDY)
    # If either of these clients removes a message in the meantime, its ack stops collecting.
    if readers.counters.polling.is_suspected(readers.checked_ms):
        return checks.POLLED
    if not is_idle and "" in session.clients.list_collectors(row):
        return checks.UNKNOWN_COLLECTOR
    return None


def restore_reason(row: CollectedQueue) -> None:
    """Show why a queue is stopped, in case a turn that was already running has cleared the reason."""
    CollectedQueue.objects.filter(pk=row.pk).exclude(other_reader="").update(
        reason=F("other_reader"), remedy=REMEDY, reason_code=ReasonCode.OTHER
    )
