"""Starts a broker's collecting job when a queue is due. This uses the stored metrics, and sends no request."""

import math
from typing import Final

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.jobs.models import ACTIVE, Job
from brokers.jobs.services import BusyError, create_job
from brokers.messages.follow.collecting import COLLECT
from brokers.messages.follow.safety import ReasonCode
from brokers.messages.followed import give_way
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import AutoScanSchedule, CollectedQueue
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker

# The time between attempts on a queue that has stopped or has no metrics. It grows with the number of such queues.
RETRY_MS: Final = 10_000
_RETRY_PER_QUEUE_MS: Final = 1_000
# A queue whose metrics show no messages is still counted this often.
_EMPTY_MS: Final = 600_000
_STALE_MS: Final = 30_000
_IDLE_MS: Final = 5_000


def start_collecting(broker_id: int) -> Job | None:
    """Queue a broker's collecting job, unless it is running or has nothing to do."""
    AutoScanSchedule.objects.update_or_create(
        broker_id=broker_id, defaults={"collect_due_ms": _predict_next_metrics_ms(broker_id)}
    )
    source = f"{COLLECT}:{broker_id}"
    jobs = Job.objects.filter(source=source, kind=COLLECT)
    for ended in jobs.exclude(state__in=ACTIVE):
        ended.delete()
    if jobs.exists() or not select_due_queues(broker_id, list_available_queues(broker_id)):
        return None
    broker = Broker.objects.get(pk=broker_id)
    try:
        return create_job(
            COLLECT, title="Move dead letters to the archive", source=source, broker=broker, params={"automatic": 1}
        )
    except BusyError:
        # Another process has just started the job.
        return None


def list_available_queues(broker_id: int) -> list[CollectedQueue]:
    """Return the collected queues that no user needs now. Stopped queues come last, because they may time out."""
    rows = get_collected_queues().filter(broker=broker_id, broker__paused=False, other_reader="")
    # A copy of the database must not even connect, because the original would yield to that connection.
    rows = rows.filter(database_id__in=("", read_database_id()))
    return list(rows.exclude(give_way.build_suspended_filter()).order_by("reason", "vhost", "pk"))


def select_due_queues(broker_id: int, rows: list[CollectedQueue]) -> list[CollectedQueue]:
    now_ms = clock.now_ms()
    polled_ms, depths = _load_depths(broker_id)
    unclear = sum(bool(row.reason) or (row.vhost, row.queue) not in depths for row in rows)
    retry_ms = max(RETRY_MS, unclear * _RETRY_PER_QUEUE_MS)

    def is_due(row: CollectedQueue) -> bool:
        ready = depths.get((row.vhost, row.queue))
        # Fixed periods let all empty queues share one connection. A later attempt means that the clock was set back.
        if row.attempted_ms // _EMPTY_MS != now_ms // _EMPTY_MS or row.attempted_ms > now_ms + RETRY_MS:
            return True
        if ready is None and depths and row.reason_code == ReasonCode.MISSING:
            return False
        if row.reason or ready is None:
            return now_ms - row.attempted_ms >= retry_ms * (6 if ready == 0 else 1)
        return ready > 0 and polled_ms > row.attempted_ms

    return [row for row in rows if is_due(row)]


def _load_depths(broker_id: int) -> tuple[int, dict[tuple[str, str], float]]:
    """Return the time of the last poll and the known numbers of ready messages, if the poll is recent."""
    snapshot = get_latest_snapshot(broker_id)
    if snapshot is None or abs(clock.now_ms() - snapshot.at_ms) > max(_STALE_MS, 2 * snapshot.cadence_ms):
        return 0, {}
    table = snapshot.table(Kind.QUEUE)
    depths = zip(table.objects, table.get_metric_values("ready").tolist(), strict=True)
    return snapshot.at_ms, {(queue.vhost, queue.name): ready for queue, ready in depths if not math.isnan(ready)}


def _predict_next_metrics_ms(broker_id: int) -> int:
    now_ms = clock.now_ms()
    snapshot = get_latest_snapshot(broker_id)
    expected_ms = snapshot.at_ms + snapshot.cadence_ms if snapshot else 0
    return expected_ms if abs(expected_ms - now_ms) < _IDLE_MS else now_ms + _IDLE_MS
