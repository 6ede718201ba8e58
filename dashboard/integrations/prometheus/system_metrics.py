"""Exports Warren's own status to Prometheus."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from brokers.findings.models import SystemProblem
from brokers.jobs.periodic.parts import run_part
from dashboard.problems.system.status import SystemStatus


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
        counts = {kind: sum(one.kind == kind for one in status.problems) for kind in SystemProblem.Kind.values}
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
