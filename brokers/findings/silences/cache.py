"""Loads and caches a broker's expectations."""

from collections.abc import Mapping
from dataclasses import dataclass

from brokers.core.versions import Version, cache_until_changed
from brokers.findings.codes import Code
from brokers.findings.silences.models import Origin, Silence, Target


@dataclass(frozen=True, slots=True)
class Expectations:
    """A broker's expectations. Don't modify the rows, because threads share them."""

    rows: Mapping[Target, Silence]

    def covers(self, kind: str, vhost: str, name: str, code: str) -> bool:
        """Return whether a fault is kept out of the open problems. Such a fault must not stand in for another one."""
        row = self.rows.get((kind, vhost, name, code))
        return row is not None and row.origin != Origin.REJECTED and row.exceeded_ms is None

    def list_queues(self, code: str | None = None) -> frozenset[tuple[str, str]]:
        """Return the vhost and name of each queue on which this fault, or any fault, is covered."""
        return frozenset(
            (row.vhost, row.name)
            for row in self.rows.values()
            if code in {None, row.fault} and row.kind == "queue" and self.covers(*row.target)
        )


@cache_until_changed(Version(Silence, "COUNT(*)", "SUM(version)", where="broker_id = %s AND until = 'worse'"))
def load_expectations(broker_id: int) -> Expectations:
    return Expectations({row.target: row for row in Silence.expectations.filter(broker_id=broker_id)})


def list_queues_with_expected_drops(broker_id: int) -> frozenset[tuple[str, str]]:
    """Return the queues that are meant to be full."""
    return load_expectations(broker_id).list_queues(Code.LOSING_MESSAGES)
