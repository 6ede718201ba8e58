"""The form for an alert rule. Thresholds are entered in the metric's display unit or with a unit."""

from functools import cached_property
from typing import Any

import pydantic
from django import forms
from django.http import QueryDict
from django.urls import reverse_lazy

from brokers.alerts.files.rules_file import get_field_errors
from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS, OnMissing, Rule
from brokers.alerts.rules.compiled_rule import STALENESS
from brokers.alerts.rules.document import (
    STATE_MEASURE,
    STATES,
    RuleDocument,
    can_average,
    can_sum,
    document_to_rule,
    get_metric_unit,
    rule_to_document,
)
from brokers.alerts.rules.warnings import find_pattern_warning, find_threshold_warning, list_rule_warnings
from brokers.alerts.text import words
from brokers.alerts.text.rule_descriptions import describe_rule_scope
from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.core.units.patterns import format_pattern_list, unescape_glob
from brokers.core.units.quantities import parse_quantity
from brokers.metrics.series.metrics import Kind
from brokers.metrics.usual_range.read import has_usual_range
from brokers.notifications.routing.recurring import can_mute_as_recurring
from brokers.registry.pattern_check import PatternCheck
from dashboard.accounts.rights import Role
from dashboard.accounts.rule_access import IN_VHOSTS, RuleAccess
from dashboard.alerts.forms.rule_values import (
    DEFAULT_FOR,
    PLAIN,
    USUAL,
    USUAL_FOR,
    build_initial_values,
    generate_rule_name,
    get_comparison_choice,
    get_rule_threshold_unit,
    parse_labels,
    parse_metric,
)
from dashboard.alerts.queries.thresholds import (
    KINDS,
    USUAL_SCALES,
    build_metric_choices,
    get_threshold_unit,
)
from dashboard.common.queues.selection_form import SelectionForm
from dashboard.core.forms import fields
from dashboard.core.forms.search_select import SearchSelect

_PREDICT = {"": "None", "1h": "Value in 1 h", "6h": "Value in 6 h", "1d": "Value in 1 day"}
_STATES = {name: words.STATES[name].capitalize() for name in reversed(STATES)}
# The document's fields that have another name in the form.
_FORM_NAMES = {"object": "include", "above": "threshold", "below": "threshold", "is": "threshold", "kind": "measure"}
# A rate is measured over about 10 seconds, so without a window every burst or pause would cross the threshold.
_RATE_UNITS, _RATE_WINDOW = {"messages/s", "count/s"}, "5m"
_UNIT_HINT = "Default unit: minutes."
# The fields that previews send in their URL. A new channel's fields have secrets.
_PREVIEWED = "#rule-form [name]:not([name^='channel-']):not([name='csrfmiddlewaretoken']):not([name='note'])"
# Choosing an object type, a metric or a comparison replaces the fields that depend on it.
_MEASURE_ATTRS = {
    "hx-get": reverse_lazy("pages:alert_rule_compare"),
    "hx-include": _PREVIEWED,
    "hx-target": "#rule-compare",
    "hx-swap": "outerHTML",
}


