"""Sums Warren's stored counters over all snapshots, for comparison with a known load."""

import math
from collections import Counter
from collections.abc import Iterable

from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import METRICS, Kind, MetricType
from brokers.polling.snapshot import counters
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from tests.support.traffic.known_load import Sums

KINDS = (Kind.BROKER, Kind.VHOST, Kind.EXCHANGE, Kind.QUEUE)


class CounterTotals:
    """Sums the increases of one vhost's counters and its broker's counters between snapshots.

    Broker and vhost counters are cumulative. Queue and exchange counters come from RabbitMQ and may reset. The first
    snapshot must be taken before anything is sent.
    """

    def __init__(self, row: Broker, vhost: str) -> None:
        self.vhost = vhost
        self.sums: Sums = Counter()
        self._directory = ObjectIndex(row.id)
        self._row = row
        self._seen = 0
        self._last: dict[tuple[str, str, str], float] = {}
        self._begun = False

    def update_sums(self) -> Sums:
        """Add any new snapshots, and return the sums."""
        newest = store.get_latest_snapshot_id(self._row.id)
        assert newest is not None
        for number in range(self._seen + 1, newest + 1):
            frame = store.load_snapshot(number)
            if frame is not None:
                self._add_snapshot(frame)
        self._seen = newest
        return self.sums

    def _add_snapshot(self, frame: Snapshot) -> None:
        self._directory.refresh()
        for kind in KINDS:
            table = frame.table(kind)
            names = [metric.name for metric in METRICS[kind] if metric.shape is MetricType.COUNTER]
            for slot, name in self._list_objects(kind):
                for what in names:
                    now = table.value(slot, what)
                    if math.isnan(now):
                        continue
                    key = (str(kind), name, what)
                    before = self._last.get(key, 0.0 if self._begun or kind is not Kind.BROKER else now)
                    self.sums[key] += int(counters.compute_counter_increase(now, before))
                    self._last[key] = now
        self._begun = True

    def _list_objects(self, kind: Kind) -> Iterable[tuple[int, str]]:
        if kind is Kind.BROKER:
            return [(0, "")]
        home = "" if kind is Kind.VHOST else self.vhost
        return [
            (slot, name.name)
            for name, slot in self._directory.by_name.get(kind, {}).items()
            if name.vhost == home and (kind is not Kind.VHOST or name.name == self.vhost)
        ]


def find_count_mismatches(
    sent: Sums, counted: Sums, *, leave: frozenset[tuple[str, str]] = frozenset()
) -> dict[str, tuple[int, int]]:
    """Return (sent, counted) for each counter that differs, ignoring the (kind, metric) pairs in `leave`."""
    return {
        " ".join(key): (sent[key], counted[key])
        for key in sorted(sent.keys() | (counted.keys() if sent else set()))
        if sent[key] != counted[key] and (key[0], key[2]) not in leave
    }
