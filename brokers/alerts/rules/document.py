"""The schema that validates alert rules from YAML files, the API and the rule form."""

import difflib
from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Annotated, Any, Self

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    GetPydanticSchema,
    ModelWrapValidatorHandler,
    PrivateAttr,
    ValidationInfo,
    model_validator,
)
from pydantic_core import core_schema

from brokers.alerts.files.prometheus.metrics import METRICS
from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS, OnMissing, Rule
from brokers.alerts.rules.compiled_rule import STALENESS, is_alertable_metric
from brokers.alerts.rules.document_fields import (
    ChannelNames,
    Duration,
    EscalateAfter,
    EscalateTo,
    Exclude,
    Include,
    Labels,
    Line,
    WorkQueuesOnly,
    move_listed_patterns,
    wrap_in_list,
)
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.core.clock import DAY_MS
from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.core.units.numbers import format_number
from brokers.core.units.patterns import unescape_glob
from brokers.core.units.quantities import find_decimal_warning, parse_decimal_quantity
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.definition import MetricAggregation
from brokers.metrics.registry import get_metric_definition, list_metric_names
from brokers.metrics.series.metrics import Kind
from brokers.metrics.usual_range.read import has_usual_range
from brokers.registry.selection import NAME_LENGTH, NameSelection

STATES = tuple(state.name.lower() for state in ConsumerState)
STATE_MEASURE = "consumer_state"
LONGEST_WINDOW_MS = DAY_MS


def _normalize_case(value: object) -> object:
    return value.strip().lower() if isinstance(value, str) else value


def _parse_state(name: str) -> str:
    state = name.strip().lower().replace(" ", "_")
    if state not in STATES:
        raise ValueError(f"Unknown state {name!r}. Use one of: {', '.join(STATES)}.")
    return state


# Free disk space is measured as a multiple of its limit.
MAY_EXCEED_ONE = {"disk_margin"}
_THRESHOLDS = ("above", "below", "clear")
_RATIO_METRICS = {
    "disk_free": "disk_margin (relative to RabbitMQ's limit, not to the disk: 200% is twice the limit)",
    "memory_used": "memory_share",
    "fd_used": "fd_share",
    "processes_used": "processes_share",
    "unacked": "prefetch_used",
    "redeliver_rate": "redeliver_ratio",
}


def get_metric_unit(kind: Kind, name: str) -> str:
    """A metric without a definition, such as the age of a broker's data, is in seconds."""
    if (kind, name) in PROBLEMS:
        return "flag"
    spec = get_metric_definition(kind, name)
    return spec.unit if spec else "s"


def can_average(kind: Kind, name: str) -> bool:
    """Return whether a rule on this metric can have a window. Drain time can't, because it may be infinite."""
    metric = get_metric_definition(kind, name)
    return metric is not None and metric.unit not in {"flag", "state"} and not name.startswith("drain_time")


def can_sum(kind: Kind, name: str) -> bool:
    metric = get_metric_definition(kind, name)
    is_additive = metric is not None and metric.over in {MetricAggregation.SUM, MetricAggregation.OF_SUMS}
    # The sum of a flag counts objects, such as the running nodes.
    return kind is not Kind.BROKER and ((is_additive and can_average(kind, name)) or name == "running")


def _translate_metric(kind: Kind, name: str) -> list[str]:
    """Return Warren's names for a metric of RabbitMQ's management API or Prometheus plugin."""
    short = name.replace(".", "_").removeprefix("rabbitmq_").removeprefix("detailed_")
    return [METRICS[one].measure for one in (f"{kind}_{short}", short, f"queue_{short}") if one in METRICS]


def _parse_threshold(value: object, info: ValidationInfo) -> object:
    """Parse a threshold in the unit of the rule's metric."""
    kind, measure = info.data.get("kind"), info.data.get("measure", "")
    # Without a metric there is no unit, and the metric's own error is reported.
    if value is None or kind is None or "usual" not in info.data or not is_alertable_metric(kind, measure):
        return None
    try:
        number = parse_decimal_quantity(value, "ratio" if info.data["usual"] else get_metric_unit(kind, measure))
    except ValueError as error:
        if isinstance(value, str) and "%" in value and measure in _RATIO_METRICS and not info.data["usual"]:
            raise ValueError(f"{error} For a percentage, use the metric {_RATIO_METRICS[measure]}.") from None
        raise
    # Stored rules have 99.9% as 99.9 / 100, which isn't quite 0.999. Changing a threshold resolves its alerts.
    return float(number * 100) / 100 if "%" in str(value) else float(number)


