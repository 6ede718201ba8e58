"""The base class of forms."""

from collections.abc import Mapping
from typing import Any

from django import forms


class Form(forms.Form):
    """The base class for Warren's forms. It gives each field the HTML ID `f-<field name>`."""

    def __init__(self, data: Mapping[str, Any] | None = None, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("auto_id", "f-%s")
        super().__init__(data, *args, **kwargs)

    def add_errors(self, problems: Mapping[str, str]) -> None:
        """Add errors to the form from a mapping of field names to messages.

        Fields that already have an error are skipped. If the form has no field with a given name, the message becomes a
        non-field error.
        """
        for name, message in problems.items():
            if name not in self.fields:
                self.add_error(None, message)
            elif name not in self.errors:
                self.add_error(name, message)
