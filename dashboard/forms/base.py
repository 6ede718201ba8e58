"""The base class of forms."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from django import forms


class Form(forms.Form):
    """A form whose fields have the ID `f-NAME`."""

    def __init__(self, data: Mapping[str, Any] | None = None, *args: Any, **kwargs: Any) -> None:
        kwargs.setdefault("auto_id", "f-%s")
        super().__init__(data, *args, **kwargs)

    def add_problems(self, problems: Mapping[str, str]) -> None:
        """Add the errors of a check that is shared with the API, by field name.

        A field keeps the error that it already has. An error for an unknown field becomes a non-field error.
        """
        for name, message in problems.items():
            if name not in self.fields:
                self.add_error(None, message)
            elif name not in self.errors:
                self.add_error(name, message)
