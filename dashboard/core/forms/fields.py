"""Form fields that are shared by Warren's forms.

They default to `required=False`, because most forms leave validation to code that is shared with the API.
"""

import datetime as dt
from typing import Any

from django import forms
from django.utils import timezone

from brokers.core.nul_characters import remove_nul_characters
from brokers.core.units.durations import format_rule_duration, parse_duration_seconds
from brokers.core.units.numbers import NotANumberError
from brokers.core.units.quantities import parse_quantity, parse_whole_quantity
from brokers.core.units.times import parse_date
from dashboard.core.time_range.window import parse_url_time_ms

_MINUTES_HINT = "For example, 90s, 5m or 2h. Default unit: minutes."
KEPT = "Leave blank to keep the saved value"
# The `attrs` for fields that contain prose, which let the browser check spelling and capitalize.
PROSE = {"spellcheck": False, "autocapitalize": False}


class _Field(forms.Field):
    """The base of optional form fields. `example` is the placeholder, and `mono` selects a monospace font."""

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
    """A field that strips whitespace and removes NUL, which PostgreSQL can't store. Pass `rows` for a textarea."""

    def __init__(self, *args: Any, rows: int = 0, **kwargs: Any) -> None:
        if rows:
            kwargs = {"widget": forms.Textarea({"rows": rows, "cols": False}), "mono": True, **kwargs}
        super().__init__(*args, **kwargs)

    def to_python(self, value: Any) -> str | None:
        return super().to_python(remove_nul_characters(value) if isinstance(value, str) else value)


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


class _Quantity(_Field):
    """A field that is cleaned to a number of `unit`, and also accepts other units, as in `10k`, `1h` or `5 GB`.

    If the label or the hint already names the unit, pass it as `implied_unit`, which is not displayed.
    """

    def __init__(self, *args: Any, implied_unit: str = "", **kwargs: Any) -> None:
        # A numeric keyboard has no letters for units.
        super().__init__(*args, **{"widget": forms.TextInput, **kwargs})
        self.parsed_unit = implied_unit or self.unit
        self.invalid_message = kwargs.get("error_messages", {}).get("invalid")

    def parse(self, value: object) -> float:
        return float(parse_quantity(value, self.parsed_unit))

    def to_python(self, value: Any) -> Any:
        if value is None or not str(value).strip():
            return None
        try:
            return self.parse(value)
        except NotANumberError as error:
            raise forms.ValidationError(self.invalid_message or str(error), code="invalid") from None
        except ValueError as error:
            raise forms.ValidationError(str(error), code="invalid") from None


class WholeNumber(_Quantity, forms.IntegerField):
    """A quantity without fractions."""

    def parse(self, value: object) -> int:
        return parse_whole_quantity(value, self.parsed_unit)


class Number(_Quantity, forms.FloatField):
    """A quantity that can have decimals."""


class Minutes(_Field):
    """A field for a duration, which is cleaned to milliseconds.

    The field always shows the unit, as a rules file does. A bare number is in minutes, and an empty field is cleaned to
    `default_ms`.
    """

    def __init__(self, *args: Any, default_ms: int | None, **kwargs: Any) -> None:
        super().__init__(*args, **{"hint": _MINUTES_HINT, "example": self.prepare_value(default_ms), **kwargs})
        self.default_ms = default_ms

    def prepare_value(self, value: Any) -> Any:
        return format_rule_duration(value) if isinstance(value, int) else value

    def to_python(self, value: Any) -> int | None:
        text = (value or "").strip()
        try:
            return round(parse_duration_seconds(text, "min") * 1000) if text else self.default_ms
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
        try:
            return parse_url_time_ms(value, timezone.get_current_timezone(), latest=self.latest)
        except NotANumberError:
            raise forms.ValidationError(self.error_messages["invalid"], code="invalid") from None
        except ValueError as error:
            raise forms.ValidationError(str(error), code="invalid") from None


class Date(_Field):
    """A field for a day in the user's time zone."""

    widget = forms.TextInput({"type": "date"})

    def to_python(self, value: Any) -> dt.date | None:
        try:
            return parse_date(value, timezone.get_current_timezone()) if value else None
        except ValueError as error:
            raise forms.ValidationError(str(error), code="invalid") from None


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
