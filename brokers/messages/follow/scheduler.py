"""Starts one automatic scan per broker at a time, for the queue that has waited longest.

Changes are detected from the stored metrics, so scheduling sends no request to a broker.
"""

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
import numpy as np
from django.db import transaction

from brokers.core import clock
from brokers.core.large_tables import match_unindexed
from brokers.jobs.models import ACTIVE, LIVE, Job, JobState
from brokers.jobs.periodic.parts import record_skip
from brokers.jobs.services import BusyError
from brokers.messages.follow import budget, safety
from brokers.messages.follow.due_check import find_due_rules
from brokers.messages.follow.safety import ReasonCode
from brokers.messages.followed import give_way
from brokers.messages.followed.collected import get_collected_queues
from brokers.messages.followed.models import AutoScanQueue, AutoScanSchedule
from brokers.messages.index import store
from brokers.messages.index.store import SCAN
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.models import ScanKind
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import decode_queue_detail
from brokers.registry.models import Broker

# The time between two attempts on a queue that has changed.
CHANGED_MS: Final = 15_000
# The same if the last attempt was refused, and for a queue that can replace messages without a trace in its metrics.
RETRY_MS: Final = 60_000
UNCHANGED_MS: Final = 600_000
_EMPTY_MS: Final = store.KEPT_MS // 4
# If scans raise delivery counts, an unchanged queue is rescanned only to keep its scan from expiring.
_RENEW_MS: Final = store.KEPT_MS * 3 // 4
# Changed queues go first, until an unchanged queue is overdue by this long.
_HEAD_START_MS: Final = clock.HOUR_MS
_IDLE_MS: Final = 5_000
_STALE_MS: Final = 120_000
_DROPS_MESSAGES: Final = ("max-length", "max-length-bytes", "message-ttl")

_Key = tuple[str, str]


class _Observation(NamedTuple):
    """What the metrics show of a queue, and how soon to scan it again if they stay the same."""

    fingerprint: str
    recheck_ms: int


def start_next_scan(broker_id: int) -> Job | None:
    """Queue a broker's next automatic scan, if its budget allows one."""
    now_ms = clock.now_ms()
    jobs = Job.objects.filter(match_unindexed("broker", broker_id), kind=SCAN, params__automatic=1)
    if jobs.filter(state__in=ACTIVE).exists() or not find_due_rules(now_ms).filter(broker=broker_id).exists():
        record_skip()
        return None
    broker = Broker.objects.get(pk=broker_id)
    AutoScanSchedule.objects.update_or_create(broker=broker, defaults={"due_ms": now_ms + _IDLE_MS})
    for ended in jobs.exclude(state__in=ACTIVE):
        if ended.state == JobState.FAILED or ended.started_ms is None:
            repeat = broker.auto_scan_queues.filter(vhost=ended.params["vhost"], queue=ended.params["queue"])
            repeat.update(fingerprint="", **(safety.FAILED._asdict() if ended.started_ms else {}))
        ended.delete()
    snapshot = get_latest_snapshot(broker.pk)
    if snapshot is None or now_ms - snapshot.at_ms > max(_STALE_MS, 3 * snapshot.cadence_ms):
        return None
    observed = dict(_observe_covered_queues(broker, snapshot))
    _sync_queue_rows(broker, set(observed), is_complete=snapshot.complete)
    for row in _list_due_queues(broker, observed):
        with suppress(BusyError), transaction.atomic():
            fingerprint = observed[row.vhost, row.queue].fingerprint
            AutoScanQueue.objects.filter(pk=row.pk).update(attempted_ms=now_ms, fingerprint=fingerprint)
            return start_scan(broker, row.vhost, row.queue, budget.MAX_MESSAGES, "", automatic=1)
    return None


