"""The form for a failure group's note and silence."""

from __future__ import annotations

from dashboard.forms.base import Form
from dashboard.forms.fields import PROSE, Checkbox, Text


class FailureGroupForm(Form):
    """Both values are shared by everyone who can peek at the queue."""

    note = Text("Note", "For example, the cause or who is working on it.", rows=3, attrs=PROSE)
    silenced = Checkbox("Silence this group", "Its messages are still counted, but the group is listed last.")
