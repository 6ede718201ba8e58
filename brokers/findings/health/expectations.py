"""Loads a broker's expectations, with one query while they are unchanged."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from django.db.models import Count, Sum

from brokers.core.by_broker import BrokerCache
from brokers.findings.health.models import Expectation, NewestOnly, Target
from brokers.findings.health.problem import Code


@dataclass(frozen=True, slots=True)
class Expectations:
    """A broker's expectations. Don't modify the rows, because threads share them."""

    version: tuple[int, int]
    rows: Mapping[Target, Expectation]

    def covers(self, kind: str, vhost: str, name: str, code: str) -> bool:
        """Return whether a fault is kept out of the open problems. Such a fault must not stand in for another one."""
        row = self.rows.get((kind, vhost, name, code))
        return row is not None and row.origin != Expectation.Origin.REJECTED and row.exceeded_ms is None

    def list_queues(self, code: str | None = None) -> frozenset[tuple[str, str]]:
        """Return the vhost and name of each queue on which this fault, or any fault, is covered."""
        return frozenset(
            (row.vhost, row.name)
            for row in self.rows.values()
            if code in {None, row.code} and row.kind == "queue" and self.covers(*row.target)
        )


_loaded: BrokerCache[Expectations] = BrokerCache()


def load_expectations(broker_id: int) -> Expectations:
    rows = Expectation.objects.filter(broker_id=broker_id)
    totals = rows.aggregate(count=Count("pk"), sum=Sum("version", default=0))
    version = (totals["count"], totals["sum"])
    cached = _loaded.get(broker_id)
    if cached is None or cached.version != version:
        cached = Expectations(version, {row.target: row for row in rows} if totals["count"] else {})
        _loaded[broker_id] = cached
    return cached


def list_queues_with_expected_drops(broker_id: int) -> frozenset[tuple[str, str]]:
    """Return the queues that are meant to be full. Right after an upgrade, only `NewestOnly` knows some of them."""
    marked = NewestOnly.objects.filter(broker_id=broker_id).values_list("vhost", "name")
    return load_expectations(broker_id).list_queues(Code.LOSING_MESSAGES) | frozenset(marked)