def _observe_covered_queues(broker: Broker, snapshot: LatestSnapshot) -> Iterator[tuple[_Key, _Observation]]:
    rules, table = list(broker.auto_scan_rules.all()), snapshot.table(Kind.QUEUE)
    ready, unacked, size, consumers = (
        np.nan_to_num(table.get_metric_values(name)) for name in ("ready", "unacked", "message_bytes", "consumers")
    )
    counters = [
        np.nan_to_num(snapshot.get_last_counter_values(Kind.QUEUE, name))
        for name in ("published", "acknowledged", "auto_acked")
    ]
    in_use = set(
        Job.objects.filter(match_unindexed("broker", broker.pk), state__in=LIVE).values_list("source", flat=True)
    )
    collected = set(get_collected_queues().filter(broker=broker).values_list("vhost", "queue"))
    for index, queue in enumerate(table.objects):
        if (queue.vhost, queue.name) in collected:
            continue
        detail = decode_queue_detail(queue.detail)
        if not detail.is_dead_letter_queue or not any(rule.matches(queue.vhost, queue.name) for rule in rules):
            continue
        depth = ready[index] + unacked[index]
        # A poll can see a scan's own consumer, which must not cost a quorum queue another delivery.
        has_consumers = consumers[index] > 0 and detail.type != "quorum"
        opted_in = any(rule.raise_delivery_counts and rule.matches(queue.vhost, queue.name) for rule in rules)
        metrics = [depth, size[index], has_consumers, *(counter[index] for counter in counters)]
        has_replay = build_queue_lock_key(broker.pk, queue.vhost, queue.name) in in_use
        state = (
            list(map(float, metrics)),
            has_replay,
            opted_in,
            detail.type,
            detail.arguments,
            detail.effective_policy,
        )
        fingerprint = hashlib.sha256(msgspec.json.encode(state, order="sorted")).hexdigest()[:32]
        # RabbitMQ doesn't count dead-lettered arrivals, so one that replaces a dropped message changes no metric.
        drops = any(key in detail.effective_policy or f"x-{key}" in detail.arguments for key in _DROPS_MESSAGES)
        recheck_ms = (RETRY_MS if drops else UNCHANGED_MS) if depth else _EMPTY_MS
        yield (queue.vhost, queue.name), _Observation(fingerprint, recheck_ms)


def _sync_queue_rows(broker: Broker, covered: set[_Key], *, is_complete: bool) -> None:
    known = {(vhost, queue): pk for vhost, queue, pk in broker.auto_scan_queues.values_list("vhost", "queue", "pk")}
    due_now_ms = clock.now_ms() - CHANGED_MS
    AutoScanQueue.objects.bulk_create(
        [
            AutoScanQueue(broker=broker, vhost=vhost, queue=queue, attempted_ms=due_now_ms)
            for vhost, queue in sorted(covered - known.keys())
        ],
        ignore_conflicts=True,
    )
    if is_complete and (gone := known.keys() - covered):
        AutoScanQueue.objects.filter(pk__in=[known[key] for key in gone]).delete()


def _list_due_queues(broker: Broker, observed: dict[_Key, _Observation]) -> list[AutoScanQueue]:
    """Return the queues that are due for a scan, most urgent first."""
    now_ms = clock.now_ms()
    scans = store.get_usable_scans().filter(broker=broker, kind=ScanKind.PEEK, limit_reason="")
    scanned = set(scans.values_list("vhost", "queue"))
    # Warren's own replays and archiving change a queue, even if it ends up as long as before.
    reads = broker.objects_seen.filter(kind=Kind.QUEUE, last_read_ms__isnull=False)
    read_ms = {(vhost, name): at_ms or 0 for vhost, name, at_ms in reads.values_list("vhost", "name", "last_read_ms")}
    ranks: dict[AutoScanQueue, int] = {}
    for row in broker.auto_scan_queues.exclude(give_way.build_needed_filter()).order_by("pk"):
        key = row.vhost, row.queue
        if key not in observed:
            continue
        has_changed = observed[key].fingerprint != row.fingerprint or now_ms >= read_ms.get(key, 0) > row.attempted_ms
        if row.reason and row.reason_code != ReasonCode.REPLAYING:
            interval_ms = RETRY_MS if has_changed else UNCHANGED_MS
        else:
            has_changed = has_changed or (key not in scanned and not row.reason)
            interval_ms = CHANGED_MS if has_changed else observed[key].recheck_ms
        if row.raised_counts and not has_changed and row.reason_code != ReasonCode.CONSUMERS:
            interval_ms = _RENEW_MS
        # The absolute value allows for a clock that was set back.
        if (overdue_ms := abs(now_ms - row.attempted_ms) - interval_ms) >= 0:
            ranks[row] = overdue_ms + has_changed * _HEAD_START_MS
    return sorted(ranks, key=lambda row: -ranks[row])
