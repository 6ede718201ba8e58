"""Exports Warren's own health metrics to Prometheus, together with the broker metrics."""

from collections.abc import Iterator, Mapping

from django.conf import settings
from django.db.models import Count, Min, Sum
from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from brokers.findings.system import SystemKind
from brokers.jobs.periodic.parts import run_part
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot, Span
from brokers.polling.collector_health import build_collector_health
from brokers.polling.responses.costs import decode_costs
from brokers.polling.state import Condition, get_broker_state
from brokers.registry.models import Broker
from dashboard.integrations.prometheus.broker_metrics import BrokerMetricsCollector, SeriesLimits
from dashboard.integrations.prometheus.queue_selection import QueueSelection
from dashboard.problems.system.status import SystemStatus
from dashboard.shell.live.snapshot_watcher import count_open_sockets


class SystemMetricsCollector(Collector):
    def __init__(self, status: SystemStatus) -> None:
        self.status = status

    def collect(self) -> Iterator[Metric]:
        """A failure here must not cost the scrape its broker metrics."""
        metrics = run_part("System metrics", 0, lambda: list(self._iter_metrics()), default=None)
        yield from metrics or [_build_health_gauge(is_healthy=False)]

    def _iter_metrics(self) -> Iterator[Metric]:
        status = self.status
        yield _build_health_gauge(is_healthy=not status.heartbeat_blockers)
        counts = {kind: sum(one.kind == kind for one in status.problems) for kind in SystemKind.values}
        yield _build_gauge("system_problems", "Open problems of Warren itself.", "kind", counts)
        failing = {task.name: task.is_failing for task in status.tasks}
        yield _build_gauge("task_failing", "1 if the background task keeps failing.", "task", failing)
        times = {task.name: task.succeeded_ms / 1000 for task in status.tasks if task.succeeded_ms}
        yield _build_gauge("task_last_success_timestamp_seconds", "The task's last success.", "task", times)
        failing = {channel.name: channel in status.failing_channels for channel in status.channels}
        yield _build_gauge("channel_failing", "1 if the notification channel keeps failing.", "channel", failing)
        note = "The broker is empty for the backup command."
        failing = {backup.broker: backup.is_failing for backup in status.backups}
        yield _build_gauge("backup_failing", f"1 if the backup is failing. {note}", "broker", failing)
        times = {backup.broker: backup.succeeded_ms / 1000 for backup in status.backups if backup.succeeded_ms}
        yield _build_gauge("backup_last_success_timestamp_seconds", f"The last backup. {note}", "broker", times)
        yield GaugeMetricFamily("warren_data_disk_free_bytes", "Free space on the SQLite disk.", status.disk.free_bytes)
        count = len(status.expiring_tokens)
        yield GaugeMetricFamily("warren_tokens_expiring", "API tokens in use that expire soon or just expired.", count)


def _build_health_gauge(*, is_healthy: bool) -> Metric:
    return GaugeMetricFamily("warren_alerting_healthy", "1 if polling, evaluating and delivering all work.", is_healthy)


