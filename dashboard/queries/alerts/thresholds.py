"""The measures that a rule's form offers, and the units in which people enter thresholds. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.alerts.compiled_rule import STALENESS
from brokers.alerts.problems import PROBLEMS
from brokers.measures.registry import Form, measure, measures_of
from brokers.series.metrics import Kind
from dashboard import formats

# The measures that rules are mostly made of come first, in this order.
_FIRST: dict[Kind, tuple[str, ...]] = {
    Kind.QUEUE: (
        "time_lag",
        "consumer_state",
        "ready",
        "unacked",
        "growth",
        "drain_time_recent",
        "losing_messages",
        "down",
    ),
    Kind.NODE: ("running", "memory_alarm", "disk_alarm"),
    Kind.BROKER: (
        STALENESS,
        "partitioned",
        "address_unreachable",
        "prometheus_unusable",
        "vhosts_closed",
        "probe_failed",
        "probe_time",
        "confirm_gap",
        "unroutable_rate",
        "connection_open_rate",
    ),
    Kind.VHOST: ("unroutable_rate", "confirm_gap"),
}
KINDS = (Kind.QUEUE, Kind.NODE, Kind.BROKER, Kind.VHOST, Kind.EXCHANGE)
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class Scale:
    """How a threshold is entered: in `suffix`, as `factor` times the stored value. `usual` is where to begin."""

    suffix: str = ""
    factor: float = 1
    usual: float = 100

    def entered(self, value: float) -> str:
        """Write a stored value as a person would enter it."""
        return f"{value * self.factor:.10g}"


_SCALES = {
    "s": Scale("s", usual=300),
    "ratio": Scale("%", 100, 0.8),
    "bytes": Scale("MiB", 1 / _MIB, 1024 * _MIB),
    "messages": Scale("messages", usual=1000),
    "offsets": Scale("messages", usual=1000),
    "messages/min": Scale("/min", usual=60),
    "messages/s": Scale("/s", usual=10),
    "count/s": Scale("/s", usual=20),
}


def unit_of(kind: Kind, name: str) -> str:
    """Return a measure's unit; seconds for the staleness of a broker."""
    if (kind, name) in PROBLEMS:
        return "flag"
    spec = measure(kind, name)
    return spec.unit if spec else "s"


def scale_of(kind: Kind, name: str) -> Scale:
    """Return how a measure's threshold is entered."""
    return _SCALES.get(unit_of(kind, name), Scale())


def label_of(kind: Kind, name: str) -> str:
    """Name a measure in a list."""
    spec = measure(kind, name)
    return spec.label if spec else "No response" if name == STALENESS else PROBLEMS.get((kind, name), name)


def choices(kind: Kind, chosen: str) -> list[tuple[str, list[tuple[str, str]]]]:
    """Return the metric select's option groups for one object type: the common metrics, then the others by label."""
    common = _FIRST.get(kind, ())
    others = ({chosen} | set(_comparable(kind))) - set(common)
    groups = {"Common": common, "Other" if common else "All": sorted(others, key=lambda name: _words(kind, name))}
    return [
        (label, [(f"{kind.value}.{name}", _words(kind, name)) for name in names])
        for label, names in groups.items()
        if names
    ]


def default_measure(kind: Kind) -> str:
    """Return the metric that the form starts with."""
    return (_FIRST.get(kind) or _comparable(kind))[0]


def _comparable(kind: Kind) -> list[str]:
    return [spec.name for spec in measures_of(kind) if spec.form is not Form.COUNTER and spec.unit != "code"]


def _words(kind: Kind, name: str) -> str:
    suffix = scale_of(kind, name).suffix
    unit = {"/s": "per second", "/min": "per minute", "s": "seconds", "%": "%", "MiB": "MiB"}.get(suffix, "")
    return f"{label_of(kind, name)}{f' ({unit})' if unit else ''}"


_FACTORS = (1, 1.2, 1.5, 2, 3, 4, 5, 6, 8, 10)


def round_up(value: float) -> float:
    """Return the next number that reads well: 1, 1.2, 1.5, 2, 3, 4, 5, 6, 8, 10, 12, …"""
    if not 0 < value < 1e300:
        return 1.0
    size = 10.0 ** int(f"{value:e}".split("e")[1])
    return next(rounded for factor in _FACTORS if (rounded := factor * size) >= value * (1 - 1e-9))


def round_in_unit(kind: Kind, name: str, value: float) -> float:
    """Return the next value that reads well as `written` writes it: bytes are counted in powers of 1,024."""
    unit = 1.0
    while unit_of(kind, name) == "bytes" and value / unit >= 1024:
        unit *= 1024
    return round_up(value / unit) * unit


_STATES = {0.0: "idle", 1.0: "ok", 2.0: "behind", 3.0: "starved", 4.0: "stalled", 5.0: "none"}
_FLAGS = {0.0: "off", 1.0: "on"}


def written(kind: Kind, name: str, value: float) -> str:
    """Write a value on an axis: with its unit, briefly."""
    unit = unit_of(kind, name)
    if name == "consumer_state":
        return _STATES.get(value, "")
    if unit == "flag":
        return _FLAGS.get(value, "")
    if unit == "bytes":
        return formats.size(value)
    if unit == "ratio":
        return formats.percent(value)
    suffix = {"s": " s", "/s": "/s", "/min": "/min"}.get(scale_of(kind, name).suffix, "")
    number = f"{value:,.0f}" if abs(value) >= 10 or value == round(value) else f"{value:,.3g}"
    return f"{number.replace('-', '−')}{suffix}"
