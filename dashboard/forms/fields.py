"""Fields that forms share. All are optional unless `required=True`: most rules are in checks shared with the API."""

from __future__ import annotations

import re
from typing import Any

from django import forms
from django.utils import timezone

from dashboard.charts.address import moment_ms
from dashboard.ids import number_of

_THOUSANDS = re.compile(r"[+-]?[1-9]\d{0,2}(,\d{3})+(\.\d*)?", re.ASCII)
KEPT = "Leave blank to keep the saved value"
# The `attrs` of a field for sentences: the browser may check spelling and capitalize.
PROSE = {"spellcheck": False, "autocapitalize": False}


def without_separators(text: str) -> str:
    """Turn `1,000` into `1000`. Other commas stay, so that `1,5` is refused and not read as 15."""
    return text.replace(",", "") if _THOUSANDS.fullmatch(text) else text


class _Field(forms.Field):
    """A field with a label, a hint, a placeholder (`example`), a `unit`, a monospace font, and HTML `attrs`."""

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
    """Free text, stripped and without NUL, which PostgreSQL can't store. With `rows` it is a text area."""

    def __init__(self, *args: Any, rows: int = 0, **kwargs: Any) -> None:
        if rows:
            kwargs = {"widget": forms.Textarea({"rows": rows, "cols": False}), "mono": True, **kwargs}
        super().__init__(*args, **kwargs)

    def to_python(self, value: Any) -> str | None:
        """Return the text without NUL."""
        return super().to_python(value.replace("\x00", "") if isinstance(value, str) else value)


class Name(_Field, forms.CharField):
    """A name on a broker, exactly as typed: it may begin or end with a space."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"strip": False, "mono": True, **kwargs})


class Secret(_Field, forms.CharField):
    """A password or key, exactly as typed, and never rendered. `kept` means that one is stored already."""

    def __init__(self, *args: Any, rows: int = 0, kept: bool = False, **kwargs: Any) -> None:
        widget: forms.Widget = forms.PasswordInput({"autocomplete": "new-password"})
        if rows:
            widget = forms.Textarea({"rows": rows, "cols": False, "class": "mono"})
        super().__init__(*args, **{"strip": False, "widget": widget, **kwargs})
        self.widget.attrs |= {"placeholder": KEPT} if kept else {}

    def prepare_value(self, value: Any) -> None:
        """Give the widget nothing to render."""


class WholeNumber(_Field, forms.IntegerField):
    """A whole number, also as `1,000`. None if empty."""

    widget = forms.TextInput({"inputmode": "numeric"})

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"widget": self.widget, **kwargs})

    def to_python(self, value: Any) -> int | None:
        """Read the number. Python would also accept the digits of other scripts."""
        if not str(value).isascii():
            raise forms.ValidationError(self.error_messages["invalid"], code="invalid")
        return super().to_python(without_separators(value.strip()) if isinstance(value, str) else value)


class Number(_Field, forms.FloatField):
    """A finite number, also as `1,000.5`. None if empty."""

    widget = forms.TextInput({"inputmode": "decimal"})

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **{"widget": self.widget, **kwargs})

    def to_python(self, value: Any) -> float | None:  # type: ignore[override]
        """Read the number."""
        return super().to_python(without_separators(value.strip()) if isinstance(value, str) else value)


class Moment(_Field):
    """A date and time in the user's zone, as Unix milliseconds. None if empty.

    With `latest`, a time that occurs twice when daylight saving time ends is the second one.
    """

    widget = forms.TextInput({"type": "datetime-local"})
    default_error_messages = {"invalid": "Enter a day and a time."}

    def __init__(self, *args: Any, latest: bool = False, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.latest = latest

    def to_python(self, value: Any) -> int | None:
        """Read the time."""
        if not value:
            return None
        at_ms = number_of(moment_ms(value, timezone.get_current_timezone(), latest=self.latest))
        if at_ms is None:
            raise forms.ValidationError(self.error_messages["invalid"], code="invalid")
        return at_ms


class Choice(_Field, forms.ChoiceField):
    """One of `choices`, in a select."""

    default_error_messages = {"invalid_choice": "Choose one of the options."}


class OpenChoice(Choice):
    """A select that accepts any value, because the action checks it: with its own error, a 403 or a 404."""

    def valid_value(self, value: str) -> bool:  # noqa: ARG002
        """Accept the value."""
        return True


class Checkbox(_Field, forms.BooleanField):
    """A checkbox with its label beside it."""

    def prepare_value(self, value: Any) -> bool:
        """Also take an initial value from a URL, such as `on`."""
        return bool(value)
