"""One queue, found by its broker, vhost and name, for a person who may see it."""

from __future__ import annotations

import math
from dataclasses import dataclass

from brokers.measures.current_values import value
from brokers.registry.details import QueueDetail
from brokers.registry.models import BrokerObject
from brokers.registry.slots import UNDEFINED
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.cell_keys import queue_key
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.queues.arrays import detail_of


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
    # The watching user has no permission row in its vhost.
    closed: bool

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return queue_key(self.facts.id, self.slot)

    @property
    def stale(self) -> bool:
        """Its broker gives no figures of now."""
        return not self.facts.fresh

    def figure(self, metric: str) -> float:
        """Return one of its figures now, NaN for *unknown*."""
        if self.facts.snapshot is None or self.gone_ms is not None:
            return math.nan
        return value(self.facts.snapshot, Kind.QUEUE, self.slot, metric)


def find_queue(rights: Rights, broker_id: int, vhost: str, name: str, now_ms: int) -> VisibleQueue | None:
    """Return a queue that is there or once was, None where the person may not see it or it never was.

    The same is asked of the database whether it is hidden or not there, so that neither answer nor time tells.
    """
    all_facts = facts_of(rights, now_ms, [broker_id])
    # NUL is in no name, and PostgreSQL takes none in a question.
    lookup = {"vhost": vhost.replace("\x00", ""), "name": name.replace("\x00", "")}
    row = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE.value, **lookup).first()
    if lookup != {"vhost": vhost, "name": name}:
        return None
    if not all_facts or row is None or not rights.sees_vhost(broker_id, vhost):
        return None
    [facts] = all_facts
    closed = any(other.name == vhost and other.readable is False for other in facts.vhosts)
    return VisibleQueue(
        facts, vhost, name, row.slot, detail_of(bytes(row.detail)), row.first_seen_ms, _gone_ms(facts, row), closed
    )


def _gone_ms(facts: BrokerFacts, row: BrokerObject) -> int | None:
    if row.gone_ms is not None or bytes(row.detail) != UNDEFINED:
        return row.gone_ms
    snapshot = facts.snapshot
    if snapshot is None or not snapshot.complete or snapshot.table(Kind.QUEUE).row(row.slot) is not None:
        return None
    # It went before the definitions told of it.
    last = [frame.at_ms for frame in snapshot.spark_frames if row.slot in frame.table(Kind.QUEUE).slots]
    return max(last, default=row.first_seen_ms)
