"""Form fields that are shared by Warren's forms.

They default to `required=False`, because most forms leave validation to code that is shared with the API.
"""

from __future__ import annotations

import re
from typing import Any

from django import forms
from django.utils import timezone

from brokers.units.durations import format_rule_duration, parse_duration_seconds
from dashboard.charts.chart_url import normalize_timestamp
from dashboard.ids import parse_whole_number

_THOUSANDS = re.compile(r"[+-]?[1-9]\d{0,2}(,\d{3})+(\.\d*)?", re.ASCII)
KEPT = "Leave blank to keep the saved value"
# The `attrs` for fields that contain prose, which let the browser check spelling and capitalize.
PROSE = {"spellcheck": False, "autocapitalize": False}


def strip_thousands_separators(text: str) -> str:
    """Remove thousands separators from a number, so that `1,000` becomes `1000`.

    Text such as `1,5` is left unchanged, so that it fails validation instead of being read as 15.
    """
    return text.replace(",", "") if _THOUSANDS.fullmatch(text) else text


class _Field(forms.Field):
    """Base class for optional form fields with a label, help text and display options.

    `example` is the placeholder, and `mono` selects a monospace font.
    """

    def __init__(
        self,
        label: str = "",
        hint: str = "",
        *,
        example: str = "",
        unit: str = "",
        mono: bool = False,
        attrs: dict[str, Any] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(**{"label": label, "help_text": hint, "required": False, **kwargs})
        self.unit = unit
        self.widget.attrs |= {"placeholder": example} if example else {}
        self.widget.attrs |= ({"class": "mono"} if mono else {}) | (attrs or {})


class Text(_Field, forms.CharField):
    """A text field that strips surrounding whitespace and removes NUL characters.

    PostgreSQL can't store NUL characters. Pass `rows` to render the field as a textarea.
    """

    def __init__(self, *args: Any, rows: int = 0, **kwargs: Any) -> None:
        if rows:
            kwargs = {"widget": forms.Textarea({"rows": rows, "cols": False}), "mono": True, **kwargs}
        super().__init__(*args, **kwargs)

    def to_python(self, value: Any) -> str | None:
        return super().to_python(value.replace("\x00", "") if isinstance(value, str) else value)


class Name(_Field, forms.CharField):
    """A field for the name of a RabbitMQ object. Whitespace is kept, because a name may begin or end with a space."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"strip": False, "mono": True, **kwargs})


class Secret(_Field, forms.CharField):
    """A field for a password or key. Its value is never sent back to the browser, and whitespace is kept.

    If `kept` is true, a placeholder tells the user that a secret is already stored.
    """

    def __init__(self, *args: Any, rows: int = 0, kept: bool = False, **kwargs: Any) -> None:
        widget: forms.Widget = forms.PasswordInput({"autocomplete": "new-password"})
        if rows:
            widget = forms.Textarea({"rows": rows, "cols": False, "class": "mono"})
        super().__init__(*args, **{"strip": False, "widget": widget, **kwargs})
        self.widget.attrs |= {"placeholder": KEPT} if kept else {}

    def prepare_value(self, value: Any) -> None:
        """Return None, so that the secret is never rendered."""


class WholeNumber(_Field, forms.IntegerField):
    """An integer field that also accepts thousands separators, as in `1,000`."""

    widget = forms.TextInput({"inputmode": "numeric"})

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"widget": self.widget, **kwargs})

    def to_python(self, value: Any) -> int | None:
        """Parse the number. Non-ASCII digits are rejected, although Python would accept them."""
        if not str(value).isascii():
            raise forms.ValidationError(self.error_messages["invalid"], code="invalid")
        return super().to_python(strip_thousands_separators(value.strip()) if isinstance(value, str) else value)


class Number(_Field, forms.FloatField):
    """A float field that also accepts thousands separators, as in `1,000.5`."""

    widget = forms.TextInput({"inputmode": "decimal"})

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"widget": self.widget, **kwargs})

    def to_python(self, value: Any) -> float | None:  # type: ignore[override]
        return super().to_python(strip_thousands_separators(value.strip()) if isinstance(value, str) else value)


class Minutes(_Field):
    """A field for a duration, which is cleaned to milliseconds.

    The user enters a number of minutes, or a number with a unit, such as `90s`. An empty field is cleaned to
    `default_ms`.
    """

    def __init__(self, *args: Any, default_ms: int, **kwargs: Any) -> None:
        super().__init__(*args, **{"unit": "min", "example": self.prepare_value(default_ms), **kwargs})
        self.default_ms = default_ms

    def prepare_value(self, value: Any) -> Any:
        """Format a duration in milliseconds as whole minutes if possible, or else with a unit, such as `90s`."""
        if not isinstance(value, int):
            return value
        return format_rule_duration(value) if value % 60_000 else str(value // 60_000)

    def to_python(self, value: Any) -> int:
        """Parse the duration into milliseconds."""
        text = (value or "").strip()
        try:
            return (
                round(parse_duration_seconds(f"{text}m" if text[-1].isdigit() else text) * 1000)
                if text
                else self.default_ms
            )
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None


class DateTime(_Field):
    """A field for a date and time in the user's time zone. It is cleaned to Unix milliseconds, or None if empty.

    When daylight saving time ends, the same local time occurs twice. In that case, the earlier time is used, or the
    later one if `latest` is true.
    """

    widget = forms.TextInput({"type": "datetime-local"})
    default_error_messages = {"invalid": "Enter a day and a time."}

    def __init__(self, *args: Any, latest: bool = False, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.latest = latest

    def to_python(self, value: Any) -> int | None:
        if not value:
            return None
        at_ms = parse_whole_number(normalize_timestamp(value, timezone.get_current_timezone(), latest=self.latest))
        if at_ms is None:
            raise forms.ValidationError(self.error_messages["invalid"], code="invalid")
        return at_ms


class Choice(_Field, forms.ChoiceField):
    """A select field."""

    default_error_messages = {"invalid_choice": "Choose one of the options."}


class OpenChoice(Choice):
    """A select field that accepts any value, because the value is validated elsewhere."""

    def valid_value(self, value: str) -> bool:  # noqa: ARG002
        return True


class Checkbox(_Field, forms.BooleanField):
    """A checkbox with its label beside it."""

    def prepare_value(self, value: Any) -> bool:
        """Convert the value to a bool, since an initial value from a URL may be a string such as `on`."""
        return bool(value)