def _sort_states(names: Iterable[str]) -> list[str]:
    """Return the unique consumer states, most severe first."""
    return sorted(set(names), key=lambda name: STATES.index(name) if name in STATES else -1, reverse=True)


Threshold = Annotated[
    float | None,
    Field(allow_inf_nan=False, description="A number in the metric's unit, or text such as 10k, 5m, 5 GB or 80%."),
    BeforeValidator(_parse_threshold, json_schema_input_type=float | str | None),
]


# Neither accepts nor documents "unknown".
RuleSeverity = Annotated[
    Severity,
    GetPydanticSchema(
        lambda *_: core_schema.enum_schema(Severity, list(map(Severity, ALERT_SEVERITIES)), sub_type="str")
    ),
]


class RuleDocument(BaseModel):
    """An alert rule: a metric, a condition and notification settings."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True)

    name: Annotated[Line, Field(min_length=1, max_length=200, description="Unique.")]
    measure: Annotated[
        str,
        BeforeValidator(_normalize_case),
        Field(max_length=60, description="A metric from /measures, or staleness."),
    ]
    kind: Annotated[Kind, BeforeValidator(_normalize_case)] = Kind.QUEUE
    broker: Annotated[Line, Field(max_length=200, description="A broker name or pattern. Empty means all.")] = ""
    vhost: Annotated[Line, Field(max_length=NAME_LENGTH, description="A vhost or pattern. Empty means all.")] = ""
    object: Annotated[Line, Field(max_length=NAME_LENGTH, description="A name or pattern. Empty means all.")] = ""
    include: Include = []
    exclude: Exclude = []
    work_queues_only: WorkQueuesOnly = False
    dead_letters: Annotated[bool, Field(description="Dead-letter queues only.")] = False
    sum: Annotated[bool, Field(description="Compare the sum of the selected objects on each broker.")] = False
    window: Annotated[Duration, Field(description="Compare the average over this time, like 5m.")] = 0
    # Thresholds are parsed by `measure`, `kind` and `usual`, so those fields come first.
    usual: Annotated[
        bool, Field(description="Treat above, below and clear as multiples of the usual range for this time of week.")
    ] = False
    above: Threshold = None
    below: Threshold = None
    is_: Annotated[
        list[Annotated[str, AfterValidator(_parse_state)]],
        BeforeValidator(wrap_in_list),
        AfterValidator(_sort_states),
        Field(alias="is", max_length=6, description=f"Consumer states: {', '.join(STATES)}."),
    ] = []
    predict: Annotated[Duration, Field(description="Fire if the threshold will be reached within this time.")] = 0
    for_: Annotated[
        Duration, Field(alias="for", description="How long the condition must hold, like 90s, 5m or 2h.")
    ] = 0
    clear: Annotated[Threshold, Field(description="The value at which the alert resolves.")] = None
    resolve_after: Annotated[
        Duration | None,
        Field(description="How long the condition must stay clear. By default, like `for`, but 1 to 2 minutes."),
    ] = None
    on_missing: Annotated[
        OnMissing,
        BeforeValidator(_normalize_case),
        Field(description="What happens if an object is gone or has no data."),
    ] = OnMissing.KEEP
    severity: Annotated[RuleSeverity, BeforeValidator(_normalize_case)] = Severity.WARNING
    labels: Labels = {}
    notify: Annotated[ChannelNames, Field(description="Channel names. Empty means the fallback channels.")] = []
    notify_owners: Annotated[bool, Field(description="Also notify the team that owns each object.")] = False
    escalate_to: EscalateTo = []
    escalate_after: EscalateAfter = DEFAULT_ESCALATE_AFTER_MS
    mute_recurring: Annotated[
        bool, Field(description="Mute a non-critical queue alert that keeps firing and resolving by itself.")
    ] = True
    note: Annotated[str, Field(max_length=4000, description="What to do, or a link to a runbook.")] = ""
    enabled: bool = True
    # The value of `for`, if it was written without a unit.
    _bare_for: int = PrivateAttr(default=0)
    _decimal_warnings: tuple[str, ...] = PrivateAttr(default=())

    @model_validator(mode="wrap")
    @classmethod
    def _note_unclear_values(cls, data: Any, validate: ModelWrapValidatorHandler[Self]) -> Self:
        rule = validate(move_listed_patterns(data, "object"))
        if isinstance(data, dict):
            rule._check_written_values(data)  # noqa: SLF001 - an instance of this class
        return rule

    def _check_written_values(self, written: Mapping[str, Any]) -> None:
        if str(written.get("for")).isdecimal():
            self._bare_for = self.for_ // 1000
        warnings = {name: find_decimal_warning(written.get(name), self.threshold_unit) for name in _THRESHOLDS}
        self._decimal_warnings = tuple(f"{name}: {warning}" for name, warning in warnings.items() if warning)

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_fields(self.object, self.include, self.exclude, self.work_queues_only)

    @property
    def threshold_unit(self) -> str:
        return "ratio" if self.usual else get_metric_unit(self.kind, self.measure)

    @property
    def decimal_warnings(self) -> tuple[str, ...]:
        """A warning for each threshold that was written like `10.000`."""
        return self._decimal_warnings

    def describe_missing_unit(self) -> str:
        """Return a warning if `for` is a bare number that may mean minutes, as it does in the form, or else ""."""
        number = self._bare_for
        return f"for: {number} means {number} seconds. Write {number}s or {number}m." if 0 < number < 60 else ""

    @model_validator(mode="after")
    def _fits(self) -> RuleDocument:
        if wrong := next(filter(None, self._list_errors()), ""):
            raise ValueError(wrong)
        return self

    def _list_errors(self) -> tuple[str, ...]:
        return (
            self._get_metric_error(),
            self._get_usual_range_option_error(),
            self._get_condition_error(),
            self._get_incompatible_options_error(),
            self._get_window_error(),
            self._get_sum_error(),
            self._get_notification_options_error(),
        )

    def _get_metric_error(self) -> str:
        if is_alertable_metric(self.kind, self.measure):
            return ""
        problems = [name for kind, name in PROBLEMS if kind is self.kind]
        names = [*list_metric_names(self.kind), *problems, *([STALENESS] if self.kind is Kind.BROKER else [])]
        near = [name for name in _translate_metric(self.kind, self.measure) if name in names][:1]
        if not near and (other := next((kind for kind in Kind if is_alertable_metric(kind, self.measure)), None)):
            return f"Unknown {self.kind} metric {self.measure!r}. For the {other} metric, add `kind: {other}`."
        near = near or difflib.get_close_matches(self.measure, names, 3)
        hint = f"Did you mean {' or '.join(near)}?" if near else f"Use one of: {', '.join(names)}."
        return f"Unknown {self.kind} metric {self.measure!r}. {hint}"

    def _get_usual_range_option_error(self) -> str:
        if not self.usual:
            return ""
        if not has_usual_range(self.kind, self.measure):
            return f"{self.measure} has no usual range. Use a fixed threshold."
        if self.predict:
            return "A forecast can't be compared with the usual range. Choose one of the two."
        if self.above is not None and self.above < 1:
            return "Enter a multiple of the usual range that is at least 1, such as 3."
        if self.below is not None and not 0 < self.below <= 1:
            return "Enter a share of the usual range that is above 0% and at most 100%, such as 10%."
        return ""

    def _get_condition_error(self) -> str:
        comparisons = [self.above is not None, self.below is not None, bool(self.is_)]
        if sum(comparisons) != 1:
            return "Set exactly one condition: a threshold (above or below) or consumer states (is)."
        if bool(self.is_) != (self.measure == STATE_MEASURE):
            return f"Use 'is' for {STATE_MEASURE}, and 'above' or 'below' for all other metrics."
        unit = get_metric_unit(self.kind, self.measure)
        if unit == "flag" and not self.sum and not self._is_threshold_valid_for_boolean_metric():
            return f"{self.measure} is 1 or 0. Use above: 0 to fire at 1, or below: 1 to fire at 0."
        if unit == "ratio" and not (self.usual or self.measure in MAY_EXCEED_ONE):
            too_much = next((level for level in (self.above, self.below, self.clear) if level and level > 1), None)
            if too_much is not None:
                # Only a percentage means the same in the form and in a file.
                example = too_much if 5 <= too_much <= 100 else 80
                return f"{self.measure} is at most 100%. Write a percentage such as {example:g}%."
        if self.above is not None and self.clear is not None and self.clear > self.above:
            return "The resolve value (clear) must not be higher than the threshold."
        if self.below is not None and self.clear is not None and self.clear < self.below:
            return "The resolve value (clear) must not be lower than the threshold."
        return ""

    def _is_threshold_valid_for_boolean_metric(self) -> bool:
        if self.above is not None:
            return 0 <= self.above < 1
        return self.below is not None and 0 < self.below <= 1

    def _get_incompatible_options_error(self) -> str:
        if self.predict and (self.is_ or self.measure == STALENESS or (self.kind, self.measure) in PROBLEMS):
            return "'predict' requires a numeric metric. It does not work with states or staleness."
        if self.clear is not None and self.is_:
            return "'clear' requires 'above' or 'below'."
        if self.dead_letters and self.kind is not Kind.QUEUE:
            return "'dead_letters' only applies to queues."
        if self.work_queues_only and self.kind is not Kind.QUEUE:
            return "'work_queues_only' only applies to queues."
        if self.work_queues_only and self.dead_letters:
            return "A rule can't both skip dead-letter queues and select only those. Choose one of the two."
        if self.on_missing is not OnMissing.KEEP and self.measure == STALENESS:
            return "'on_missing' does not apply to staleness, which always has a value."
        if self.on_missing is OnMissing.FIRE and self.usual:
            return "The rule would fire until Warren has learned the usual range. Use fire_if_gone for missing data."
        if self.vhost and self.kind not in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST}:
            return f"'vhost' does not apply to {self.kind}s."
        if not self.selection.is_everything and self.kind is Kind.BROKER:
            return "To select brokers, use 'broker' instead of 'object'."
        return ""

    def _get_window_error(self) -> str:
        if not self.window:
            return ""
        if not can_average(self.kind, self.measure):
            return f"{self.measure} can't be averaged. Remove the window, and use a duration (for) instead."
        if self.predict:
            return "A forecast already uses the last hour's trend. Remove the window or the forecast."
        if not 10_000 <= self.window <= LONGEST_WINDOW_MS:
            return "Enter a window between 10 seconds and 1 day, such as 5m."
        return ""

    def _get_sum_error(self) -> str:
        if not self.sum:
            return ""
        if self.kind is Kind.BROKER:
            return "A sum is computed for each broker, so it requires queues, exchanges, vhosts or nodes."
        if not can_sum(self.kind, self.measure):
            return f"{self.measure} can't be added up. Remove the sum to check each {self.kind}."
        if self.usual:
            return "A sum has no usual range. Use a fixed threshold."
        if self.notify_owners and not unescape_glob(self.vhost):
            return "A sum over several vhosts has no owning team. Name one vhost, or choose the channels."
        return ""

    def _get_notification_options_error(self) -> str:
        if self.notify_owners and self.kind in {Kind.NODE, Kind.BROKER}:
            return f"'notify_owners' does not apply to {self.kind}s, because teams don't own them."
        if self.escalate_to and self.severity is not Severity.CRITICAL:
            return "Only critical alerts escalate. Set the severity to critical, or remove 'escalate_to'."
        return ""


# Maps document fields to Rule fields if their names differ.
_NAMES = {
    "is_": "states",
    "predict": "predict_ms",
    "window": "window_ms",
    "for_": "for_ms",
    "resolve_after": "resolve_after_ms",
    "escalate_after": "escalate_after_ms",
}
_COPIED = [name for name in RuleDocument.model_fields if name not in NameSelection().to_fields("object")]


def document_to_rule(document: RuleDocument, rule: Rule | None = None) -> Rule:
    """Copy a document's fields to `rule`, or to a new Rule, and return it without saving."""
    row = rule or Rule()
    for name in _COPIED:
        value = getattr(document, name)
        setattr(row, _NAMES.get(name, name), value.value if isinstance(value, Enum) else value)
    row.selection = document.selection
    return row


def rule_to_document(rule: Rule) -> RuleDocument:
    """Validation is skipped, because the rule may refer to a metric that no longer exists."""
    fields = {name: getattr(rule, _NAMES.get(name, name)) for name in _COPIED}
    for name, convert in (("kind", Kind), ("severity", Severity), ("is_", _sort_states), ("on_missing", OnMissing)):
        fields[name] = convert(fields[name])
    return RuleDocument.model_construct(**fields, **rule.selection.to_fields("object"))


def dump_rule_document(document: RuleDocument) -> dict[str, Any]:
    """Return the non-default fields as they appear in a rules file."""
    normalized = document.model_copy(update=document.selection.to_fields("object"))
    fields = normalized.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    if len(fields.get("is", ())) == 1:
        fields["is"] = fields["is"][0]
    return fields | {name: _dump_threshold(document, fields[name]) for name in _THRESHOLDS if name in fields}


def _dump_threshold(document: RuleDocument, value: float) -> float | str:
    if value % 1 == 0:
        return int(value) if abs(value) < 2**53 else value
    return format_number(value) if find_decimal_warning(str(value), document.threshold_unit) else value
