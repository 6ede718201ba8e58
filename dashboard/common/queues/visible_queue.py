"""Looks up a queue by broker, vhost and name, checking the user's permissions."""

import math
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

from brokers.core.nul_characters import remove_nul_characters
from brokers.metrics.current_values import get_metric_column, get_metric_value
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import DOWN, QueueDetail, decode_queue_detail
from brokers.registry.models import BrokerObject
from brokers.registry.slots import UNDEFINED, KnownObject
from brokers.registry.temporary_queues import is_deleted_if_unreported
from brokers.status.summary import summarize_snapshot
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights
from dashboard.audit_log.queries.search import NO_CHANGE
from dashboard.common.metrics.cell_keys import build_queue_key
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states
from dashboard.common.queues.fetch_queue import FetchedQueue, fetch_queue, merge_fetched_queue_definition
from dashboard.common.queues.recent_steps import CATCH_UP_MS, find_recent_actions
from dashboard.common.queues.verdicts import QueueVerdict, Verdicts, load_verdicts
from dashboard.core.batch import can_share_results_with_many_pages, run_query_once_per_batch

# The slot of a queue that has not been polled yet. No snapshot has a row for it.
_NO_SLOT = 2**31 - 1
# RabbitMQ reports a new queue's metrics, and a changed policy, within this time.
_NEW_MS = 30_000
# RabbitMQ updates a queue's metrics at this interval by default.
_STATISTICS_MS = 5_000
# Refused and failed actions count, because some stop halfway.
_CHANGES = AuditEntry.objects.exclude(NO_CHANGE).only("at", "action", "outcome")
# The metrics that a purge invalidates.
_BACKLOG_METRICS = frozenset(
    {"ready", "message_bytes", "time_lag", "lag_source", "growth", "drain_time", "drain_time_recent", "consumer_state"}
)


@dataclass(frozen=True)
class VisibleQueue:
    """A queue that the user may see, with its stored definition and its broker's current state."""

    facts: VisibleBrokerState
    vhost: str
    name: str
    slot: int
    detail: QueueDetail
    first_seen_ms: int
    # When the queue was last seen, or None if it still exists.
    gone_ms: int | None
    # The monitoring user has no permission row in its vhost.
    closed: bool
    # The queue was declared just now, so it may have no metrics yet.
    is_new: bool = False
    # Identifies the last change in the vhost. Cached reads from before that change are not reused.
    last_change: tuple[int, str] = (0, "")
    # The last poll still counts messages that have since been purged.
    is_purged: bool = False

    @property
    def key(self) -> str:
        """The prefix that identifies this queue's values in live updates."""
        return build_queue_key(self.facts.id, self.slot)

    @property
    def stale(self) -> bool:
        return not self.facts.has_fresh_data

    @property
    def is_stalled_by_warren(self) -> bool:
        """Whether the queue looks stalled merely because Warren itself is holding its messages."""
        return self.facts.snapshot is not None and self.slot in summarize_snapshot(self.facts.snapshot).held

    @property
    def is_collected(self) -> bool:
        """Whether Warren was collecting the queue at the last poll."""
        return self.get_metric("collected") >= 0

    @cached_property
    def verdicts(self) -> Verdicts:
        return load_verdicts(self.facts)

    @property
    def verdict(self) -> QueueVerdict:
        return self.verdicts.get(self.slot)

    def get_metric(self, metric: str) -> float:
        """Return the current value of a metric, or NaN if it is unknown."""
        if self.facts.snapshot is None or self.gone_ms is not None or (self.is_purged and metric in _BACKLOG_METRICS):
            return math.nan
        if self._snapshot_row_index is None:
            return math.nan
        return get_metric_column(self.facts.snapshot, Kind.QUEUE, metric).item(self._snapshot_row_index)

    @cached_property
    def _snapshot_row_index(self) -> int | None:
        return self.facts.snapshot.table(Kind.QUEUE).find_row(self.slot) if self.facts.snapshot else None


