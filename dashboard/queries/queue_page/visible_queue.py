"""One queue, found by its broker, vhost and name, for a person who may see it."""

from __future__ import annotations

import math
from dataclasses import dataclass

from brokers.health.analysis import analyse
from brokers.measures.current_values import value
from brokers.registry.details import DOWN, QueueDetail
from brokers.registry.models import BrokerObject
from brokers.registry.slots import UNDEFINED
from brokers.series.metrics import Kind
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights
from dashboard.accounts.trail import NO_CHANGE
from dashboard.queries.figures.cell_keys import queue_key
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.queue_page.fetch_queue import FetchedQueue, detail_with, fetch_queue
from dashboard.queries.queues.arrays import detail_of
from dashboard.queries.queues.recent_steps import CATCH_UP_MS, recent_steps

# The slot of a queue that has not been polled yet. No snapshot has a row for it.
_NO_SLOT = 2**31 - 1
# RabbitMQ reports a new queue's metrics, and a changed policy, within this time.
_NEW_MS = 30_000
# RabbitMQ updates a queue's metrics at this interval by default.
_STATISTICS_MS = 5_000
# The metrics that a purge invalidates.
_BACKLOG_METRICS = frozenset(
    {"ready", "message_bytes", "time_lag", "lag_source", "growth", "drain_time", "drain_time_recent", "consumer_state"}
)


@dataclass(frozen=True, slots=True)
class VisibleQueue:
    """A queue that the person may see: what the registry knows of it, and the broker as they see it."""

    facts: BrokerFacts
    vhost: str
    name: str
    slot: int
    detail: QueueDetail
    first_seen_ms: int
    # When it was last there; None while it is.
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
        """What the keys of its cells begin with."""
        return queue_key(self.facts.id, self.slot)

    @property
    def stale(self) -> bool:
        """Its broker gives no figures of now."""
        return not self.facts.fresh

    @property
    def is_held(self) -> bool:
        """The queue only seems stalled or stuck because Warren is reading it."""
        return self.facts.snapshot is not None and self.slot in analyse(self.facts.snapshot).held

    def figure(self, metric: str) -> float:
        """Return one of its figures now, NaN for *unknown*."""
        if self.facts.snapshot is None or self.gone_ms is not None or (self.is_purged and metric in _BACKLOG_METRICS):
            return math.nan
        return value(self.facts.snapshot, Kind.QUEUE, self.slot, metric)


def find_queue(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> VisibleQueue | None:
    """Return an existing or deleted queue, or None if it never existed or is hidden from the user.

    The broker is queried if the last poll may be out of date: for an unknown or deleted queue, and after a change.
    In a hidden vhost, existing and missing queues cause the same queries, so the response time reveals nothing.
    """
    all_facts = facts_of(rights, now_ms, [broker_id])
    # NUL is in no name, and PostgreSQL takes none in a question.
    lookup = {"vhost": vhost.replace("\x00", ""), "name": name.replace("\x00", "")}
    row = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE.value, **lookup).first()
    if lookup != {"vhost": vhost, "name": name} or not all_facts or not rights.sees_vhost(broker_id, vhost):
        return None
    [facts] = all_facts
    change = _last_change(broker_id, vhost)
    last_change = (change.pk, change.outcome) if change else (0, "")
    changed_ms = round(change.at.timestamp() * 1000) if change else 0
    detail, gone_ms = (detail_of(bytes(row.detail)), _gone_ms(facts, row)) if row else (QueueDetail(), None)
    may_differ = detail.type is None or gone_ms is not None or now_ms - changed_ms < CATCH_UP_MS
    # Without a version, the broker has never answered. After a failed poll, this request would fail too.
    can_fetch = facts.fresh and not facts.failures and facts.version and vhost and name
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
        detail=detail_with(detail, fetched.queue),
        first_seen_ms=first_seen_ms,
        gone_ms=gone_ms,
        closed=any(other.name == vhost and other.readable is False for other in facts.vhosts),
        is_new=is_new or (now_ms - first_seen_ms < _NEW_MS and detail.state not in DOWN),
        last_change=last_change,
        is_purged=row is not None and now_ms - changed_ms < CATCH_UP_MS and _predates_purge(facts, row, now_ms),
    )


def _predates_purge(facts: BrokerFacts, row: BrokerObject, now_ms: int) -> bool:
    snapshot = facts.snapshot
    if snapshot is None or not facts.fresh or not value(snapshot, Kind.QUEUE, row.slot, "ready") > 0:
        return False
    purged_ms = recent_steps(facts.id, "queue.purge", now_ms, row.name).get((row.vhost, row.name))
    return purged_ms is not None and snapshot.at_ms < purged_ms + _STATISTICS_MS


def _last_change(broker_id: int, vhost: str) -> AuditEntry | None:
    """Return the last action that may have changed a vhost. Actions on several vhosts are recorded without one."""
    entries = AuditEntry.objects.filter(broker_id=broker_id, vhost__in=("", vhost))
    # Refused and failed actions count, because some stop halfway.
    return entries.exclude(NO_CHANGE).only("at", "action", "outcome").first()


def _gone_ms(facts: BrokerFacts, row: BrokerObject) -> int | None:
    if row.gone_ms is not None or bytes(row.detail) != UNDEFINED:
        return row.gone_ms
    snapshot = facts.snapshot
    if snapshot is None or not snapshot.complete or snapshot.table(Kind.QUEUE).row(row.slot) is not None:
        return None
    # It went before the definitions told of it.
    last = [frame.at_ms for frame in snapshot.spark_frames if row.slot in frame.table(Kind.QUEUE).slots]
    return max(last, default=row.first_seen_ms)
