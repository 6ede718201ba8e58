"""A rule's form: its fields as people fill them in, and the document that they make."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from django.http import QueryDict
from pydantic import ValidationError

from brokers.alerts.compiled_rule import STALENESS, has_measure
from brokers.alerts.document import STATE_MEASURE, STATES, RuleDocument, document_of, rule_of
from brokers.alerts.durations import seconds_of, text_of
from brokers.alerts.models import AlertSeverity, Rule
from brokers.alerts.rules_file import by_field
from brokers.series.metrics import Kind
from dashboard.formats import visible
from dashboard.queries.alerts.rule_words import meets
from dashboard.queries.alerts.thresholds import Scale, choices, scale_of, unit_of

_MINUTE_MS = 60_000
_PREDICT = (("", "is"), ("1h", "will be within 1 h"), ("6h", "will be within 6 h"), ("1d", "will be within a day"))
_TEXTS = ("name", "broker", "vhost", "object", "note")
# Fields of the document that stand in others of the form.
_FIELDS = {"above": "threshold", "below": "threshold", "is": "threshold", "predict": "predict", "kind": "measure"}
_THOUSANDS = re.compile(r"[+-]?[1-9]\d{0,2}(,\d{3})+(\.\d*)?", re.ASCII)


@dataclass(frozen=True, slots=True)
class RuleForm:
    """The form as it is drawn. `document` is None where the fields make no rule; `errors` says why, by field."""

    values: Mapping[str, str]
    kind: Kind
    measure: str
    notify: Sequence[str] = ()
    states: Sequence[str] = ()
    dead_letters: bool = False
    document: RuleDocument | None = None
    errors: Mapping[str, str] = field(default_factory=dict)

    @property
    def rule(self) -> Rule | None:
        """The rule, not stored."""
        return rule_of(self.document) if self.document else None

    @property
    def scale(self) -> Scale:
        """How its threshold is entered."""
        return scale_of(self.kind, self.measure)

    @property
    def compares(self) -> str:
        """What its measure is compared by: `states`, `flag` or `number`."""
        if self.measure == STATE_MEASURE:
            return "states"
        return "flag" if unit_of(self.kind, self.measure) == "flag" else "number"

    @property
    def measures(self) -> list[tuple[str, list[tuple[str, str]]]]:
        """The measures to choose from."""
        return list(choices((self.kind, self.measure)))

    @property
    def chosen(self) -> str:
        """The chosen measure as its field has it."""
        return f"{self.kind.value}.{self.measure}"

    @property
    def all_states(self) -> list[tuple[str, str]]:
        """The states of consumers to choose from, the gravest first."""
        return [(name, name.replace("_", " ")) for name in reversed(STATES)]

    @property
    def predictions(self) -> list[tuple[str, str]]:
        """How far ahead a rule may look, the one that it has among them."""
        own = self.values.get("predict", "")
        usual = [value for value, _ in _PREDICT]
        return [*_PREDICT, *([] if own in usual else [(own, f"will be within {own}")])]

    @property
    def can_predict(self) -> bool:
        """Its measure has a trend."""
        return self.compares == "number" and self.measure != STALENESS

    @property
    def severities(self) -> list[tuple[str, str]]:
        """The severities to choose from."""
        return [(value, str(label)) for value, label in AlertSeverity.choices]

    @property
    def is_in_vhost(self) -> bool:
        """Its objects are in vhosts."""
        return self.kind in {Kind.QUEUE, Kind.EXCHANGE} or (self.kind is Kind.VHOST and bool(self.values["vhost"]))


def of_rule(rule: Rule) -> RuleForm:
    """Return the form of a rule."""
    document, scale = document_of(rule), scale_of(Kind(rule.kind), rule.measure)
    threshold = rule.above if rule.above is not None else rule.below
    values = {
        **{name: getattr(rule, name) for name in _TEXTS},
        "compare": "below" if rule.below is not None else "above",
        "threshold": "" if threshold is None else scale.entered(threshold),
        "clear": "" if rule.clear is None else scale.entered(rule.clear),
        "for": f"{rule.for_ms / _MINUTE_MS:.4g}",
        "predict": text_of(rule.predict_ms) if rule.predict_ms else "",
        "severity": rule.severity,
    }
    return RuleForm(
        values, Kind(rule.kind), rule.measure, rule.notify, rule.states, rule.dead_letters, document=document
    )


def read(params: QueryDict, rule: Rule | None = None) -> RuleForm:
    """Return the form as it was filled in, or as an address asks for it: `measure`, `kind`, `above` and so on.

    What a rule has and the form has not (whether it is on) stays.
    """
    kind, measure = _measure(params)
    scale = scale_of(kind, measure)
    # All are there: a template takes one that is missing from a dictionary for the dictionary's method.
    names = {*params, *_TEXTS, "clear", "predict"}
    values = {name: params.get(name, "").replace("\x00", "").strip() for name in names}
    for side in ("above", "below"):
        if values.get(side):
            values |= {"compare": side, "threshold": _entered(values[side], scale)}
    values.setdefault("compare", "above")
    values.setdefault("severity", AlertSeverity.WARNING)
    values.setdefault("for", "5")
    if unit_of(kind, measure) == "flag":
        values["threshold"] = ""
    elif "threshold" not in values and measure != STATE_MEASURE:
        values["threshold"] = scale.entered(scale.usual)
    states = params.getlist("is") or ([] if "compare" in params else ["stopped", "stalled"])
    notify, dead_letters = params.getlist("notify"), kind is Kind.QUEUE and bool(params.get("dead_letters"))
    errors: dict[str, str] = {}
    fields = _fields(values, kind, measure, scale, states, errors)
    if rule is not None and (rule.kind, rule.measure) == (kind.value, measure):
        fields |= _unchanged(values, rule)
    fields |= {"notify": notify, "dead_letters": dead_letters, "enabled": rule is None or rule.enabled}
    document = None
    if not errors:
        try:
            document = RuleDocument.model_validate(fields)
        except ValidationError as error:
            errors = {_FIELDS.get(name, name): sentence for name, sentence in by_field(error).items()}
    return RuleForm(values, kind, measure, notify, states, dead_letters, document, errors)


def _unchanged(values: Mapping[str, str], rule: Rule) -> dict[str, Any]:
    """Return the fields of a rule that stand in the form as they were shown: what is shown is rounded."""
    displayed, fields = of_rule(rule).values, {}
    if values["for"] == displayed["for"]:
        fields["for"] = rule.for_ms / 1000
    if rule.clear is not None and values["clear"] == displayed["clear"]:
        fields["clear"] = rule.clear
    side = displayed["compare"]
    if getattr(rule, side) is not None and (values["compare"], values.get("threshold")) == (
        side,
        displayed["threshold"],
    ):
        fields[side] = getattr(rule, side)
    return fields


def _measure(params: QueryDict) -> tuple[Kind, str]:
    """Read `queue.time_lag`, or `time_lag` and its `kind`."""
    kind, dot, name = params.get("measure", "").rpartition(".")
    try:
        subject = Kind(kind if dot else params.get("kind", "queue"))
    except ValueError:
        subject = Kind.QUEUE
    return (subject, name) if has_measure(subject, name) else (Kind.QUEUE, "time_lag")


def _fields(
    values: Mapping[str, str],
    kind: Kind,
    measure: str,
    scale: Scale,
    states: Sequence[str],
    errors: dict[str, str],
) -> dict[str, Any]:
    """Return the document's fields; what can't be read is put into `errors`."""
    fields: dict[str, Any] = {name: values.get(name, "") for name in _TEXTS}
    fields |= {"kind": kind, "measure": measure, "severity": values["severity"]}
    if kind not in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST}:
        fields["vhost"] = ""
    if kind is Kind.BROKER:
        fields["object"] = ""
    fields |= _compared(values, kind, measure, scale, states, errors)
    lasts = values["for"] or "0"
    try:
        # A number alone is minutes here, as the field says; `90s` is understood as well.
        fields["for"] = float(lasts) * 60 if _is_number(lasts) else seconds_of(lasts)
    except ValueError as error:
        errors["for"] = str(error)
    if not fields["name"]:
        fields["name"] = "?"
        if not errors:
            fields["name"] = _name(fields)
    return fields


def _compared(
    values: Mapping[str, str], kind: Kind, measure: str, scale: Scale, states: Sequence[str], errors: dict[str, str]
) -> dict[str, Any]:
    """Return the fields that say what the measure is compared with."""
    if measure == STATE_MEASURE:
        return {"is": states}
    side = "below" if values["compare"] == "below" else "above"
    if unit_of(kind, measure) == "flag":
        return {side: 1 if side == "below" else 0}
    fields: dict[str, Any] = {side: _stored(values["threshold"], scale, "threshold", errors)}
    if values.get("clear"):
        fields["clear"] = _stored(values["clear"], scale, "clear", errors)
    if measure != STALENESS:
        fields["predict"] = values.get("predict") or 0
    return fields


def _name(fields: Mapping[str, Any]) -> str:
    """Name a rule after what it says: `Time lag above 300 s on orders`."""
    condition = meets(
        Rule(
            kind=fields["kind"].value,
            measure=fields["measure"],
            above=fields.get("above"),
            below=fields.get("below"),
            states=fields.get("is", []),
        )
    )
    where = fields["object"] or fields["vhost"] or fields["broker"]
    name = f"{condition[:1].upper()}{condition[1:]}{f' on {visible(where)}' if where else ''}"
    return name if len(name) <= 200 else f"{name[:199]}…"


def _stored(text: str, scale: Scale, name: str, errors: dict[str, str]) -> float | None:
    number = text.removesuffix(scale.suffix).strip()
    if _THOUSANDS.fullmatch(number):
        number = number.replace(",", "")
    if not _is_number(number):
        errors[name] = "Enter a number, with a point for decimals: 1.5." if "," in number else "Enter a number."
        return None
    return float(number) / scale.factor


def _entered(text: str, scale: Scale) -> str:
    return scale.entered(float(text)) if _is_number(text) else text


def _is_number(text: str) -> bool:
    try:
        number = float(text)
    except ValueError:
        return False
    return abs(number) < 1e300
