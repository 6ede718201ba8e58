"""A rule as people write it: in a YAML file, in the API, in the form. One schema checks them all."""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, PlainSerializer, model_validator

from brokers.alerts.compiled_rule import STALENESS, has_measure
from brokers.alerts.durations import seconds_of, text_of
from brokers.alerts.models import NAME_LENGTH, AlertSeverity, Rule
from brokers.alerts.problems import PROBLEMS
from brokers.lag.state import ConsumerState
from brokers.measures.registry import measure, names_of
from brokers.series.metrics import Kind

STATES = tuple(state.name.lower() for state in ConsumerState)
STATE_MEASURE = "consumer_state"


def _plain(text: str) -> str:
    if any(letter in text for letter in "\x00\r\n") or any("\ud800" <= letter <= "\udfff" for letter in text):
        raise ValueError("Remove line breaks and control characters.")
    return text


def _listed(value: object) -> object:
    return [value] if isinstance(value, str) else value


def _lower(value: object) -> object:
    return value.strip().lower() if isinstance(value, str) else value


def _state(name: str) -> str:
    state = name.strip().lower().replace(" ", "_")
    if state not in STATES:
        raise ValueError(f"Unknown state {name!r}. Use one of: {', '.join(STATES)}.")
    return state


def _not_boolean(value: object) -> object:
    """Refuse `above: yes`, which YAML reads as true and pydantic as 1."""
    if isinstance(value, bool):
        raise ValueError("Enter a number, not yes, no, true or false.")
    return value


# Free disk is so many times its limit.
_MAY_EXCEED_ONE = {"disk_margin"}
_THRESHOLDS = {"above", "below", "clear"}
_PERCENT = re.compile(r"\s*(\d+(?:\.\d+)?)\s*%\s*")


def _share(value: object) -> object:
    match = _PERCENT.fullmatch(value) if isinstance(value, str) else None
    return float(match[1]) / 100 if match else value


def _in_order(names: Iterable[str]) -> list[str]:
    """The order in which states are named means nothing: the gravest goes first."""
    return sorted(set(names), key=lambda name: STATES.index(name) if name in STATES else -1, reverse=True)


Line = Annotated[str, AfterValidator(_plain)]
Duration = Annotated[
    int,
    BeforeValidator(lambda value: round(seconds_of(value) * 1000)),
    PlainSerializer(text_of, return_type=str),
    Field(json_schema_extra={"type": "string", "default": "0s", "examples": ["5m"]}),
]


