"""Builds the flow probe page, with the latest run's step timings and 24 hours of statistics."""

import datetime as dt
from collections import defaultdict
from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass
from statistics import median

from brokers.cluster.probe.flow import SIZE, Step
from brokers.cluster.probe.models import ProbeRound
from brokers.cluster.probe.step_statistics import compute_percentile, compute_step_medians, is_slow
from brokers.core.clock import DAY_MS
from brokers.core.text import formats
from brokers.core.text.wording import format_milliseconds
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.explore_url import build_explore_url
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import ChartPoints

# The SVG arrows of each step in the sequence diagram, with their style: `go` for a request or message, `back` for a
# response.
_PATHS = {
    Step.PUBLISH: (("go", "M50 18H182M177 14.5L182 18L177 21.5"),),
    Step.CONFIRM: (("go", "M182 18H50M55 14.5L50 18L55 21.5"),),
    Step.DELIVER: (("go", "M190 18H322M317 14.5L322 18L317 21.5"),),
    Step.ACKNOWLEDGE: (("go", "M322 18H190M195 14.5L190 18L195 21.5"),),
}
_ASKED = (("go", "M50 14H182M177 10.5L182 14L177 17.5"), ("back", "M182 24H50M55 20.5L50 24L55 27.5"))
_TITLES = {step: step.value.capitalize() for step in Step}
# Likely causes of a slow step.
_WAITS = {
    Step.CONNECT: "The network may be slow, or the node may be too busy to accept connections.",
    Step.OPEN: "This step includes authentication, which may depend on an external service such as LDAP.",
    Step.DECLARE: "The cluster replicates the declaration and writes it to disk.",
    Step.BIND: "The cluster replicates the binding and writes it to disk.",
    Step.DELIVER: "The queue's node may be busy.",
}
_CONFIRMS = {
    "quorum": "A quorum queue confirms a message once a majority of its replicas have written it to disk.",
    "classic": "A classic queue confirms a persistent message once it is on disk.",
}
_BUCKET_MS = 900_000


@dataclass(frozen=True, slots=True)
class ProbeStepRow:
    """A step in the sequence diagram. `left` (its start) and `width` are percentages of the probe's duration."""

    title: str
    detail: str
    detail_x: int
    took: str
    usually: str
    paths: tuple[tuple[str, str], ...]
    left: float
    width: float
    slow: bool = False
    failed: bool = False
    # The step lacks a permission or a setting.
    refused: bool = False
    because: str = ""
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class ProbeRunDiagram:
    """The sequence diagram of the latest probe run against one endpoint."""

    address: str
    at: dt.datetime
    queue_type: str
    protocol: str
    tls: bool
    vhost: str
    took: str
    steps: tuple[ProbeStepRow, ...]
    not_set_up: bool = False

    @property
    def result_badge(self) -> tuple[str, str]:
        """The severity and text of the result badge."""
        if self.not_set_up:
            return "warning", "Probe not set up"
        wrong = next((step for step in self.steps if step.failed), None)
        if wrong:
            return "critical", f"{wrong.title} failed"
        slow = max((step for step in self.steps if step.slow), key=lambda step: step.width, default=None)
        return ("warning", f"Slow {slow.title.lower()}") if slow else ("ok", "Passed")


@dataclass(frozen=True, slots=True)
class DailyProbeStats:
    """Flow probe statistics for the last 24 hours: run counts and latency percentiles."""

    rounds: int
    failed: int
    median: str
    p95: str
    p99: str
    # None if there is too little data.
    chart: StandaloneChart | None


def build_latest_probe_diagrams(rights: Rights, broker: Broker, now_ms: int) -> list[ProbeRunDiagram]:
    """Return a diagram of the latest probe for each endpoint, leaving out the vhosts that the user can't see."""
    rounds = _load_recent_probe_runs(rights, broker, now_ms)
    if not rounds:
        return []
    newest = rounds[-1].at_ms
    return [_build_probe_run_diagram(row, rounds) for row in rounds if row.at_ms == newest]


def compute_daily_probe_stats(rights: Rights, broker: Broker, now_ms: int) -> DailyProbeStats | None:
    """Return probe statistics for the last 24 hours, or None if no run succeeded."""
    rounds = [row for row in _load_recent_probe_runs(rights, broker, now_ms) if not row.not_set_up]
    totals_ms = sorted(row.took_ms for row in rounds if not row.failed)
    if not totals_ms:
        return None
    explore_url = build_explore_url("probe_time", Kind.BROKER, broker.pk, "", "", {"range": "24h"})
    return DailyProbeStats(
        rounds=len(rounds),
        failed=sum(bool(row.failed) for row in rounds),
        median=format_milliseconds(median(totals_ms)),
        p95=format_milliseconds(compute_percentile(totals_ms, 0.95)),
        p99=format_milliseconds(compute_percentile(totals_ms, 0.99)),
        chart=_build_duration_chart(rounds, now_ms, explore_url if rights.can_see_whole_broker(broker.pk) else ""),
    )


def redact_probe_run(rights: Rights, row: ProbeRound) -> ProbeRound:
    """Remove hosts and error details from a probe run, unless the user can see the whole broker."""
    if rights.can_see_whole_broker(row.broker_id):
        return row
    redacted = copy(row)
    redacted.address = ""
    if row.failed:
        redacted.detail, redacted.remedy = "This step failed.", "Details require access to the whole broker."
    return redacted


