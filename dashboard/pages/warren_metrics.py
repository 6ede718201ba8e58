"""What Prometheus reads of Warren: how it itself is, and the measures that it computes of brokers (broker_metrics)."""

from __future__ import annotations

from collections.abc import Iterator

from django.conf import settings
from django.db.models import Count, Min, Sum
from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from brokers.collect.answers.costs import decode
from brokers.collect.collector_health import health_of
from brokers.collect.state import Condition, state_of
from brokers.registry.models import Broker
from brokers.series.levels import Level
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot, Span
from dashboard.live.snapshot_watcher import watching
from dashboard.pages.broker_metrics import Bounds, Measures


def registry(now_ms: int) -> CollectorRegistry:
    """Return a registry of its own for one scrape: Warren's figures and this web process's."""
    collectors = CollectorRegistry(auto_describe=False)
    collectors.register(Health(now_ms))
    collectors.register(Measures(now_ms, Bounds(settings.WARREN_METRICS_QUEUES, settings.WARREN_METRICS_VHOSTS)))
    ProcessCollector(registry=collectors)
    return collectors


class Health(Collector):
    """The figures of one moment. Three queries."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def collect(self) -> Iterator[Metric]:
        """Yield every family. What is unknown has no sample."""
        brokers = list(Broker.objects.select_related("poll_state").order_by("id"))
        conditions = {broker.pk: state_of(broker, self.now_ms).condition for broker in brokers}
        yield self._counted(conditions)
        yield self._states(brokers, conditions)
        yield from self._polls(brokers)
        yield from self._history(brokers)
        sockets = GaugeMetricFamily("warren_websockets_open", "Open WebSocket connections to this web process.")
        sockets.add_metric([], watching())
        yield sockets

    @staticmethod
    def _counted(conditions: dict[int, Condition]) -> Metric:
        family = GaugeMetricFamily("warren_brokers", "Number of brokers by collection state.", labels=["state"])
        for condition in Condition:
            family.add_metric([condition.value], sum(state is condition for state in conditions.values()))
        return family

    @staticmethod
    def _states(brokers: list[Broker], conditions: dict[int, Condition]) -> Metric:
        family = GaugeMetricFamily(
            "warren_broker_state",
            "1 for the broker's current state, 0 for the other states.",
            labels=["broker", "state"],
        )
        for broker in brokers:
            for condition in Condition:
                family.add_metric([broker.name, condition.value], int(conditions[broker.pk] is condition))
        return family

    def _polls(self, brokers: list[Broker]) -> Iterator[Metric]:
        def family(name: str, says: str, *labels: str) -> GaugeMetricFamily:
            return GaugeMetricFamily(f"warren_broker_{name}", says, labels=["broker", *labels])

        age = family("poll_age_seconds", "Time since the last poll that stored a snapshot.")
        failures = family("poll_failures", "Consecutive failed polls.")
        cadence = family("poll_cadence_seconds", "Effective polling interval.")
        answering = family("tick_broker_seconds", "Time that the broker's nodes spent responding to the last poll.")
        cpu = family("tick_cpu_seconds", "Worker CPU time in the last poll.")
        row = family(
            "answer_to_row_seconds", "Time from the broker's last response to the stored snapshot, in the last poll."
        )
        share = family(
            "answering_ratio",
            "Fraction of time that the broker spends responding to Warren's metric and definition polls.",
        )
        wire = family("tick_wire_bytes", "Bytes transferred in the last poll.")
        objects = family("objects", "Objects in the last snapshot.", "kind")
        for broker in brokers:
            poll = getattr(broker, "poll_state", None)
            if poll is None:
                continue
            name = [broker.name]
            cadence.add_metric(name, max(poll.cadence_ms, broker.cadence_s * 1000) / 1000)
            failures.add_metric(name, poll.failures)
            if poll.last_ok_ms:
                age.add_metric(name, max(0, self.now_ms - poll.last_ok_ms) / 1000)
            measures = decode(poll.measures)
            if not measures.began_ms:
                continue
            answering.add_metric(name, measures.broker_s)
            share.add_metric(name, health_of(poll, broker.cadence_s).share)
            cpu.add_metric(name, measures.cpu_s)
            wire.add_metric(name, measures.wire_bytes)
            if measures.answer_to_row_ms is not None:
                row.add_metric(name, measures.answer_to_row_ms / 1000)
            for kind in Kind:
                if kind.value in measures.rows:
                    objects.add_metric([broker.name, kind.value], measures.rows[kind.value])
        yield from (age, failures, cadence, answering, share, cpu, row, wire, objects)

    def _history(self, brokers: list[Broker]) -> Iterator[Metric]:
        """What is kept, and how far making blocks and roll-ups of it lies behind. Two queries for all brokers."""
        waiting = GaugeMetricFamily(
            "warren_history_snapshots", "Snapshots not yet compacted into blocks.", labels=["broker"]
        )
        size = GaugeMetricFamily(
            "warren_history_bytes", "Disk space used by stored history, by resolution.", labels=["broker", "resolution"]
        )
        behind = GaugeMetricFamily(
            "warren_history_oldest_snapshot_age_seconds",
            "Compaction lag: the age of the oldest snapshot not yet compacted into a block.",
            labels=["broker"],
        )
        names = {broker.pk: broker.name for broker in brokers}
        rows = Snapshot.objects.values("broker_id").annotate(count=Count("id"), oldest=Min("at_ms"))
        for row in rows.order_by("broker_id"):
            if row["broker_id"] in names:
                waiting.add_metric([names[row["broker_id"]]], row["count"])
                behind.add_metric([names[row["broker_id"]]], max(0, self.now_ms - row["oldest"]) / 1000)
        stored = Span.objects.values("broker_id", "level").annotate(size=Sum("stored_bytes"))
        for part in stored.order_by("broker_id", "level"):
            if part["broker_id"] in names:
                resolution = Level(part["level"]).name.lower()
                size.add_metric([names[part["broker_id"]], resolution], part["size"])
        yield from (waiting, behind, size)