class RuleDocument(BaseModel):
    """An alert rule: a metric, a condition and notification settings."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True)

    name: Annotated[Line, Field(min_length=1, max_length=200, description="Unique.")]
    measure: Annotated[
        str, BeforeValidator(_lower), Field(max_length=60, description="A metric from /measures, or staleness.")
    ]
    kind: Annotated[Kind, BeforeValidator(_lower)] = Kind.QUEUE
    broker: Annotated[Line, Field(max_length=200, description="A broker name or pattern. Empty means all.")] = ""
    vhost: Annotated[Line, Field(max_length=NAME_LENGTH, description="A vhost or pattern. Empty means all.")] = ""
    object: Annotated[Line, Field(max_length=NAME_LENGTH, description="A name or pattern. Empty means all.")] = ""
    dead_letters: Annotated[bool, Field(description="Dead-letter queues only.")] = False
    above: Annotated[float | None, Field(allow_inf_nan=False), BeforeValidator(_not_boolean)] = None
    below: Annotated[float | None, Field(allow_inf_nan=False), BeforeValidator(_not_boolean)] = None
    is_: Annotated[
        list[Annotated[str, AfterValidator(_state)]],
        BeforeValidator(_listed),
        AfterValidator(_in_order),
        Field(alias="is", max_length=6, description=f"Consumer states: {', '.join(STATES)}."),
    ] = []
    predict: Annotated[Duration, Field(description="Fire if the threshold will be reached within this time.")] = 0
    for_: Annotated[
        Duration, Field(alias="for", description="How long the condition must hold, like 90s, 5m or 2h.")
    ] = 0
    clear: Annotated[
        float | None,
        Field(allow_inf_nan=False, description="The value at which the alert resolves."),
        BeforeValidator(_not_boolean),
    ] = None
    severity: Annotated[AlertSeverity, BeforeValidator(_lower)] = AlertSeverity.WARNING
    notify: Annotated[
        list[Annotated[Line, Field(max_length=200)]],
        BeforeValidator(_listed),
        Field(max_length=50, description="Channel names. Empty means the fallback channels."),
    ] = []
    note: Annotated[str, Field(max_length=4000, description="What to do, or a link to a runbook.")] = ""
    enabled: bool = True

    @model_validator(mode="before")
    @classmethod
    def _percent(cls, fields: Any) -> Any:
        """Read `80%` as 0.8."""
        if not isinstance(fields, Mapping):
            return fields
        return {name: _share(value) if name in _THRESHOLDS else value for name, value in fields.items()}

    @model_validator(mode="after")
    def _fits(self) -> RuleDocument:
        for wrong in (self._wrong_measure(), self._wrong_comparison(), self._wrong_extras()):
            if wrong:
                raise ValueError(wrong)
        return self

    def _wrong_measure(self) -> str:
        if has_measure(self.kind, self.measure):
            return ""
        problems = [name for kind, name in PROBLEMS if kind is self.kind]
        names = [*names_of(self.kind), *problems, *([STALENESS] if self.kind is Kind.BROKER else [])]
        near = difflib.get_close_matches(self.measure, names, 3)
        hint = f"Did you mean {' or '.join(near)}?" if near else f"Use one of: {', '.join(names)}."
        return f"Unknown {self.kind} metric {self.measure!r}. {hint}"

    def _wrong_comparison(self) -> str:
        comparisons = [self.above is not None, self.below is not None, bool(self.is_)]
        if sum(comparisons) != 1:
            return "Set exactly one condition: a threshold (above or below) or consumer states (is)."
        if bool(self.is_) != (self.measure == STATE_MEASURE):
            return f"Use 'is' for {STATE_MEASURE}, and 'above' or 'below' for all other metrics."
        definition = measure(self.kind, self.measure)
        is_flag = (self.kind, self.measure) in PROBLEMS or (definition is not None and definition.unit == "flag")
        if is_flag and not self._splits_flag():
            return f"{self.measure} is 1 or 0. Use above: 0 to fire at 1, or below: 1 to fire at 0."
        if definition is not None and definition.unit == "ratio" and self.measure not in _MAY_EXCEED_ONE:
            too_much = next((level for level in (self.above, self.below, self.clear) if level and level > 1), None)
            if too_much is not None:
                return f"{self.measure} is a ratio between 0 and 1. Write {too_much / 100:g} or {too_much:g}%."
        if self.above is not None and self.clear is not None and self.clear > self.above:
            return "The resolve value (clear) must not be higher than the threshold."
        if self.below is not None and self.clear is not None and self.clear < self.below:
            return "The resolve value (clear) must not be lower than the threshold."
        return ""

    def _splits_flag(self) -> bool:
        """Tell whether the condition holds for one of 0 and 1, and not for both or neither."""
        if self.above is not None:
            return 0 <= self.above < 1
        return self.below is not None and 0 < self.below <= 1

    def _wrong_extras(self) -> str:
        if self.predict and (self.is_ or self.measure == STALENESS or (self.kind, self.measure) in PROBLEMS):
            return "'predict' requires a numeric metric. It does not work with states or staleness."
        if self.clear is not None and self.is_:
            return "'clear' requires 'above' or 'below'."
        if self.dead_letters and self.kind is not Kind.QUEUE:
            return "'dead_letters' only applies to queues."
        if self.vhost and self.kind not in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST}:
            return f"'vhost' does not apply to {self.kind}s."
        if self.object and self.kind is Kind.BROKER:
            return "To select brokers, use 'broker' instead of 'object'."
        return ""


# A document's fields by those of a stored rule, where the names differ.
_NAMES = {"is_": "states", "predict": "predict_ms", "for_": "for_ms"}


def rule_of(document: RuleDocument, rule: Rule | None = None) -> Rule:
    """Return a rule, not stored yet, with what a document says; `rule`: the one that is changed."""
    row = rule or Rule()
    for name in RuleDocument.model_fields:
        value = getattr(document, name)
        setattr(row, _NAMES.get(name, name), str(value) if isinstance(value, Kind | AlertSeverity) else value)
    return row


def document_of(rule: Rule) -> RuleDocument:
    """Return a stored rule as a document, also where its measure no longer exists."""
    fields: dict[str, Any] = {
        name: _read(name, getattr(rule, _NAMES.get(name, name))) for name in RuleDocument.model_fields
    }
    return RuleDocument.model_construct(**fields)


_READ: Mapping[str, Callable[[Any], object]] = {"kind": Kind, "severity": AlertSeverity, "is_": _in_order}


def _read(name: str, value: object) -> object:
    return _READ[name](value) if name in _READ else value


def plain(document: RuleDocument) -> dict[str, Any]:
    """Return what differs from the defaults, with durations as text: as it stands in a file."""
    fields = document.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    if len(fields.get("is", ())) == 1:
        fields["is"] = fields["is"][0]
    return {name: _without_decimals(value) for name, value in fields.items()}


def _without_decimals(value: object) -> object:
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) < 2**53 else value