def find_queue(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> VisibleQueue | None:
    """Look up a queue, which may have been deleted. Return None if it never existed or the user can't see it.

    The data comes from the last poll, or directly from the broker if the poll may be out of date.

    To keep response times from revealing which queues exist, the same database queries run whether a queue is missing
    or hidden from the user.
    """
    all_facts = list_broker_states(rights, now_ms, [broker_id])
    # Names never contain NUL, and PostgreSQL rejects it in a query.
    lookup = {"vhost": remove_nul_characters(vhost), "name": remove_nul_characters(name)}
    row = _find_stored_queue(broker_id, all_facts[0].snapshot if all_facts else None, **lookup)
    if lookup != {"vhost": vhost, "name": name} or not all_facts or not rights.can_see_vhost(broker_id, vhost):
        return None
    [facts] = all_facts
    change = run_query_once_per_batch(
        ("last change", broker_id, vhost), lambda: _find_last_audit_entry_for_vhost(broker_id, vhost)
    )
    last_change = (change.pk, change.outcome) if change else (0, "")
    changed_ms = round(change.at.timestamp() * 1000) if change else 0
    detail, gone_ms = (
        (decode_queue_detail(row.detail), _find_deletion_time_ms(facts, row)) if row else (QueueDetail(), None)
    )
    may_differ = detail.type is None or gone_ms is not None or now_ms - changed_ms < CATCH_UP_MS
    # Without a version, the broker has never responded. After a failed poll, this request would fail too.
    can_fetch = facts.has_fresh_data and not facts.failures and facts.version and vhost and name
    fetched = FetchedQueue()
    if may_differ and can_fetch:
        match_policies = change is not None and "policy." in change.action and now_ms - changed_ms < _NEW_MS
        fetched = fetch_queue(broker_id, vhost, name, last_change, match_policies=match_policies, version=facts.version)
    if row is None and fetched.queue is None:
        return None
    first_seen_ms = row.first_seen_ms if row else now_ms
    is_new = fetched.queue is not None and (detail.type is None or gone_ms is not None)
    if fetched.queue is not None:
        gone_ms = None
    elif fetched.is_absent:
        gone_ms = gone_ms or max(changed_ms, first_seen_ms)
    return VisibleQueue(
        facts=facts,
        vhost=vhost,
        name=name,
        slot=row.slot if row else _NO_SLOT,
        detail=merge_fetched_queue_definition(detail, fetched.queue),
        first_seen_ms=first_seen_ms,
        gone_ms=gone_ms,
        closed=any(other.name == vhost and other.readable is False for other in facts.vhosts),
        is_new=is_new or (now_ms - first_seen_ms < _NEW_MS and detail.state not in DOWN),
        last_change=last_change,
        is_purged=row is not None
        and now_ms - changed_ms < CATCH_UP_MS
        and _was_purged_since_last_poll(facts, row, now_ms),
    )


def _find_stored_queue(broker_id: int, snapshot: LatestSnapshot | None, vhost: str, name: str) -> KnownObject | None:
    if snapshot is not None and can_share_results_with_many_pages():
        queues = snapshot.table(Kind.QUEUE).objects
        by_name = run_query_once_per_batch(("queues by name", broker_id), lambda: _index_by_vhost_and_name(queues))
        if known := by_name.get(vhost, {}).get(name):
            return known
    row = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE.value, vhost=vhost, name=name).first()
    if row is None:
        return None
    return KnownObject(row.slot, vhost, name, bytes(row.detail), row.first_seen_ms, row.gone_ms)


def _index_by_vhost_and_name(queues: list[KnownObject]) -> dict[str, dict[str, KnownObject]]:
    index: dict[str, dict[str, KnownObject]] = defaultdict(dict)
    for queue in queues:
        index[queue.vhost][queue.name] = queue
    return index


def _was_purged_since_last_poll(facts: VisibleBrokerState, row: KnownObject, now_ms: int) -> bool:
    snapshot = facts.snapshot
    if (
        snapshot is None
        or not facts.has_fresh_data
        or not get_metric_value(snapshot, Kind.QUEUE, row.slot, "ready") > 0
    ):
        return False
    purged_ms = find_recent_actions(facts.id, "queue.purge", now_ms, row.name).get((row.vhost, row.name))
    return purged_ms is not None and snapshot.at_ms < purged_ms + _STATISTICS_MS


def _find_last_audit_entry_for_vhost(broker_id: int, vhost: str) -> AuditEntry | None:
    """Broker-wide actions count too, because they can change any vhost."""
    return _CHANGES.filter(broker_id=broker_id, vhost__in=("", vhost)).first()


def _find_deletion_time_ms(facts: VisibleBrokerState, row: KnownObject) -> int | None:
    if row.gone_ms is not None or (row.detail != UNDEFINED and not is_deleted_if_unreported(row)):
        return row.gone_ms
    snapshot = facts.snapshot
    if snapshot is None or not snapshot.complete or snapshot.table(Kind.QUEUE).find_row(row.slot) is not None:
        return None
    # The queue was deleted since the last definitions refresh, unless it is too new to have metrics.
    last = [frame.at_ms for frame in snapshot.spark_frames if row.slot in frame.table(Kind.QUEUE).slots]
    return max(last, default=row.first_seen_ms if row.detail == UNDEFINED else None)