def _build_gauge(name: str, description: str, label: str, values: Mapping[str, float]) -> Metric:
    family = GaugeMetricFamily(f"warren_{name}", description, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family


def build_prometheus_registry(now_ms: int, selection: QueueSelection) -> CollectorRegistry:
    """Return a new registry for one scrape, with Warren's health, broker and process metrics."""
    collectors = CollectorRegistry(auto_describe=False)
    collectors.register(HealthMetricsCollector(now_ms))
    collectors.register(SystemMetricsCollector(SystemStatus(now_ms)))
    bounds = SeriesLimits(settings.WARREN_METRICS_QUEUES, settings.WARREN_METRICS_VHOSTS)
    collectors.register(BrokerMetricsCollector(now_ms, bounds, selection))
    ProcessCollector(registry=collectors)
    return collectors


class HealthMetricsCollector(Collector):
    """A Prometheus collector for Warren's own health metrics. It runs three database queries."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms

    def collect(self) -> Iterator[Metric]:
        """Yield Warren's health metrics for Prometheus, omitting samples whose value is unknown."""
        brokers = list(Broker.objects.select_related("poll_state").order_by("id"))
        conditions = {broker.pk: get_broker_state(broker, self.now_ms).condition for broker in brokers}
        yield self._count_brokers_by_state(conditions)
        yield self._collect_broker_states(brokers, conditions)
        yield from self._collect_poll_metrics(brokers)
        yield from self._collect_history_metrics(brokers)
        sockets = GaugeMetricFamily("warren_websockets_open", "Open WebSocket connections to this web process.")
        sockets.add_metric([], count_open_sockets())
        yield sockets

    @staticmethod
    def _count_brokers_by_state(conditions: dict[int, Condition]) -> Metric:
        family = GaugeMetricFamily("warren_brokers", "Number of brokers by collection state.", labels=["state"])
        for condition in Condition:
            family.add_metric([condition.value], sum(state is condition for state in conditions.values()))
        return family

    @staticmethod
    def _collect_broker_states(brokers: list[Broker], conditions: dict[int, Condition]) -> Metric:
        family = GaugeMetricFamily(
            "warren_broker_state",
            "1 for the broker's current state, 0 for the other states.",
            labels=["broker", "state"],
        )
        for broker in brokers:
            for condition in Condition:
                family.add_metric([broker.name, condition.value], int(conditions[broker.pk] is condition))
        return family

    def _collect_poll_metrics(self, brokers: list[Broker]) -> Iterator[Metric]:
        def build_gauge(name: str, says: str, *labels: str) -> GaugeMetricFamily:
            return GaugeMetricFamily(f"warren_broker_{name}", says, labels=["broker", *labels])

        age = build_gauge("poll_age_seconds", "Time since the last poll that stored a snapshot.")
        failures = build_gauge("poll_failures", "Consecutive failed polls.")
        cadence = build_gauge("poll_cadence_seconds", "Effective polling interval.")
        answering = build_gauge(
            "tick_broker_seconds", "Time that the broker's nodes spent responding to the last poll."
        )
        cpu = build_gauge("tick_cpu_seconds", "Worker CPU time in the last poll.")
        row = build_gauge(
            "answer_to_row_seconds", "Time from the broker's last response to the stored snapshot, in the last poll."
        )
        share = build_gauge(
            "answering_ratio",
            "Fraction of time that the broker spends responding to Warren's metric and definition polls.",
        )
        wire = build_gauge("tick_wire_bytes", "Bytes transferred in the last poll.")
        objects = build_gauge("objects", "Objects in the last snapshot.", "kind")
        for broker in brokers:
            poll = getattr(broker, "poll_state", None)
            if poll is None:
                continue
            name = [broker.name]
            cadence.add_metric(name, max(poll.cadence_ms, broker.cadence_s * 1000) / 1000)
            failures.add_metric(name, poll.failures)
            if poll.last_ok_ms:
                age.add_metric(name, max(0, self.now_ms - poll.last_ok_ms) / 1000)
            measures = decode_costs(poll.measures)
            if not measures.began_ms:
                continue
            answering.add_metric(name, measures.total_response_seconds)
            share.add_metric(name, build_collector_health(poll, broker.cadence_s).share)
            cpu.add_metric(name, measures.cpu_s)
            wire.add_metric(name, measures.wire_bytes)
            if measures.answer_to_row_ms is not None:
                row.add_metric(name, measures.answer_to_row_ms / 1000)
            for kind in Kind:
                if kind.value in measures.rows:
                    objects.add_metric([broker.name, kind.value], measures.rows[kind.value])
        yield from (age, failures, cadence, answering, share, cpu, row, wire, objects)

    def _collect_history_metrics(self, brokers: list[Broker]) -> Iterator[Metric]:
        """Yield the size of the stored history and its compaction lag, with two database queries."""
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
