"""Charts that bring their own points and period, such as a backtest, and don't follow the page's time picker."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import msgspec
from django.utils import timezone

from brokers.metrics.series.rates import LATE_POLL_MS
from dashboard.charts.plots.figures import ChartDefinition, Threshold
from dashboard.core.cells import ChartPoints


@dataclass(frozen=True, slots=True)
class StandaloneChart:
    """The data for the `plot` template tag. `label` is for screen readers."""

    figure: ChartDefinition
    label: str
    points: ChartPoints
    start_ms: int
    end_ms: int
    # In the format of `Event.chart_marker`.
    marks: Sequence[Mapping[str, object]] = ()
    threshold: Threshold | None = None
    # The bottom and top of the y-axis, if it must not scale to the values.
    bounds: tuple[float, float] | None = None
    # Whether times count from the start of a run instead of the Unix epoch.
    elapsed: bool = False
    # Links to the same series on the Charts page.
    explore_url: str = ""

    @property
    def chart_config(self) -> dict[str, object]:
        """The chart's configuration for charts.js, as JSON data."""
        thresholds = (self.threshold,) if self.threshold else ()
        return {
            "figure": msgspec.structs.replace(self.figure, thresholds=thresholds).serialize(),
            "points": {"times": self.points.times, "values": self.points.values},
            "period": {"start": self.start_ms, "end": max(self.end_ms, self.start_ms + 1000)},
            "zone": timezone.get_current_timezone_name(),
            "gap": 0 if self.elapsed else LATE_POLL_MS,
            "marks": self.marks,
            "bounds": self.bounds,
            "elapsed": self.elapsed,
        }
