"""Charts of load tests as SVG, over the seconds since their start. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from brokers.probe.load.runs import LoadRun
from dashboard.charts.scale import ScaleLine
from dashboard.queries.alerts.thresholds import round_up

_WIDTH, _HEIGHT = 1000, 180
_GRID = (0, 0.25, 0.5, 0.75, 1)
Points = Sequence[tuple[float, float | None]]
# Name, style and points.
Line = tuple[str, str, Points]


@dataclass(frozen=True, slots=True)
class LoadChart:
    """`lines` has name, style and path of each line with a known value. Paths are in a box of 1000 × 180."""

    title: str
    unit: str
    lines: list[tuple[str, str, str]]
    ticks: list[ScaleLine]
    times: list[str]


def run_charts(run: LoadRun) -> list[LoadChart]:
    """Return what the clients measured, each beside a chart of the broker's own figures."""
    throughput = _lines(
        run,
        _clients,
        ("Sent", "publish", "sent"),
        ("Received", "deliver", "received"),
        ("Confirmed", "confirm", "confirmed"),
    )
    latency = _lines(run, _clients, ("Median", "x-0", "p50_ms"), ("p95", "x-1", "p95_ms"), ("p99", "x-2", "p99_ms"))
    rates = _lines(run, _broker, ("Published", "publish", "publish_rate"), ("Delivered", "deliver", "deliver_rate"))
    depth = _lines(run, _broker, ("Ready", "ready", "ready"), ("Unacked", "unacked", "unacked"))
    cpu = [("Busiest client", "x-0", _scaled(_clients(run, "client_cpu"), 100))]
    memory = [("All nodes", "x-0", _scaled(_broker(run, "memory_used"), 2**-20))]
    span_s = run.load.seconds
    return [
        _chart("Throughput", "messages/s", span_s, throughput),
        _chart("Broker: message rates", "messages/s, all vhosts", span_s, rates),
        _chart("Latency", "ms from publish to delivery", span_s, latency),
        _chart("Broker: queued messages", "all vhosts", span_s, depth),
        _chart("Client CPU", "% of a core", span_s, cpu),
        _chart("Broker: memory", "MiB", span_s, memory),
    ]


def comparison_charts(runs: Sequence[LoadRun]) -> list[LoadChart]:
    """Return throughput and latency, with a line for each run."""
    span_s = max(run.load.seconds for run in runs)
    return [
        _chart(
            title, unit, span_s, [(f"Test {run.number}", f"x-{n}", _clients(run, name)) for n, run in enumerate(runs)]
        )
        for title, unit, name in (("Received", "messages/s", "received"), ("Latency p99", "ms", "p99_ms"))
    ]


def _lines(run: LoadRun, source: Callable[[LoadRun, str], Points], *lines: tuple[str, str, str]) -> list[Line]:
    return [(label, style, source(run, name)) for label, style, name in lines]


def _clients(run: LoadRun, name: str) -> Points:
    return [(second, getattr(figures, name)) for second, figures in enumerate(run.seconds, 1)]


def _broker(run: LoadRun, name: str) -> Points:
    return [(sample.second, getattr(sample, name)) for sample in run.broker_samples]


def _scaled(points: Points, factor: float) -> Points:
    return [(second, None if value is None else value * factor) for second, value in points]


def _chart(title: str, unit: str, span_s: int, lines: Sequence[Line]) -> LoadChart:
    highest = max((value or 0 for _, _, points in lines for _, value in points), default=0)
    top = 4 * round_up(highest / 4)
    return LoadChart(
        title,
        unit,
        lines=[(name, style, path) for name, style, points in lines if (path := _path(points, span_s, top))],
        ticks=[ScaleLine(_HEIGHT * (1 - share), _tick(top * share)) for share in _GRID],
        times=[f"{span_s * share:g} s" for share in (0, 0.5, 1)],
    )


def _tick(value: float) -> str:
    return f"{value / 1000:,g}k" if value >= 10_000 else f"{value:,g}"


def _path(points: Points, span_s: int, top: float) -> str:
    """Return a line with gaps at unknown values. `h0` makes a point between two gaps visible."""
    path, pen = [], "M"
    for second, value in points:
        if value is not None:
            path.append(f"{pen}{min(1, second / span_s) * _WIDTH:.0f} {_HEIGHT * (1 - value / top):.1f}h0")
        pen = "M" if value is None else "L"
    return "".join(path)
