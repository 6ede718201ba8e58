"""The form fields that select queues, which every feature shares.

    class SilenceForm(SelectionForm):
        def __init__(self, data, silence):
            super().__init__(data, initial=build_selection_values(silence.selection))

        def clean(self):
            if not self.errors:
                SilenceDocument(**self.selection.to_fields("object"))

    {% include "common/queues/selection.html" %}

The template lists the matches as you type, within the form's `broker` and `vhost` fields. It describes its options.
A form's field names are also those of `NameSelection`, so a document's errors appear beside them.
"""

from collections.abc import Sequence
from typing import Any

from django import forms

from brokers.core.units.patterns import MAX_PATTERN_LENGTH, MAX_PATTERNS, format_pattern_list, parse_pattern_list
from brokers.core.units.plurals import format_count_with_noun
from brokers.registry.selection import NameSelection
from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

_MAX_TEXT_LENGTH = 100_000
_SHOWN_NAMES = 5


def parse_selection_text(text: str, longest: int = MAX_PATTERN_LENGTH) -> list[str]:
    """Return the patterns in a field or URL parameter. Raise ValueError if there are too many, or one is too long."""
    if len(text) > _MAX_TEXT_LENGTH or len(patterns := parse_pattern_list(text)) > MAX_PATTERNS:
        raise ValueError(f"Enter at most {MAX_PATTERNS:,} names. Use * to match many names.")
    if any(len(pattern) > longest for pattern in patterns):
        raise ValueError(f"A name can have at most {longest:,} characters. Separate names with commas.")
    return patterns


class PatternList(fields.Text):
    """A field for comma-separated names or patterns, which is cleaned to a list."""

    def __init__(self, *args: Any, longest: int = MAX_PATTERN_LENGTH, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.longest = longest

    def clean(self, value: Any) -> list[str]:
        try:
            return parse_selection_text(super().clean(value), self.longest)
        except ValueError as error:
            raise forms.ValidationError(str(error)) from None


class SelectionForm(Form):
    """A base class for forms that select queues or other objects by name."""

    include = PatternList("Queues", example="All, or orders.*, billing", mono=True)
    exclude = PatternList("Except", example="None, or *.test", mono=True)
    work_queues_only = fields.Checkbox("Skip dead-letter, retry and temporary queues")

    @property
    def selection(self) -> NameSelection:
        """The selection, after validation. Check `errors` first, because an invalid field counts as empty."""
        data = self.cleaned_data
        return NameSelection.from_fields(
            "", data.get("include", ()), data.get("exclude", ()), data.get("work_queues_only", False)
        )


def build_selection_values(selection: NameSelection) -> dict[str, str]:
    """Return a selection as a form's initial values or data, or as URL parameters."""
    return {
        "include": format_pattern_list(selection.include),
        "exclude": format_pattern_list(selection.exclude),
        "work_queues_only": "1" if selection.work_queues_only else "",
    }


def summarize_matches(noun: str, names: Sequence[str]) -> dict[str, Any]:
    """Return the context for templates/common/queues/matches.html, apart from its `warning`."""
    shown = list(dict.fromkeys(filter(None, names)))[:_SHOWN_NAMES]
    more = sum(name not in shown for name in names)
    return {"count": format_count_with_noun(len(names), noun), "names": shown, "more": more}
