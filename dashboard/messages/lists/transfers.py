"""Finds the queues whose messages are moving to the archive, by collecting or by an archive job."""

from dataclasses import dataclass
from typing import Final

from django.db.models import Q

from brokers.core import clock
from brokers.core.large_tables import Unindexed, match_unindexed
from brokers.jobs.models import Job, JobState
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.ledger.spec import REPLAY
from dashboard.common.metrics.facts import VisibleBrokerState

# RabbitMQ's statistics can be this much older than the poll that reads them.
STATISTICS_DELAY_MS: Final = 15_000
# A backlog's last messages are normally indexed within this time.
_INDEXED_MS: Final = 60_000


@dataclass(frozen=True, slots=True)
class Transfer:
    """The state of a queue's move to the archive."""

    is_collected: bool = False
    is_running: bool = False
    # The messages that were in the queue at the start are still moving.
    is_unfinished: bool = False
    # They are still moving, or have only just arrived.
    is_backlog: bool = False
    backlog_collected_ms: int | None = None
    # Collecting has emptied the queue since the last poll.
    is_drained: bool = False
    # How many messages an archive job has left to move, and since when the last poll may count those that it moved.
    left: int = 0
    uncounted_since_ms: int = 0
    # Why collecting has stopped.
    error: str = ""


def load_transfers(brokers: dict[int, VisibleBrokerState]) -> dict[tuple[int, str, str], Transfer]:
    now_ms = clock.now_ms()
    transfers = {}
    jobs = Job.objects.filter(
        match_unindexed("kind", REPLAY),
        match_unindexed("broker", *brokers),
        params__kind__in=["archive", "put_back_in_archive"],
    )
    is_recent = Q(state__in=[JobState.QUEUED, JobState.RUNNING]) | Q(ended_ms__gt=now_ms - _INDEXED_MS)
    for job in jobs.filter(is_recent).order_by(Unindexed("pk")):
        broker = brokers[job.broker_id or 0]
        total = job.counts.get("total", job.params.get("first")) or 0
        transfers[broker.id, job.params["vhost"], job.params["queue"]] = Transfer(
            is_running=job.is_live,
            is_unfinished=job.is_live,
            is_backlog=True,
            left=max(0, total - job.counts.get("to_inbox", 0)) if job.is_live else 0,
            uncounted_since_ms=(broker.at_ms or now_ms) - STATISTICS_DELAY_MS,
        )
    for row in get_collected_queues().filter(broker__in=list(brokers)):
        broker = brokers[row.broker_id]
        transfers[broker.id, row.vhost, row.queue] = Transfer(
            is_collected=True,
            is_running=broker.has_fresh_data and not row.reason,
            is_unfinished=row.backlog_collected_ms is None,
            is_backlog=now_ms - (row.backlog_collected_ms or now_ms) < _INDEXED_MS,
            backlog_collected_ms=row.backlog_collected_ms,
            is_drained=row.drained_ms >= (broker.at_ms or now_ms),
            error=row.reason,
        )
    return transfers
