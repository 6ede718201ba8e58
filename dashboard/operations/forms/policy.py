"""The form that creates or edits a policy or an operator policy."""

import hashlib
import json
import re
from collections.abc import Mapping, Sequence
from itertools import zip_longest
from typing import Any

import msgspec
from django import forms

from brokers.core.units.counts import parse_count
from brokers.core.units.numbers import format_number
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.arguments import ARGUMENTS, TEXT_KEYS
from brokers.rabbitmq.operations.setting_units import SETTING_UNITS, parse_setting
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Name, OpenChoice, WholeNumber
from dashboard.operations.queries.policies.rows import APPLIES_TO

# Suggestions only: any key is accepted, since plugins add their own.
KEYS = sorted({spec.key for spec in ARGUMENTS} | {"alternate-exchange", "federation-upstream-set", "consumer-timeout"})
# The style sheet shows one blank row at a time.
_BLANK_ROWS = 8

Pairs = list[tuple[str, str]]


def _parse_value(key: str, text: str) -> Any:
    """Parse the text in its key's unit, or else as JSON or plain text. Raises ValueError."""
    if key in TEXT_KEYS and not text.startswith('"'):
        return text
    if key in SETTING_UNITS and not text.startswith('"'):
        return parse_setting(key, text)
    if re.fullmatch(r"-?[0-9]+(,[0-9]+)+|-?[0-9]+\.[0-9]{3}", text):
        number = parse_count(text)
        return float(number) if "." in text else int(number)
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return text
    return text if value is None else value


def _format_value(key: str, value: Any) -> str:
    """The inverse of `_parse_value`. A string is quoted if it looks like another type, such as "10" or "true"."""
    if isinstance(value, float) and not value.is_integer():
        return format_number(value)
    try:
        is_plain = (
            isinstance(value, str) and value.isprintable() and value and _parse_value(key, value.strip()) == value
        )
    except ValueError:
        is_plain = False
    return value if is_plain else json.dumps(value, ensure_ascii=False)


class _PairsWidget(forms.Widget):
    """A widget that reads a policy's key-value pairs from repeated `key` and `value` inputs."""

    def value_from_datadict(self, data: Any, files: Any, name: str) -> Pairs:  # noqa: ARG002
        pairs = zip_longest(data.getlist("key"), data.getlist("value"), fillvalue="")
        return [(key.strip(), value.strip()) for key, value in pairs if key.strip() or value.strip()]


class _DefinitionField(forms.Field):
    """A form field for a policy's definition, which is a dict that the user edits as rows of keys and values."""

    widget = _PairsWidget
    default_error_messages = {"required": "Enter at least one key and its value."}

    def prepare_value(self, value: Mapping[str, Any] | Pairs | None) -> Pairs:
        rows = [(key, _format_value(key, one)) for key, one in value.items()] if isinstance(value, Mapping) else value
        return [*(rows or ()), *[("", "")] * _BLANK_ROWS]

    def to_python(self, value: Any) -> dict[str, Any]:
        definition = {}
        for key, text in value:
            if not (key and text):
                raise forms.ValidationError(f'{key or text}: enter both a key and a value. For an empty value, use "".')
            if key in definition:
                raise forms.ValidationError(f"{key} is entered twice.")
            try:
                definition[key] = _parse_value(key, text)
            except ValueError as error:
                raise forms.ValidationError(f"{key}: {error}") from None
        return definition


class PolicyForm(Form):
    """The form for creating or editing a policy.

    When a policy is edited, the hidden field `policy` holds its name. The hidden field `stored` holds a hash of the
    policy from when the form was opened, which is used to detect concurrent changes.
    """

    use_required_attribute = False

    kind = forms.CharField(widget=forms.HiddenInput, required=False)
    policy = Name(widget=forms.HiddenInput)
    stored = forms.CharField(widget=forms.HiddenInput, required=False)
    vhost = OpenChoice("Vhost", required=True, error_messages={"required": "Choose a vhost."})
    name = Name("Name", required=True, max_length=255, error_messages={"required": "Enter a name."})
    pattern = Name(
        "Pattern",
        "A regular expression. The pattern matches any part of a name unless you anchor it with ^ and $.",
        example="^orders[.]",
    )
    apply_to = OpenChoice("Applies to", choices=APPLIES_TO.items())
    priority = WholeNumber("Priority")
    definition = _DefinitionField()

    def __init__(self, *args: Any, vhosts: Sequence[str], is_new: bool, **kwargs: Any) -> None:
        """Create the form with `vhosts` as the vhost choices. If there are none, the vhost field is hidden."""
        super().__init__(*args, **kwargs)
        if vhosts:
            self.fields["vhost"].choices = [(name, name) for name in vhosts]  # type: ignore[attr-defined]
        else:
            self.fields["vhost"].widget = forms.HiddenInput()
        if not is_new:
            self.fields["name"].widget = forms.HiddenInput()

    def get_entered_policy(self) -> Policy | None:
        """Return the policy that was entered, or None if the form is unbound or invalid."""
        if not self.is_valid():
            return None
        data = self.cleaned_data
        return Policy(
            vhost=data["vhost"],
            name=data["name"],
            pattern=data["pattern"],
            apply_to=data["apply_to"] or "queues",
            priority=data["priority"] or 0,
            definition=data["definition"],
        )

    def validate_no_concurrent_edit(self, stored: Policy | None) -> bool:
        """Return whether the policy on the broker is still the same as when the form was opened.

        If someone else has changed it, add a form error. Submitting the form again overwrites their change.
        """
        if self.cleaned_data["stored"] == compute_policy_digest(stored):
            return True
        data = self.data.copy()  # type: ignore[attr-defined]
        data["stored"] = compute_policy_digest(stored)
        self.data = data
        if stored is None:
            self.add_error(None, "Someone has deleted this policy since you opened it. Save again to create it.")
        else:
            what = "Someone has changed this policy since you opened it"
            what = what if self.cleaned_data["policy"] else f"Policy {stored.name} already exists"
            self.add_error(
                None, f"{what}: pattern {stored.pattern}, {json.dumps(stored.keys)}. Save again to replace it."
            )
        return False


def policy_to_form_values(policy: Policy) -> dict[str, Any]:
    """Return a policy as a dict of values for the form and the `policy.set` operation."""
    return {**msgspec.structs.asdict(policy), "definition": policy.keys}


def compute_policy_digest(policy: Policy | None) -> str:
    """Return a hash of a policy for detecting changes, or "" if `policy` is None."""
    if policy is None:
        return ""
    return hashlib.sha256(json.dumps(policy_to_form_values(policy), sort_keys=True).encode()).hexdigest()
