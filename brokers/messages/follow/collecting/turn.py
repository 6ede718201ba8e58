"""Collects one queue for a short time. To stop, a turn stores what was already delivered, so it requeues nothing."""

import logging
from dataclasses import dataclass
from typing import Final

from django.db.models import F, Q

from brokers.core import clock, leases
from brokers.core.disk_full import is_disk_full
from brokers.messages.errors import ArchiveFullError
from brokers.messages.follow import safety
from brokers.messages.follow.collecting import checks, monitor, other_readers
from brokers.messages.follow.collecting.session import QueueMemo, Session
from brokers.messages.follow.safety import NO_OBSTACLE, ReasonCode
from brokers.messages.followed import give_way
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.jobs.archive.consume_loop import Archiver
from brokers.messages.ledger.redeliveries import RedeliveryCheckResult, RedeliveryTracker, load_recent_departures
from brokers.messages.models import describe_protocol_question
from brokers.messages.reading import queue_lock
from brokers.messages.reading.delivery_limit.interrupted_reads import MAX_FAILED_READS
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.planning import CrashProtection, PeekMethod, PeekPlan
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.errors import (
    BrokerError,
    ForbiddenError,
    NotFoundError,
    NoVhostPermissionsError,
    ServerSideError,
    UnreachableError,
)

logger = logging.getLogger(__name__)

_CHECK_S: Final = 0.1
# A queue's settings are fetched again after this long, and before every read of more than a few messages.
_SETTINGS_S: Final = 30.0
_FEW: Final = 100
_UNSUBSCRIBED_WITHIN_S: Final = 1.0
_WOULD_CHANGE: Final = "Some messages can’t be archived unchanged."


@dataclass(frozen=True, slots=True)
class TurnResult:
    has_backlog: bool = False
    is_unreachable: bool = False


def take_turn(session: Session, row: CollectedQueue, seconds: float) -> TurnResult:
    """Collect for about `seconds`, and save in the queue's row whether that worked."""
    rows = CollectedQueue.objects.filter(pk=row.pk)
    is_free = ~give_way.build_suspended_filter() & Q(other_reader="")
    lease = leases.acquire_lease(rows, give_way.LEASE_MS, where=is_free, attempted_ms=clock.now_ms())
    if lease is None:
        return TurnResult()
    turn = _Turn(session, rows.first() or row, lease, seconds)
    try:
        obstacle = turn.run()
    except queue_lock.QueueBusyError:
        session.disconnect(row.vhost)
        lease.release()
        return TurnResult()
    except ArchiveFullError as error:
        obstacle = safety.Obstacle(error.detail, error.remedy)
    except BrokerError as error:
        session.disconnect(row.vhost)
        # A broker's error can name its host, which not every user may see.
        logger.warning("Could not collect %s on %s: %s", row.queue, session.broker.name, error.detail)
        lease.release(**_explain_broker_error(error)._asdict())
        return TurnResult(is_unreachable=isinstance(error, UnreachableError))
    except Exception as error:
        session.disconnect(row.vhost)
        obstacle = checks.DISK_FULL if is_disk_full(error) else checks.FAILED
        lease.release(**obstacle._asdict())
        raise
    if obstacle:
        lease.release(**obstacle._asdict())
        return TurnResult()
    session.memos[row.pk] = turn.memo
    if turn.has_backlog:
        lease.release(**NO_OBSTACLE._asdict(), attempted_ms=0)
    else:
        turn.memo.tracker = None
        first_ms = row.backlog_collected_ms or clock.now_ms()
        lease.release(**NO_OBSTACLE._asdict(), drained_ms=turn.began_ms, backlog_collected_ms=first_ms)
    return TurnResult(turn.has_backlog)


def _explain_broker_error(error: BrokerError) -> safety.Obstacle:
    if isinstance(error, (ForbiddenError, NoVhostPermissionsError)):
        return safety.FORBIDDEN
    if isinstance(error, (UnreachableError, ServerSideError)):
        return checks.UNREACHABLE
    return checks.MISSING if isinstance(error, NotFoundError) else checks.FAILED


