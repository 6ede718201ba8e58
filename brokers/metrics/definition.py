"""The types that describe a metric."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from brokers.metrics.derive import Values
from brokers.metrics.series.metrics import Kind

COUNTER_SOURCE = "the broker's counters"


class Form(StrEnum):
    """Whether a metric is stored (gauge, counter or state) or computed (rate or derived)."""

    GAUGE = "gauge"
    COUNTER = "counter"
    STATE = "state"
    RATE = "rate"
    DERIVED = "derived"


class MetricAggregation(StrEnum):
    """How a metric is aggregated over several objects."""

    SUM = "sum"
    # The maximum or minimum of the known values.
    MAX = "max"
    MIN = "min"
    # Computed from the sums of its inputs, such as a ratio of sums.
    OF_SUMS = "of sums"


Columns = Mapping[str, Values]


@dataclass(frozen=True, slots=True)
class MetricDefinition:
    """The definition of a metric.

    - `unit` is one of `messages`, `messages/s`, `messages/min`, `count`, `count/s`, `bytes`, `ratio`, `offsets`, `s`,
      `flag` (0 or 1) or `code`.
    - `needs` lists the metrics that a derived metric is computed from.
    - `compute` is the function that computes a derived metric.
    - `span_s` is set if the metric depends on the backlog's growth rate. The rate is measured over this many seconds
      and passed to `compute` as `pace`.
    - `bounds` is an optional function that computes the minimum and maximum for each time interval.
    """

    name: str
    kinds: tuple[Kind, ...]
    unit: str
    says: str
    formula: str
    source: str
    form: Form
    over: MetricAggregation = MetricAggregation.SUM
    label: str = ""
    needs: tuple[str, ...] = ()
    span_s: int = 0
    compute: Callable[[Columns], Values] | None = field(default=None, compare=False)
    # Takes the inputs' minimum and maximum columns for each step.
    bounds: Callable[[Columns, Columns], tuple[Values, Values]] | None = field(default=None, compare=False)
