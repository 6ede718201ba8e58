"""The metrics offered in the rule form, and the units in which thresholds are entered."""

from dataclasses import dataclass

from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.rules.document import get_metric_unit
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.core.text import formats
from brokers.core.units.numbers import format_number
from brokers.core.units.quantities import parse_quantity
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.chart_metrics import INTERNAL_METRICS, get_chartable_metrics

# The most commonly used metrics are listed first, in this order.
_FIRST: dict[Kind, tuple[str, ...]] = {
    Kind.QUEUE: (
        "time_lag",
        "total",
        "consumer_state",
        "ready",
        "unacked",
        "growth",
        "failure_ratio",
        "consumers",
        "drain_time_recent",
        "losing_messages",
        "down",
    ),
    Kind.NODE: (
        "running",
        "memory_alarm",
        "disk_alarm",
        "memory_share",
        "disk_free",
        "fd_share",
        "connections",
        "uptime",
    ),
    Kind.BROKER: (
        STALENESS,
        "partitioned",
        "total",
        "connections",
        "probe_failed",
        "confirm_gap",
        "unroutable_rate",
        "connection_open_rate",
        "probe_time",
        "address_unreachable",
        "prometheus_unusable",
        "vhosts_closed",
    ),
    Kind.VHOST: ("unroutable_rate", "confirm_gap", "total", "ready", "publish_rate", "ack_rate", "consumers", "queues"),
}
KINDS = (Kind.QUEUE, Kind.NODE, Kind.BROKER, Kind.VHOST, Kind.EXCHANGE)
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class ThresholdUnit:
    """A threshold's unit in the rule form. `factor` converts a stored value to it, and `suffix` is its label."""

    suffix: str = ""
    factor: float = 1
    default: float = 100

    def format_for_input(self, value: float) -> str:
        """Convert a stored value to the text shown in the form field."""
        return format_number(float(f"{value * self.factor:.10g}"))

    def parse_input(self, text: str) -> float:
        """Convert the text in the form field to the value to store. Raises ValueError."""
        return float(parse_quantity(text, self.suffix)) / self.factor


_SCALES = {
    "s": ThresholdUnit("s", default=300),
    "ratio": ThresholdUnit("%", 100, 0.8),
    "bytes": ThresholdUnit("MiB", 1 / _MIB, 1024 * _MIB),
    "messages": ThresholdUnit("messages", default=1000),
    "offsets": ThresholdUnit("messages", default=1000),
    "messages/min": ThresholdUnit("/min", default=60),
    "messages/s": ThresholdUnit("/s", default=10),
    "count/s": ThresholdUnit("/s", default=20),
    "flag": ThresholdUnit(default=1),
}

# The scales for usual-range rules, by comparison direction.
USUAL_SCALES = {"above": ThresholdUnit("× usual", default=3), "below": ThresholdUnit("% of usual", 100, 0.1)}


def get_threshold_unit(kind: Kind, name: str) -> ThresholdUnit:
    return _SCALES.get(get_metric_unit(kind, name), ThresholdUnit())


def get_metric_label(kind: Kind, name: str) -> str:
    if style := get_chartable_metrics(kind).get(name):
        return style.word
    spec = get_metric_definition(kind, name)
    return spec.label if spec else "No response" if name == STALENESS else PROBLEMS.get((kind, name), name)


def build_metric_choices(kind: Kind, chosen: str) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return the dropdown's option groups: the common metrics, and then the others in alphabetical order."""
    common = _FIRST.get(kind, ())
    others = ({chosen} | set(_list_metrics_for_threshold_rules(kind))) - set(common)
    groups = {
        "Common": common,
        "Other" if common else "All": sorted(others, key=lambda name: _format_option_label(kind, name)),
    }
    return [
        (label, [(f"{kind.value}.{name}", _format_option_label(kind, name)) for name in names])
        for label, names in groups.items()
        if names
    ]


def get_default_metric(kind: Kind) -> str:
    return (_FIRST.get(kind) or _list_metrics_for_threshold_rules(kind))[0]


def _list_metrics_for_threshold_rules(kind: Kind) -> list[str]:
    metrics = get_chartable_metrics(kind).values()
    return [one.name for one in metrics if one.base_unit != "code" and one.name not in INTERNAL_METRICS]


def _format_option_label(kind: Kind, name: str) -> str:
    suffix = get_threshold_unit(kind, name).suffix
    unit = {"/s": "per second", "/min": "per minute", "s": "seconds", "%": "%", "MiB": "MiB"}.get(suffix, "")
    return f"{get_metric_label(kind, name)}{f' ({unit})' if unit else ''}"


_FACTORS = (1, 1.2, 1.5, 2, 3, 4, 5, 6, 8, 10)


def round_up_to_nice_number(value: float) -> float:
    """Round up to the next number in the series 1, 1.2, 1.5, 2, 3, 4, 5, 6, 8, 10, 12, …"""
    if not 0 < value < 1e300:
        return 1.0
    size = 10.0 ** int(f"{value:e}".split("e")[1])
    return next(rounded for factor in _FACTORS if (rounded := factor * size) >= value * (1 - 1e-9))


_FLAGS = {0.0: "off", 1.0: "on"}


def format_axis_label(rule: CompiledRule, value: float) -> str:
    """Format a value as a short axis label, such as `300 s`, `3×` or `10%`."""
    if not rule.condition.usual:
        return format_metric_value_compactly(rule.scope.kind, rule.measure, value)
    return f"{value:,.4g}×" if rule.condition.below is None else f"{value * 100:,.4g}%"


def round_threshold(rule: CompiledRule, value: float) -> float:
    """Round a threshold up to a round number in the unit in which it is displayed, such as MiB or GiB."""
    is_size = not rule.condition.usual and get_metric_unit(rule.scope.kind, rule.measure) == "bytes"
    unit = 1.0
    while is_size and value / unit >= 1024:
        unit *= 1024
    return round_up_to_nice_number(value / unit) * unit


def format_metric_value_compactly(kind: Kind, name: str, value: float) -> str:
    unit = get_metric_unit(kind, name)
    if unit == "flag":
        return _FLAGS.get(value, "")
    if unit == "bytes":
        return formats.format_size(value)
    if unit == "ratio":
        return formats.format_percent(value)
    suffix = {"s": " s", "/s": "/s", "/min": "/min"}.get(get_threshold_unit(kind, name).suffix, "")
    number = f"{value:,.0f}" if abs(value) >= 10 or value == round(value) else f"{value:,.3g}"
    return f"{number.replace('-', '−')}{suffix}"