class _Turn:
    def __init__(self, session: Session, row: CollectedQueue, lease: leases.Lease, seconds: float) -> None:
        self.memo = session.memos.pop(row.pk, QueueMemo())
        self.began_ms = clock.now_ms()
        self.has_backlog = False
        self._session = session
        self._broker = session.broker
        self._row = row
        self._lease = lease
        self._seconds = seconds
        self._checked_at = clock.monotonic()
        self._tracker: RedeliveryTracker | None = None

    def run(self) -> safety.Obstacle | None:
        row = self._row
        is_short = False
        # Even counting keeps a queue from expiring or idling, so a stopped queue is checked first.
        if not row.reason and row.backlog_collected_ms and not row.interruptions:
            ready, consumers = self._fetch_counts()
            if not ready and not consumers:
                return None
            is_short = ready <= _FEW and not consumers
        obstacle = checks.find_obstacle_in_archive(self._broker, row.vhost)
        if obstacle := obstacle or checks.find_obstacle_in_records(self._broker, row.vhost, row.queue):
            return obstacle
        # Another turn would only requeue the same messages.
        if question := describe_protocol_question(self._broker.pk, row.vhost, row.queue):
            return safety.Obstacle(_WOULD_CHANGE, question)
        info = self.memo.info
        if info is None or not is_short or clock.monotonic() - self.memo.checked_at > _SETTINGS_S:
            info = self._session.fetch_queue_info(row.vhost, row.queue, row.confirmed_ms)
            if obstacle := self._find_obstacle(info):
                return obstacle
            self.memo.info = info
            self.memo.checked_at = clock.monotonic()
        with queue_lock.lock_idle_queue(self._broker, row.vhost, row.queue, give_way.LEASE_MS) as hold:
            ready, consumers = self._fetch_counts()
            if consumers:
                # Only after an interruption does Warren's own consumer last for two turns.
                is_foreign = (
                    row.reason_code == ReasonCode.CONSUMERS and not row.interruptions and not hold.interruptions
                )
                # Statistics are more exact, because this count includes a peek with basic.get.
                if is_foreign and info.overview.disable_stats:
                    self._lease.renew(other_reader=other_readers.CONSUMER)
                return checks.CONSUMERS
            # A confirmation resets the first count, and any successful read the second.
            if ready and min(row.interruptions, hold.interruptions) >= MAX_FAILED_READS:
                return safety.INTERRUPTED
            hold.is_reading = ready > 0
            return self._archive(info, hold)

    def _find_obstacle(self, info: facts.QueueInfo) -> safety.Obstacle | None:
        row = self._row
        self._lease.renew(limits=monitor.describe_limits(info))
        if obstacle := other_readers.check_readers(self._session, row, info):
            return obstacle
        if row.interruptions >= checks.MAX_INTERRUPTIONS and checks.has_delivery_limit(info.facts):
            return checks.INTERRUPTED
        obstacle = checks.find_obstacle_in_settings(self._broker, row.vhost, row.queue, info)
        return obstacle or checks.find_obstacle_in_delivery_limit(info)

    def _archive(self, info: facts.QueueInfo, hold: queue_lock.QueueLock) -> safety.Obstacle | None:
        row = self._row
        ttl_ms = row.ttl_ms
        archiver = Archiver(
            self._broker, row.vhost, row.queue, "", info, _plan_read(info), hold, classify=self._classify, ttl_ms=ttl_ms
        )
        hold.renew()
        if not self._lease.renew(interruptions=F("interruptions") + 1):
            raise queue_lock.QueueBusyError("The queue is no longer followed.")
        try:
            archiver.run(self._session.connect(row.vhost), self._seconds, lambda: self._must_stop(hold))
        except BaseException as error:
            has_progressed = len(archiver.result.ids) > archiver.result.doubtful
            if has_progressed or not isinstance(error, BrokerError):
                # No unreadable message caused this. The row's own count bounds such interruptions.
                hold.end_read()
            raise
        self._wait_until_unsubscribed()
        hold.record_acks_as_received()
        self._lease.renew(interruptions=0)
        result = archiver.result
        moved = len(result.ids) + result.again
        self.has_backlog = moved < (result.facts.ready or 0)
        if moved:
            self.memo.collected_at = clock.monotonic()
        return safety.Obstacle(_WOULD_CHANGE, result.obstacle) if result.obstacle else None

    def _must_stop(self, hold: queue_lock.QueueLock) -> bool:
        """Renew the leases, and return whether a user or a consumer wants the queue."""
        if clock.monotonic() - self._checked_at < _CHECK_S:
            return False
        is_ours = hold.try_renew() and self._lease.renew()
        is_needed = self._lease.row.filter(give_way.build_suspended_filter() | ~Q(other_reader="")).exists()
        _, consumers = self._fetch_counts()
        self._checked_at = clock.monotonic()
        return not is_ours or is_needed or consumers > 1

    def _wait_until_unsubscribed(self) -> None:
        """Wait for a quorum queue to process the closed channel, and so the acks that came before."""
        end = clock.monotonic() + _UNSUBSCRIBED_WITHIN_S
        while self._fetch_counts()[1] and clock.monotonic() < end:
            clock.sleep(0.02)

    def _fetch_counts(self) -> tuple[int, int]:
        return self._session.fetch_counts(self._row.vhost, self._row.queue)

    def _classify(self, message: Delivery, digest: bytes) -> RedeliveryCheckResult:
        # After an interruption, the flag can be missing.
        if not message.redelivered and not self._row.interruptions:
            return RedeliveryCheckResult()
        self._tracker = self._tracker or self._load_tracker()
        return self._tracker.classify(message, digest)

    def _load_tracker(self) -> RedeliveryTracker:
        row = self._row
        memo = self.memo
        restarted_ms = self._session.fetch_last_restart_ms()
        if memo.tracker and memo.tracked_ms > max(restarted_ms or 0, row.needed_until_ms):
            return memo.tracker
        if restarted_ms is None:
            # Only in a classic queue does the redelivered flag suggest a restart. Quorum queues set it on dead letters.
            is_classic = memo.info is not None and memo.info.facts.queue_type == "classic"
            restarted_ms = self.began_ms if row.interruptions or (is_classic and row.drained_ms) else 0
        memo.tracker = load_recent_departures(self._broker, row.vhost, row.queue, row.drained_ms, restarted_ms)
        memo.tracked_ms = clock.now_ms()
        return memo.tracker


def _plan_read(info: facts.QueueInfo) -> PeekPlan:
    # Arrivals are safe, but other tools may have used up the redeliveries of the messages at the head.
    checks_head = checks.has_delivery_limit(info.facts) and not get_requeue_rules(info.facts.version).carries_count
    guard = CrashProtection.HEAD_FIRST if checks_head else CrashProtection.NONE
    return PeekPlan(PeekMethod.ARCHIVE, info.facts.wanted, guard=guard)