class RuleForm(SelectionForm):
    """The form for creating or editing an alert rule.

    Its values come from `data` (POST data or a query string), or else from `stored`, the rule being edited. After
    validation, `document` holds the resulting rule, or None if the form is invalid.
    """

    previewed = _PREVIEWED

    name = fields.Text("Name", attrs={"maxlength": 200, **fields.PROSE})
    object_type = fields.OpenChoice(
        "Object type", choices=[(kind.value, kind.value.capitalize()) for kind in KINDS], attrs=_MEASURE_ATTRS
    )
    vhost = fields.Text(example="all", attrs={"class": "grow mono", "maxlength": 255})
    broker = fields.Text(example="all", attrs={"class": "grow mono", "maxlength": 200})
    dead_letters = fields.Checkbox("Dead-letter queues only")
    threshold = fields.Text(attrs={"aria-label": "Threshold"})
    window = fields.Minutes(default_ms=0, hint=_UNIT_HINT, example="no averaging", attrs={"class": "grow"})
    sum = fields.Checkbox("Compare the sum of the selection", "Each broker gets one problem.")
    clear = fields.Text(example="the threshold")
    resolve_after = fields.Minutes("Resolve after", default_ms=None, hint=_UNIT_HINT, example="1 to 2 minutes")
    labels = fields.Text("Labels", "For Alertmanager and webhooks, one per line.", rows=2, example="service=checkout")
    severity = fields.OpenChoice(choices=list(ALERT_SEVERITIES.items()), widget=forms.RadioSelect({"class": "vh"}))
    notify = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)
    notify_owners = fields.Checkbox("The owning team")
    escalate_to = forms.Field(required=False, widget=forms.CheckboxSelectMultiple)
    escalate_after = fields.Minutes("Escalate after", default_ms=DEFAULT_ESCALATE_AFTER_MS)
    mute_recurring = fields.Checkbox(
        "Silence recurring problems",
        "If a queue’s problem resolves on its own 3 times in 4 days, Warren silences it. "
        "An unusually long one still notifies.",
    )
    note = fields.Text("Instructions or runbook URL", rows=2, mono=False, attrs={"maxlength": 4000, **fields.PROSE})

    def __init__(self, access: RuleAccess, data: QueryDict | None = None, stored: Rule | None = None) -> None:
        self.access, self.stored = access, stored
        self.document = rule_to_document(stored) if stored and data is None else None
        self.kind, self.measure = (
            (self.document.kind, self.document.measure) if self.document else parse_metric(data or QueryDict())
        )
        compare = get_comparison_choice(stored) if stored and data is None else (data or QueryDict()).get("compare", "")
        self.side = "below" if compare.startswith("below") else "above"
        self.usual = compare.endswith(USUAL) and has_usual_range(self.kind, self.measure)
        self.scale = USUAL_SCALES[self.side] if self.usual else get_threshold_unit(self.kind, self.measure)
        unit = "states" if self.measure == STATE_MEASURE else get_metric_unit(self.kind, self.measure)
        self.can_sum = can_sum(self.kind, self.measure) and not self.usual
        self.is_sum = self.can_sum and bool(self.document.sum if self.document else data and data.get("sum"))
        self.compares = unit if unit in {"states", "flag"} and not self.is_sum else "number"
        self.can_average, self.is_rate = can_average(self.kind, self.measure), unit in _RATE_UNITS and not self.usual
        self.can_be_missing = self.measure != STALENESS
        self.can_predict = self.compares == "number" and self.measure != STALENESS and not self.usual
        super().__init__(
            None if data is None else self._apply_defaults(data), initial=stored and build_initial_values(stored)
        )
        predict = (self.data if self.is_bound else self.initial).get("predict", "")
        sides = {"above": "is above", "below": "is below"}
        if has_usual_range(self.kind, self.measure):
            sides |= {f"{side}{USUAL}": f"{label} usual" for side, label in sides.items()}
        if self.compares == "flag":
            sides = {"above": "true", "below": "false"}
        self.fields |= {
            "measure": fields.OpenChoice(
                "Metric",
                choices=build_metric_choices(self.kind, self.measure),
                attrs=_MEASURE_ATTRS,
                widget=SearchSelect,
            ),
            "compare": fields.OpenChoice(choices=sides, attrs={"class": "grow", **_MEASURE_ATTRS}),
            "predict": fields.OpenChoice(
                "Forecast", choices=_PREDICT | {predict: _PREDICT.get(predict, f"Value in {predict}")}
            ),
            "is": forms.Field(required=False, widget=forms.CheckboxSelectMultiple(choices=list(_STATES.items()))),
            "for": fields.Minutes(default_ms=0, hint=_UNIT_HINT, attrs={"class": "grow"}),
            "on_missing": fields.OpenChoice("Missing data", choices=self._list_missing_data_choices()),
        }
        self.fields["include"].label = f"{self.kind.capitalize()}s"
        if self.kind is not Kind.QUEUE:
            self.fields["include"].widget.attrs["placeholder"] = "All"
        if unit == "flag":
            # The sum of a flag is a count, which has a threshold.
            self.fields["sum"].widget.attrs |= _MEASURE_ATTRS
        self.has_owners, self.can_recur = self.kind in IN_VHOSTS, can_mute_as_recurring(self.kind, self.measure)
        self.full_clean()
        self.rule = document_to_rule(self.document) if self.document else None
        self.fields["name"].widget.attrs["placeholder"] = self.rule.name if self.rule else ""

    @property
    def is_new(self) -> bool:
        return not (self.stored and self.stored.pk)

    @property
    def names_one_queue(self) -> bool:
        return self.kind is Kind.QUEUE and bool(self.selection.only_name)

    @property
    def scope_description(self) -> str:
        """The selected objects, such as `orders in shop on prod`. It is also available if the condition is invalid."""
        rule = Rule(kind=self.kind, broker=self.data.get("broker", ""), vhost=self.data.get("vhost", ""))
        rule.selection = self.selection
        name, broker, vhost = rule.selection.only_name, unescape_glob(rule.broker), unescape_glob(rule.vhost)
        if name and broker and (vhost or self.kind is Kind.NODE):
            return words.describe_object(broker, self.kind, vhost, name)
        return describe_rule_scope(rule)

    @property
    def uses_more_options(self) -> bool:
        """Whether an option in the collapsed section differs from its default, or has an error."""
        names = ("predict", "sum", "dead_letters", "clear", "resolve_after", "labels")
        return (
            any(self[name].value() for name in names)
            or (self["on_missing"].value() or OnMissing.KEEP) != OnMissing.KEEP
            or (self.can_recur and not self["mute_recurring"].value())
        )

    @cached_property
    def _patterns(self) -> PatternCheck:
        return PatternCheck()

    @cached_property
    def pattern_warning(self) -> str:
        """The one of `list_warnings` that belongs beside the selection."""
        return find_pattern_warning(self.document, self._patterns) if self.document else ""

    def list_warnings(self) -> list[str]:
        """Return the rule's warnings, and those about the form's defaults and numbers that may have another unit."""
        if self.document is None or self.rule is None:
            return []
        warnings = list_rule_warnings(self.document, self._patterns)
        if self.rule.is_only_for_missing and not self["on_missing"].value():
            warnings.append(
                f"This rule fires only if the queue is gone, because {self.measure} is never below 0. "
                "Raise the threshold."
            )
        if self.is_bound and self.scale.suffix.startswith("%") and not find_threshold_warning(self.document):
            for name in ("threshold", "clear"):
                text, share = self.data.get(name, "").strip(), self.cleaned_data[name]
                if share and 0 < share < 0.01 and "%" not in text and not self._is_field_unchanged(name):
                    warnings.append(f"{text} is read as {text}%. If you meant {share * 10_000:g}%, write that instead.")
        for name in ("window", "for", "resolve_after"):
            text = self.data.get(name, "").strip()
            if text.isdecimal() and float(text) > 60:
                warnings.append(f"{text} is read as {text} minutes. If you meant seconds, write {text}s.")
        return warnings

    @property
    def is_vhost_field_visible(self) -> bool:
        return self.kind in {Kind.QUEUE, Kind.EXCHANGE} or (self.kind is Kind.VHOST and bool(self["vhost"].value()))

    def _list_missing_data_choices(self) -> list[tuple[str, str]]:
        """A new rule for queues also has an empty choice, which follows the selection as the user types."""
        has_default = self.is_new and self.kind is Kind.QUEUE
        return [*([("", "Default: fire if the only queue is gone")] if has_default else []), *OnMissing.choices]

    def _apply_defaults(self, params: QueryDict) -> QueryDict:
        """Return the query parameters as form values, with defaults for the missing fields.

        A threshold in the `above` or `below` parameter is in the metric's base unit, such as bytes, and is converted to
        the unit that the form shows.
        """
        data = params.copy()
        data["measure"], data["object_type"] = f"{self.kind.value}.{self.measure}", self.kind.value
        if "object" in data:
            data.setdefault("include", format_pattern_list([data.get("object", "")]))
        if self.is_rate and "threshold" not in data:
            data.setdefault("window", _RATE_WINDOW)
        if "compare" not in data and "is" not in data:
            data.setlist("is", ["stopped", "stalled"])
        for side in ("above", "below"):
            if text := data.get(side, "").strip():
                data["compare"] = side
                data["threshold"] = self._convert_linked_threshold(text)
        threshold = self.scale.format_for_input(self.scale.default)
        duration = USUAL_FOR if self.usual else DEFAULT_FOR
        side = "below" if self.measure == "running" else "above"
        for name, default in {"compare": side, "threshold": threshold, "for": duration, "severity": "warning"}.items():
            data.setdefault(name, default)
        # A submitted form omits cleared checkboxes and always has a severity.
        if "severity" not in params:
            data["mute_recurring"] = "on"
        return data

    def _convert_linked_threshold(self, text: str) -> str:
        try:
            value = parse_quantity(text, "ratio" if self.usual else get_metric_unit(self.kind, self.measure))
        except ValueError:
            # The field shows the text with its error.
            return text
        return self.scale.format_for_input(float(value))

    def clean_name(self) -> str:
        """Replace no-break and repeated spaces, which would let two rules have names that look the same."""
        return " ".join(self.cleaned_data["name"].split())

    def clean_threshold(self) -> float | None:
        """Convert the threshold from the unit that the form shows to the metric's base unit, such as bytes."""
        return self._parse_threshold("threshold") if self.compares == "number" else None

    def clean_clear(self) -> float | None:
        return self._parse_threshold("clear") if self.compares == "number" and self.cleaned_data["clear"] else None

    def clean_labels(self) -> dict[str, str]:
        if self.stored and self._is_text_unchanged("labels"):
            return dict(self.stored.labels)
        try:
            return parse_labels(self.cleaned_data["labels"])
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None

    def _is_text_unchanged(self, name: str) -> bool:
        """Return whether a field has its initial text, apart from what browsers and fields do to whitespace."""
        return str(self.data.get(name, "")).strip().splitlines() == str(self.initial[name]).strip().splitlines()

    def _parse_threshold(self, name: str) -> float:
        if self.stored and self._is_field_unchanged(name):
            for exact in (self.stored.clear,) if name == "clear" else (self.stored.above, self.stored.below):
                if exact is not None:
                    return exact
        try:
            return self.scale.parse_input(self.cleaned_data[name])
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None

    def _is_field_unchanged(self, name: str) -> bool:
        """Return whether the user left a field unchanged, in which case its exact stored value is kept."""
        if not self.stored or (self.stored.kind, self.stored.measure) != (self.kind.value, self.measure):
            return False
        return get_rule_threshold_unit(self.stored) == self.scale and self._is_text_unchanged(name)

    def clean(self) -> None:
        """Build the rule from the form's values, and validate it in the same way as the API does."""
        if self.errors:
            return
        values = (
            {name: self.cleaned_data[name] for name in PLAIN}
            | self._get_comparison_settings()
            | self._get_notification_settings()
            | self._get_options()
            | self.selection.to_fields("object")
            | self._get_unchanged_values()
        )
        values |= {"kind": self.kind, "measure": self.measure, "enabled": not self.stored or self.stored.enabled}
        for name in ("dead_letters", "work_queues_only"):
            values[name] &= self.kind is Kind.QUEUE
        if self.kind not in IN_VHOSTS:
            values["vhost"] = ""
        if self.kind is Kind.BROKER:
            values |= {"object": "", "include": [], "exclude": []}
        if not self.access.has_role_on_broker_and_vhost(Role.VIEWER, values["broker"], values["vhost"]):
            scopes = self.access.list_scopes_with_role(Role.VIEWER)
            is_own_broker = any(broker == values["broker"] for broker, _ in scopes)
            field = "vhost" if is_own_broker and self.is_vhost_field_visible else "broker"
            self.add_error(field, self.access.describe_missing_role_for_rule(Role.VIEWER))
            return
        try:
            document = RuleDocument.model_validate(values | {"name": values["name"] or "Unnamed"})
        except pydantic.ValidationError as error:
            self.add_errors({_FORM_NAMES.get(name, name): message for name, message in get_field_errors(error).items()})
            return
        document.name = values["name"] or generate_rule_name(document_to_rule(document), self.stored)
        self.document = document

    def _get_options(self) -> dict[str, Any]:
        data = self.cleaned_data
        on_missing = OnMissing.FIRE_IF_GONE if self.names_one_queue else OnMissing.KEEP
        return {
            "for": data["for"] / 1000,
            "window": data["window"] / 1000 if self.can_average else 0,
            "sum": self.is_sum,
            "resolve_after": None if data["resolve_after"] is None else data["resolve_after"] / 1000,
            "on_missing": (data["on_missing"] or self.initial.get("on_missing") or on_missing)
            if self.can_be_missing
            else OnMissing.KEEP,
            "labels": data["labels"],
        }

    def _get_unchanged_values(self) -> dict[str, Any]:
        """Return the stored values that weren't edited, and that the form can't reproduce exactly."""
        if (stored := self.stored) is None:
            return {}
        names = [name for name in ("name", "broker", "vhost", "note") if self._is_text_unchanged(name)]
        # Checkboxes have their own order.
        names += ["notify"] if set(self.cleaned_data["notify"] or ()) == set(stored.notify) else []
        escalate_to = self._get_notification_settings()["escalate_to"]
        names += ["escalate_to"] if set(escalate_to or ()) == set(stored.escalate_to) else []
        names += [] if self.can_recur else ["mute_recurring"]
        values = {name: getattr(stored, name) for name in names}
        for name in filter(self._is_text_unchanged, ("include", "exclude")):
            values |= {name: list(getattr(stored.selection, name))} | ({"object": ""} if name == "include" else {})
        return values

    def _get_notification_settings(self) -> dict[str, Any]:
        """Return the notification settings that apply to the selected metric and severity."""
        data = self.cleaned_data
        escalates = data["severity"] == Severity.CRITICAL
        return {
            "notify_owners": data["notify_owners"] and self.has_owners,
            "escalate_to": data["escalate_to"] if escalates else [],
            "escalate_after": data["escalate_after"] / 1000,
            "mute_recurring": data["mute_recurring"] or not self.can_recur,
        }

    def _get_comparison_settings(self) -> dict[str, Any]:
        data = self.cleaned_data
        side = "below" if data["compare"].startswith("below") else "above"
        if self.compares == "states":
            return {"is": data["is"]}
        if self.compares == "flag":
            is_same = self.stored and (self.stored.measure, get_comparison_choice(self.stored)) == (self.measure, side)
            if self.stored and is_same and not self.stored.sum:
                return {
                    side: getattr(self.stored, side),
                    "clear": self.stored.clear,
                    "predict": self.initial["predict"],
                }
            return {side: 1 if side == "below" else 0}
        predict = data["predict"] if self.can_predict else ""
        return {side: data["threshold"], "clear": data["clear"], "predict": predict or 0, "usual": self.usual}