def list_visible_vhosts(rights: Rights, broker: Broker) -> list[str]:
    """Return the sorted names of the broker's vhosts that the user can see."""
    sees = rights.build_vhost_predicate_for_role(broker.pk)
    rows = BrokerObject.objects.filter(kind=Kind.VHOST, gone_ms=None, broker=broker).order_by("name")
    return [name for name in rows.values_list("name", flat=True) if sees(name)]


def _load_recent_probe_runs(rights: Rights, broker: Broker, now_ms: int) -> list[ProbeRound]:
    rounds = ProbeRound.objects.filter(broker=broker, at_ms__gt=now_ms - DAY_MS).order_by("at_ms", "pk")
    sees = rights.build_vhost_predicate_for_role(broker.pk)
    return [redact_probe_run(rights, row) for row in rounds if sees(row.vhost)]


def _build_probe_run_diagram(row: ProbeRound, rounds: Sequence[ProbeRound]) -> ProbeRunDiagram:
    alike = [
        [(step, began, took) for step, began, took in other.steps]
        for other in rounds
        if not other.failed and other.at_ms < row.at_ms and _get_endpoint_key(other) == _get_endpoint_key(row)
    ]
    usually = compute_step_medians(alike)
    total_ms = max(row.took_ms, 0.001)
    steps = [
        _build_step_row(Step(step), row, (began / total_ms * 100, took / total_ms * 100), took, usually.get(step))
        for step, began, took in row.steps
    ]
    if row.failed:
        began = sum(took for _, _, took in row.steps)
        steps.append(_build_failed_step_row(row, began / total_ms * 100))
    return ProbeRunDiagram(
        row.address,
        dt.datetime.fromtimestamp(row.at_ms / 1000, dt.UTC),
        row.queue_type,
        row.protocol,
        row.tls,
        row.vhost,
        format_milliseconds(row.took_ms) if row.steps else "No connection",
        tuple(steps),
        row.not_set_up,
    )


def _get_endpoint_key(row: ProbeRound) -> tuple[str, str, str]:
    return row.address, row.queue_type, row.protocol


def _build_step_row(
    step: Step, row: ProbeRound, place: tuple[float, float], took_ms: float, usual_ms: float | None
) -> ProbeStepRow:
    slow, because = is_slow(took_ms, usual_ms), ""
    if slow and usual_ms:
        waits = _CONFIRMS[row.queue_type] if step is Step.CONFIRM else _WAITS.get(step, "")
        because = f"{formats.format_count(round(took_ms / usual_ms))} times slower than usual.  {waits}".strip()
    return ProbeStepRow(
        title=_TITLES[step],
        detail=_format_step_detail(step, row),
        detail_x=_get_step_label_x_position(step),
        took=format_milliseconds(took_ms),
        usually="" if usual_ms is None else format_milliseconds(usual_ms),
        paths=_PATHS.get(step, _ASKED),
        left=round(place[0], 1),
        width=round(max(place[1], 0.5), 1),
        slow=slow,
        because=because,
    )


def _build_failed_step_row(row: ProbeRound, left: float) -> ProbeStepRow:
    step = Step(row.failed)
    return ProbeStepRow(
        title=_TITLES[step],
        detail=_format_step_detail(step, row),
        detail_x=_get_step_label_x_position(step),
        took=format_milliseconds(row.took_ms * (100 - left) / 100) if row.took_ms else "",
        usually="",
        paths=_PATHS.get(step, _ASKED),
        left=round(left, 1),
        width=round(max(100 - left, 0.5), 1),
        failed=not row.not_set_up,
        refused=row.not_set_up,
        because=row.detail,
        remedy=row.remedy,
    )


def _format_step_detail(step: Step, row: ProbeRound) -> str:
    if step is Step.CONNECT:
        return "TCP, TLS" if row.tls else "TCP"
    if step is Step.CHANNEL and row.protocol == "1.0":
        return "session"
    if step is Step.DECLARE:
        return row.queue_type
    return formats.format_size(SIZE) if step in {Step.PUBLISH, Step.DELIVER} else ""


def _get_step_label_x_position(step: Step) -> int:
    return 116 if step is Step.DELIVER else 256


def _build_duration_chart(rounds: Sequence[ProbeRound], now_ms: int, explore_url: str) -> StandaloneChart | None:
    """Chart the duration of successful runs. An interval in which all runs failed is a gap."""
    buckets: defaultdict[int, list[float]] = defaultdict(list)
    for row in rounds:
        buckets[row.at_ms // _BUCKET_MS * _BUCKET_MS] += [] if row.failed else [row.took_ms]
    if len(buckets) < 2:
        return None
    lines = {
        "median": [median(took) if took else None for took in buckets.values()],
        "p99": [compute_percentile(sorted(took), 0.99) if took else None for took in buckets.values()],
    }
    traces = Trace("median", "Median", get_series_color(0)), Trace("p99", "p99", get_series_color(1))
    figure = ChartDefinition("probe", "Probe duration", "ms", Axis.MILLISECONDS, traces, floor=1)
    label = "Median and 99th percentile probe duration, in 15-minute intervals"
    return StandaloneChart(
        figure, label, ChartPoints(list(buckets), lines), now_ms - DAY_MS, now_ms, explore_url=explore_url
    )
