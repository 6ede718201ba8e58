"""The chart of a replay's rate in messages per second."""

from collections.abc import Sequence

from dashboard.charts.plots.figures import Axis, ChartDefinition, Threshold, Trace
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import ChartPoints

_FIGURE = ChartDefinition("rate", "Rate", "messages/s", Axis.FLOW, (Trace("sent", "Sent", "--s-publish"),), floor=1)


def build_rate_chart(
    values: Sequence[float], start_ms: int, end_ms: int, limit: float | None
) -> StandaloneChart | None:
    """`values` are rates at regular intervals, oldest first. Return None if there are fewer than two."""
    if len(values) < 2:
        return None
    times = [start_ms + (end_ms - start_ms) * index // (len(values) - 1) for index in range(len(values))]
    threshold = None if limit is None else Threshold(limit, f"Limit {limit:,.6g}/s")
    points = ChartPoints(times, {"sent": values})
    return StandaloneChart(_FIGURE, "Messages per second", points, start_ms, end_ms, threshold=threshold)
