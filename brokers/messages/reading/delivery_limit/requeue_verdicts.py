"""Deletes the copies of requeued messages that RabbitMQ didn't drop, and turns the others into safety copies.

The evidence comes from the polls, so it costs the broker nothing.
"""

from enum import Enum, auto

import numpy as np
from django.db.models import Count, Min

from brokers.core import clock
from brokers.messages.models import ArchivedMessage, Place, QueueHold
from brokers.messages.reading.consuming.requeue_copies import PROOF_WITHIN_MS, delete_requeue_copies, get_requeue_copies
from brokers.messages.reading.delivery_limit.interrupted_reads import REQUEUED_WITHIN_MS
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import DISCARDED, Kind
from brokers.metrics.series.read import read_series
from brokers.rabbitmq.dead_letters.queues import get_dead_letter_settings
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import BrokerObject

# A large broker's counters are polled every 5 minutes.
_MARGIN_MS = 6 * clock.MINUTE_MS


class _Evidence(Enum):
    NOTHING_DROPPED = auto()
    NOT_POLLED_YET = auto()
    NONE = auto()


def settle_requeue_copies() -> None:
    pending = ArchivedMessage.objects.filter(place=Place.COPY, expires_ms__isnull=False)
    for broker_id, vhost, queue in list(pending.values_list("broker_id", "vhost", "queue").distinct()):
        _settle_queue(broker_id, vhost, queue)


def _settle_queue(broker_id: int, vhost: str, queue: str) -> None:
    now_ms = clock.now_ms()
    copies = get_requeue_copies(broker_id, vhost, queue).exclude(expires_ms=None)
    if QueueHold.objects.filter(broker=broker_id, vhost=vhost, queue=queue, claimed_until_ms__gt=now_ms).exists():
        # That read may find the messages.
        return
    # These reads were interrupted.
    copies.filter(left_ms=None, archived_ms__lt=now_ms).update(
        left_ms=now_ms + REQUEUED_WITHIN_MS, expires_ms=now_ms + PROOF_WITHIN_MS
    )
    snapshot = get_latest_snapshot(broker_id)
    polled = BrokerObject.objects.filter(broker=broker_id, kind=Kind.QUEUE, vhost=vhost, name=queue).first()
    if snapshot is not None and polled is not None:
        table = snapshot.table(Kind.QUEUE)
        depth = table.get_value(polled.slot, "ready") + table.get_value(polled.slot, "unacked")
        reads = copies.exclude(left_ms=None).values_list("left_ms").annotate(Min("archived_ms"), Count("pk"))
        for end_ms, start_ms, count in list(reads):
            read = copies.filter(left_ms=end_ms)
            evidence = _find_evidence(snapshot, _list_counters(polled), start_ms, end_ms)
            if evidence is _Evidence.NOTHING_DROPPED:
                delete_requeue_copies(list(read.values_list("pk", flat=True)))
            elif evidence is _Evidence.NONE and depth < count and snapshot.at_ms > end_ms + STATS_LAG_S * 1000:
                read.update(expires_ms=None, left_ms=None)
    copies.filter(expires_ms__lte=now_ms).update(expires_ms=None, left_ms=None)


def _list_counters(queue: BrokerObject) -> list[str]:
    """Return the counters that a message of this queue raises at its delivery limit. They cover the whole broker."""
    detail = decode_queue_detail(bytes(queue.detail))
    route = get_dead_letter_settings(queue.name, detail.arguments, detail.effective_policy, "quorum")
    dropped = DISCARDED["delivery_limit", "quorum"]
    has_no_route = detail.type is not None and route.exchange is None
    return [dropped] if has_no_route else [dropped, "dead_lettered_delivery_limit"]


def _find_evidence(snapshot: LatestSnapshot, counters: list[str], start_ms: int, end_ms: int) -> _Evidence:
    """Compare the counters of the polls around a read."""
    names = [*counters, "delivered", "nodes_running"]
    period = start_ms - _MARGIN_MS, end_ms + _MARGIN_MS
    series = read_series(snapshot.broker_id, Kind.BROKER, [0], names, *period, step_ms=1)
    readings = np.flatnonzero(np.isfinite(series.values[counters[0]]))
    before = readings[series.times_ms[readings] < start_ms]
    # The first poll that ended after the read may have begun during it.
    after = readings[readings > np.searchsorted(series.times_ms, end_ms)]
    if not len(before):
        return _Evidence.NONE
    if not len(after):
        return _Evidence.NOT_POLLED_YET
    compared = readings[(before[-1] <= readings) & (readings <= after[0])]
    # After a failed poll, all totals start again at zero. A node that stops takes its latest counts with it.
    is_unbroken = (
        np.all(series.values["delivered"][compared[1:]] > 0)
        and not np.any(series.values["nodes_running"][compared] < series.values["nodes_running"][compared[0]])
        and not np.any(snapshot.table(Kind.NODE).get_metric_values("uptime") * 1000 < snapshot.at_ms - start_ms)
    )
    is_unchanged = all(np.ptp(series.values[name][compared]) == 0 for name in counters)
    return _Evidence.NOTHING_DROPPED if is_unbroken and is_unchanged else _Evidence.NONE
