"""Builds the form for a broker operation from the operation's field definitions."""

import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from django import forms
from django.core.validators import ProhibitNullCharactersValidator

from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError
from dashboard.core.forms import fields as shared
from dashboard.core.forms.base import Form

YES = frozenset({"1", "true", "on", "yes"})


class _JsonField(shared.Text):
    """A field for any JSON value. An empty field is cleaned to None."""

    def to_python(self, value: Any) -> Any:
        """Parse the text as JSON. The value's type and nesting depth are validated later."""
        text = super().to_python(value)
        try:
            return json.loads(text) if text else None
        except json.JSONDecodeError as error:
            raise forms.ValidationError(
                f'Invalid JSON at line {error.lineno}, column {error.colno}. Example: {{"x-max-length": 1000}}'
            ) from None
        except ValueError, RecursionError:
            raise forms.ValidationError("This JSON is too large or too deeply nested.") from None


class OperationForm(Form):
    """The form for an operation. Read it with `parse_submitted_values`, and render it with `build_for_display`."""

    def __init__(self, specs: Sequence[Field], data: Mapping[str, Any] | None = None, **kwargs: Any) -> None:
        super().__init__(data, **kwargs)
        self.specs = specs
        self.fields |= {spec.name: _build_form_field(spec) for spec in specs}
        self.suggestions: Mapping[str, Sequence[str]] = {}

    @classmethod
    def parse_submitted_values(cls, specs: Sequence[Field], texts: Mapping[str, str]) -> dict[str, Any]:
        """Parse the submitted text of each field. Empty fields become None. Raises InvalidValuesError."""
        form = cls(specs, _to_widget_values(specs, texts))
        if not form.is_valid():
            raise InvalidValuesError({name: str(errors[0]) for name, errors in form.errors.items()})
        # An empty JSON string is a value.
        kept = {spec.name for spec in specs if spec.kind in {FieldKind.JSON, FieldKind.OBJECT}}
        return {name: None if value == "" and name not in kept else value for name, value in form.cleaned_data.items()}

    @classmethod
    def build_for_display(
        cls,
        specs: Sequence[Field],
        texts: Mapping[str, str],
        errors: Mapping[str, str],
        *,
        fixed: Collection[str] = (),
        choices: Mapping[str, Sequence[str]] | None = None,
        suggestions: Mapping[str, Sequence[str]] | None = None,
    ) -> OperationForm:
        """Build a form for display, with the given field values and errors.

        - `fixed`: the names of the fields to render as hidden inputs.
        - `choices`: the options of each field that should be a dropdown.
        - `suggestions`: the autocomplete suggestions for each field.
        """
        form = cls(specs, initial=_to_widget_values(specs, texts))
        form.suggestions = {name: names for name, names in (suggestions or {}).items() if name not in fixed}
        for spec in specs:
            field, text = form.fields[spec.name], texts.get(spec.name, "")
            options = list((choices or {}).get(spec.name, spec.choices))
            if spec.name in fixed:
                field.widget = forms.HiddenInput()
            elif options:
                # A stored value can be one that the form doesn't offer.
                own = [text] if spec.name in texts and text not in options and (text or spec.choices) else []
                field.widget = forms.Select(choices=[(option, option) for option in (*own, *options)])
            elif spec.name in form.suggestions:
                field.widget.attrs["list"] = f"suggested-{spec.name}"
        form.cleaned_data = {}
        form.add_errors({name: error for name, error in errors.items() if name not in fixed})
        for spec in specs:
            if spec.name in fixed and spec.name in errors:
                form.add_error(None, f"{spec.label}: {errors[spec.name]}")
        return form

    @property
    def field_rows(self) -> list[tuple[forms.BoundField, bool]]:
        """(field, is_collapsed) pairs. Optional JSON, such as arguments, is collapsed without a value or error."""
        optional = {spec.name for spec in self.specs if spec.kind is FieldKind.OBJECT and not spec.is_required}
        return [
            (field, field.name in optional and not field.is_hidden and not field.value() and not field.errors)
            for field in self
        ]


def _build_form_field(spec: Field) -> forms.Field:
    # The API shows the same hint as Markdown.
    hint = spec.says.replace("`", "")
    match spec.kind:
        case FieldKind.FLAG:
            return shared.Checkbox(spec.label, hint)
        case FieldKind.NUMBER:
            return shared.WholeNumber(spec.label, hint, unit=spec.unit)
        case FieldKind.OBJECT | FieldKind.JSON:
            return _JsonField(spec.label, hint, rows=4, example='{"key": "value"}')
    field = shared.Name(spec.label, hint, mono=spec.name not in {"reason", "description"})
    # RabbitMQ allows NUL in names, and such an object must be deletable.
    field.validators = [one for one in field.validators if not isinstance(one, ProhibitNullCharactersValidator)]
    return field


def _to_widget_values(specs: Sequence[Field], texts: Mapping[str, str]) -> dict[str, Any]:
    values: dict[str, Any] = {spec.name: texts.get(spec.name, "").replace("\r\n", "\n") for spec in specs}
    return values | {spec.name: values[spec.name].lower() in YES for spec in specs if spec.kind is FieldKind.FLAG}
