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
        """Add errors by field name. Fields that have an error are skipped, and unknown names give non-field errors."""
        for name, message in problems.items():
            if name not in self.fields:
                self.add_error(None, message)
            elif name not in self.errors:
                self.add_error(name, message)
