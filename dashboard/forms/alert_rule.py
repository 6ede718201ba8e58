"""An alert rule. Thresholds are entered in the unit of the measure's `Scale`, and `for` in minutes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pydantic
from django import forms
from django.http import QueryDict
from django.urls import reverse_lazy

from brokers.alerts.compiled_rule import STALENESS, has_measure
from brokers.alerts.document import STATE_MEASURE, STATES, RuleDocument, document_of, rule_of
from brokers.alerts.durations import seconds_of, text_of
from brokers.alerts.models import AlertSeverity, Rule
from brokers.alerts.rules_file import by_field
from brokers.series.metrics import Kind
from dashboard.formats import visible
from dashboard.forms import fields
from dashboard.forms.base import Form
from dashboard.queries.alerts import words
from dashboard.queries.alerts.rule_words import meets
from dashboard.queries.alerts.thresholds import KINDS, choices, default_measure, scale_of, unit_of

_MINUTE_MS = 60_000
_PREDICT = {"": "Current value", "1h": "Forecast in 1 h", "6h": "Forecast in 6 h", "1d": "Forecast in 1 day"}
_STATES = {name: words.STATES[name].capitalize() for name in reversed(STATES)}
# The document's fields that have another name in the form.
_FORM_NAMES = {"above": "threshold", "below": "threshold", "is": "threshold", "kind": "measure"}
# The form's fields that go into the document as they are.
_PLAIN = ("name", "broker", "vhost", "object", "note", "severity", "notify", "dead_letters")
_DECIMAL = {"inputmode": "decimal"}
# Choosing an object type or a metric replaces the fields that depend on it.
_MEASURE_ATTRS = {
    "hx-get": reverse_lazy("pages:alert_rule_compare"),
    "hx-include": "#rule-form",
    "hx-params": "not csrfmiddlewaretoken,note",
    "hx-target": "#rule-compare",
    "hx-swap": "outerHTML",
}


class RuleForm(Form):
    """The form of `data`, from a POST or a link, or else of the `stored` rule. `document` is None if it is invalid."""

    name = fields.Text("Name", attrs={"maxlength": 200, **fields.PROSE})
    object_type = fields.OpenChoice(
        "Object type", choices=[(kind.value, kind.value.capitalize()) for kind in KINDS], attrs=_MEASURE_ATTRS
    )
    object = fields.Text(example="all, or orders.*", attrs={"class": "grow mono", "maxlength": 255})
    vhost = fields.Text(example="all", attrs={"class": "grow mono", "maxlength": 255})
    broker = fields.Text(example="all", attrs={"class": "grow mono", "maxlength": 200})
    dead_letters = fields.Checkbox("Dead-letter queues only")
    threshold = fields.Text(attrs={"aria-label": "Threshold", **_DECIMAL})
    clear = fields.Text(example="the threshold", attrs=_DECIMAL)
    severity = fields.OpenChoice(choices=AlertSeverity.choices, widget=forms.RadioSelect({"class": "vh"}))
    notify = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)
    note = fields.Text("Instructions or runbook URL", rows=2, mono=False, attrs={"maxlength": 4000, **fields.PROSE})

    def __init__(self, data: QueryDict | None = None, stored: Rule | None = None) -> None:
        self.stored = stored
        self.document = document_of(stored) if stored and data is None else None
        self.kind, self.measure = (
            (self.document.kind, self.document.measure) if self.document else _measure(data or QueryDict())
        )
        self.scale = scale_of(self.kind, self.measure)
        unit = "states" if self.measure == STATE_MEASURE else unit_of(self.kind, self.measure)
        self.compares = unit if unit in {"states", "flag"} else "number"
        self.can_predict = self.compares == "number" and self.measure != STALENESS
        super().__init__(None if data is None else self._with_defaults(data), initial=stored and _initial(stored))
        predict = (self.data if self.is_bound else self.initial).get("predict", "")
        sides = {"above": "is above", "below": "is below"}
        if self.compares == "flag":
            sides = {"above": "true", "below": "false"}
        self.fields |= {
            "measure": fields.OpenChoice("Metric", choices=choices(self.kind, self.measure), attrs=_MEASURE_ATTRS),
            "compare": fields.OpenChoice(choices=sides, attrs={"class": "grow"}),
            "predict": fields.OpenChoice(choices=_PREDICT | {predict: _PREDICT.get(predict, f"Forecast in {predict}")}),
            "is": forms.Field(required=False, widget=forms.CheckboxSelectMultiple(choices=list(_STATES.items()))),
            "for": fields.Text(attrs=_DECIMAL),
        }
        self.full_clean()
        self.rule = rule_of(self.document) if self.document else None
        self.fields["name"].widget.attrs["placeholder"] = self.rule.name if self.rule else ""

    @property
    def is_in_vhost(self) -> bool:
        """Whether the form shows the vhost field."""
        return self.kind in {Kind.QUEUE, Kind.EXCHANGE} or (self.kind is Kind.VHOST and bool(self["vhost"].value()))

    def _with_defaults(self, params: QueryDict) -> QueryDict:
        """Fill in what a link leaves out. A link gives `above` or `below` in the measure's own unit."""
        data = params.copy()
        data["measure"], data["object_type"] = f"{self.kind.value}.{self.measure}", self.kind.value
        if "compare" not in data and "is" not in data:
            data.setlist("is", ["stopped", "stalled"])
        for side in ("above", "below"):
            if text := data.get(side, "").strip():
                data["compare"] = side
                data["threshold"] = self.scale.entered(float(text)) if _is_number(text) else text
        usual = self.scale.entered(self.scale.usual)
        side = "below" if self.measure == "running" else "above"
        for name, default in {"compare": side, "threshold": usual, "for": "5", "severity": "warning"}.items():
            data.setdefault(name, default)
        return data

    def clean_threshold(self) -> float | None:
        """Return the threshold in the measure's own unit."""
        return self._level("threshold") if self.compares == "number" else None

    def clean_clear(self) -> float | None:
        """Return the level at which the alert resolves, in the measure's own unit."""
        return self._level("clear") if self.compares == "number" and self.cleaned_data["clear"] else None

    def clean_for(self) -> float:
        """Return seconds. A plain number is minutes, and `90s` is understood too."""
        text = self.cleaned_data["for"] or "0"
        if self.stored and self._is_unchanged("for"):
            return self.stored.for_ms / 1000
        try:
            return float(text) * 60 if _is_number(text) else seconds_of(text)
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None

    def _level(self, name: str) -> float:
        if self.stored and self._is_unchanged(name):
            for exact in (self.stored.clear,) if name == "clear" else (self.stored.above, self.stored.below):
                if exact is not None:
                    return exact
        text = fields.without_separators(self.cleaned_data[name].removesuffix(self.scale.suffix).strip())
        if not _is_number(text):
            raise forms.ValidationError("Use a period for decimals, such as 1.5." if "," in text else "Enter a number.")
        return float(text) / self.scale.factor

    def _is_unchanged(self, name: str) -> bool:
        """Whether a field still has the stored value. The form shows it rounded, and saving must not round it."""
        same_measure = self.stored and (self.stored.kind, self.stored.measure) == (self.kind.value, self.measure)
        return bool(same_measure) and self.cleaned_data[name] == self.initial[name]

    def clean(self) -> None:
        """Build the document, which is checked as the API's is."""
        if self.errors:
            return
        values = {name: self.cleaned_data[name] for name in (*_PLAIN, "for")} | self._comparison()
        values |= {"kind": self.kind, "measure": self.measure, "enabled": not self.stored or self.stored.enabled}
        values["dead_letters"] &= self.kind is Kind.QUEUE
        if self.kind not in {Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST}:
            values["vhost"] = ""
        if self.kind is Kind.BROKER:
            values["object"] = ""
        try:
            self.document = RuleDocument.model_validate(values | {"name": values["name"] or _name(values, self.stored)})
        except pydantic.ValidationError as error:
            self.add_problems({_FORM_NAMES.get(name, name): message for name, message in by_field(error).items()})

    def _comparison(self) -> dict[str, Any]:
        data = self.cleaned_data
        side = "below" if data["compare"] == "below" else "above"
        if self.compares == "states":
            return {"is": data["is"]}
        if self.compares == "flag":
            return {side: 1 if side == "below" else 0}
        predict = data["predict"] if self.can_predict else ""
        return {side: data["threshold"], "clear": data["clear"], "predict": predict or 0}


