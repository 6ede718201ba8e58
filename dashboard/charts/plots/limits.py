"""The warning and critical thresholds of a chart or a number tile."""

from dataclasses import dataclass

from brokers.core.units.numbers import format_number
from brokers.core.units.quantities import parse_quantity
from dashboard.charts.plots.chart_metrics import MetricStyle
from dashboard.charts.plots.figures import Threshold
from dashboard.charts.plots.legend import format_axis_value

LEVELS = ("warning", "critical")
_SIZES = {"GiB": 2**30, "GB": 10**9, "MiB": 2**20, "MB": 10**6}


@dataclass(frozen=True, slots=True)
class Limits:
    """Thresholds in `unit`, as pairs of a level and a value. They apply only to metrics in that unit."""

    unit: str = ""
    levels: tuple[tuple[str, float], ...] = ()
    below: bool = False

    @property
    def texts(self) -> dict[str, str]:
        """The values by level, in a form that `parse_limits` reads back."""
        return {level: _format_for_input(value, self.unit) for level, value in self.levels}

    def select_for(self, metric: MetricStyle | None) -> Limits:
        return self if metric and metric.base_unit == self.unit else NO_LIMITS

    def classify(self, value: float) -> str:
        """Return the worst level that the value is beyond, "ok" if there is none, or "" without thresholds."""
        crossed = [level for level, limit in self.levels if (value < limit if self.below else value > limit)]
        return crossed[-1] if crossed else "ok" if self.levels else ""

    def build_lines(self, metric: MetricStyle) -> tuple[Threshold, ...]:
        side = "below" if self.below else "above"
        return tuple(
            Threshold(value, f"{level.capitalize()} {side} {format_axis_value(metric.axis, value)}", level)
            for level, value in self.select_for(metric).levels
        )


NO_LIMITS = Limits()


def parse_limits(metric: MetricStyle | None, warning: str, critical: str, *, below: bool) -> Limits:
    """Parse thresholds such as `10k`, `45s` or `80%`. Either may be empty. Raises ValueError."""
    texts = {level: text for level, text in zip(LEVELS, (warning, critical), strict=True) if text.strip()}
    if metric is None or not texts:
        return NO_LIMITS
    if metric.base_unit == "code":
        raise ValueError(f"{metric.word} is not a quantity, so it can’t have a threshold.")
    values = {level: _parse_value(level, text, metric.base_unit) for level, text in texts.items()}
    if list(values.values()) != sorted(values.values(), reverse=below):
        raise ValueError(f"The critical threshold must be {'below' if below else 'above'} the warning threshold.")
    return Limits(metric.base_unit, tuple(values.items()), below)


def _parse_value(level: str, text: str, unit: str) -> float:
    try:
        value = float(parse_quantity(text, unit))
    except ValueError as error:
        raise ValueError(f"Invalid {level} threshold. {error}") from None
    if unit == "ratio" and value > 1 and text.strip()[-1].isdigit():
        raise ValueError(f"The {level} threshold needs a unit, as in 80%.")
    return value


def _format_for_input(value: float, unit: str) -> str:
    if unit == "ratio":
        return f"{format_number(round(value * 100, 10))}%"
    if unit == "bytes" and value:
        for name, size in _SIZES.items():
            if value % size == 0:
                return f"{format_number(value / size)} {name}"
    return format_number(value) + ("s" if unit == "s" else "")
