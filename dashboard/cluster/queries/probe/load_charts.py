"""Builds the charts of load test results."""

from collections.abc import Sequence
from functools import partial

from django.utils.text import slugify

from brokers.cluster.probe.load.runs import LoadTestRun
from dashboard.charts.plots.chart_axes import get_axis_floor
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import ChartPoints

Points = Sequence[tuple[float, float | None]]
# Name, color and points.
Line = tuple[str, str, Points]


def build_load_test_charts(run: LoadTestRun) -> list[StandaloneChart]:
    """Return a load test's charts. Each chart of client measurements is followed by one of broker metrics."""
    client = partial(_get_client_metric_series, run)
    broker = partial(_get_broker_metric_series, run)
    throughput = [
        ("Sent", "--s-publish", client("sent")),
        ("Received", "--s-deliver", client("received")),
        ("Confirmed", "--s-confirm", client("confirmed")),
    ]
    latency = [
        ("Median", "--x-0", client("p50_ms")),
        ("p95", "--x-1", client("p95_ms")),
        ("p99", "--x-2", client("p99_ms")),
    ]
    rates = [("Published", "--s-publish", broker("publish_rate")), ("Delivered", "--s-deliver", broker("deliver_rate"))]
    depth = [("Ready", "--s-ready", broker("ready")), ("Unacked", "--s-unacked", broker("unacked"))]
    cpu = [("Busiest client", "--x-0", client("client_cpu"))]
    memory = [("All nodes", "--x-0", broker("memory_used"))]
    span_s = run.settings.seconds
    return [
        _build_chart("Throughput", "messages/s", Axis.FLOW, span_s, throughput),
        _build_chart("Broker: message rates", "messages/s, all vhosts", Axis.FLOW, span_s, rates),
        _build_chart("Latency", "ms from publish to delivery", Axis.MILLISECONDS, span_s, latency),
        _build_chart("Broker: queued messages", "all vhosts", Axis.STOCK, span_s, depth),
        _build_chart("Client CPU", "% of a core", Axis.SHARE, span_s, cpu),
        _build_chart("Broker: memory", "in use", Axis.BYTES, span_s, memory),
    ]


def build_comparison_charts(runs: Sequence[LoadTestRun]) -> list[StandaloneChart]:
    """Return throughput and latency charts with one line per load test."""
    span_s = max(run.settings.seconds for run in runs)

    def build_lines(metric: str) -> list[Line]:
        return [
            (f"Test {run.number}", get_series_color(n), _get_client_metric_series(run, metric))
            for n, run in enumerate(runs)
        ]

    return [
        _build_chart("Received", "messages/s", Axis.FLOW, span_s, build_lines("received")),
        _build_chart("Latency p99", "ms", Axis.MILLISECONDS, span_s, build_lines("p99_ms")),
    ]


def _get_client_metric_series(run: LoadTestRun, name: str) -> Points:
    return [(second, getattr(figures, name)) for second, figures in enumerate(run.metrics_by_second, 1)]


def _get_broker_metric_series(run: LoadTestRun, name: str) -> Points:
    return [(sample.second, getattr(sample, name)) for sample in run.broker_samples]


def _build_chart(title: str, unit: str, axis: Axis, span_s: int, lines: Sequence[Line]) -> StandaloneChart:
    """Build a chart of the lines that have data."""
    measured = [line for line in lines if any(value is not None for _, value in line[2])]
    by_second: dict[str, dict[float, float | None]] = {slugify(name): dict(points) for name, _, points in measured}
    seconds = sorted({second for values in by_second.values() for second in values})
    points = ChartPoints(
        [round(second * 1000) for second in seconds],
        {key: [values.get(second) for second in seconds] for key, values in by_second.items()},
    )
    traces = tuple(Trace(slugify(name), name, token) for name, token, _ in measured)
    figure = ChartDefinition(slugify(title), title, unit, axis, traces, floor=get_axis_floor(axis))
    label = f"{title} over time. Download the CSV for the values."
    return StandaloneChart(figure, label, points, 0, span_s * 1000, elapsed=True)