def _initial(rule: Rule) -> dict[str, Any]:
    scale = scale_of(Kind(rule.kind), rule.measure)
    threshold = rule.above if rule.above is not None else rule.below
    return {name: getattr(rule, name) for name in _PLAIN} | {
        "object_type": rule.kind,
        "measure": f"{rule.kind}.{rule.measure}",
        "compare": "below" if rule.below is not None else "above",
        "threshold": "" if threshold is None else scale.entered(threshold),
        "clear": "" if rule.clear is None else scale.entered(rule.clear),
        "is": rule.states,
        "for": f"{rule.for_ms / _MINUTE_MS:.4g}",
        "predict": text_of(rule.predict_ms) if rule.predict_ms else "",
    }


def _measure(params: QueryDict) -> tuple[Kind, str]:
    """Read `queue.time_lag`, or `time_lag` and its `kind`. A newly chosen `object_type` takes precedence."""
    kind, dot, name = params.get("measure", "").rpartition(".")
    try:
        subject = Kind(params.get("object_type") or (kind if dot else params.get("kind", "queue")))
    except ValueError:
        subject = Kind.QUEUE
    subject = subject if subject in KINDS else Kind.QUEUE
    return subject, name if has_measure(subject, name) else default_measure(subject)


def _name(values: Mapping[str, Any], stored: Rule | None) -> str:
    """Name a rule after its condition. Alerts add their object, so the scope is only added to tell two rules apart."""
    condition = meets(
        Rule(
            kind=values["kind"].value,
            measure=values["measure"],
            above=values.get("above"),
            below=values.get("below"),
            states=values.get("is", []),
        )
    )
    name = f"{condition[:1].upper()}{condition[1:]}"
    scope = {field: values[field] for field in ("object", "vhost", "broker")}
    if Rule.objects.filter(name=name).exclude(**scope).exclude(pk=stored.pk if stored else 0).exists():
        name += f" ({visible(next(filter(None, scope.values()), 'all'))})"
    return name if len(name) <= 200 else f"{name[:199]}…"


def _is_number(text: str) -> bool:
    try:
        number = float(text)
    except ValueError:
        return False
    return abs(number) < 1e300
